//! Log messages, and the metrics that the alerts and the dashboard use.

mod correct_setups;
mod facades;
mod hazards;
mod logging;
mod monitoring;
