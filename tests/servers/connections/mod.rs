//! Slow, broken and exhausted connections, and the cleanup after lost replies.

mod cold_start;
mod dns;
mod environment;
mod leftovers;
mod max_clients;
mod networks;
mod replies;
mod transport;
