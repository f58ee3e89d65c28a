//! Cautions that several hints share. People follow a hint during an outage, while locks are held.

/// Follows advice to use a longer TTL.
pub const RAISE_TTL: &str = "before you raise a TTL, give every client of the lock that much \
                             --restart-delay, or it can get two holders";

/// Follows advice to add, remove or rename a node.
pub const CHANGE_NODES: &str = "change the list in steps, with --next-nodes: clients with \
                                different lists can hold the same lock";

/// Follows advice to restart a server.
pub const RESTART: &str = "restart one server at a time. Before the next, wait until `redquorum \
                           nodes`, with your service's --prefix and its TTL as --restart-delay, \
                           counts the vote again, and then 3 s more. Otherwise held locks can be \
                           lost";
