//! Log messages, and the metrics that the alerts and the dashboard use.

mod correct_setups;
mod facades;
mod hazards;
mod holder_names;
mod logging;
mod monitoring;
mod true_causes;
