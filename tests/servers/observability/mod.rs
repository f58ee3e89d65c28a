//! Log messages, and the metrics that the alerts and the dashboard use.

mod logging;
mod monitoring;
