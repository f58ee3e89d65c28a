//! Log messages, and the metrics that the alerts and the dashboard use.

mod facades;
mod logging;
mod monitoring;
