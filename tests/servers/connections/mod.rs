//! Slow, broken and exhausted connections, and the cleanup after lost replies.

mod broken_links;
mod cold_start;
mod default_timeouts;
mod dns;
mod dns_outages;
mod dns_setups;
mod idle_timeouts;
mod last_addresses;
mod leftovers;
mod max_clients;
mod miscounted_replies;
mod replies;
mod runtime_changes;
mod short_lived;
mod startup;
mod upkeep_costs;
