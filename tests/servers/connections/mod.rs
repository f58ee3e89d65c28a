//! Slow, broken and exhausted connections, and the cleanup after lost replies.

mod dns;
mod environment;
mod leftovers;
mod max_clients;
mod networks;
mod replies;
mod transport;
