//! Cautions that several hints share. People follow a hint during an outage, while locks are held.

/// Follows advice to use a longer TTL.
pub const RAISE_TTL: &str = "before you raise a TTL, set --restart-delay to the new TTL on every \
                             client of the lock, or a server's restart can give the lock two \
                             holders";

/// Follows advice to add, remove or rename a node.
pub const CHANGE_NODES: &str = "to change the nodes while clients run, first give every client \
                                the new list as --next-nodes, and wait one TTL. Only then replace \
                                the old list: clients with different lists can hold the same lock";

/// Follows advice to restart a server.
pub const RESTART: &str = "a restart loses all data that the server has not saved to disk. If it \
                           is your only node, that can end held locks. Restart only one server at \
                           a time, or held locks can be lost. After each, repeat `redquorum nodes \
                           --prefix PREFIX --restart-delay TTL`, with your service's values, until \
                           that node's vote says \"counts\". Then wait 3 s more";

/// The cure for a missing prefix.
pub const GIVE_PREFIX: &str = "do not invent one for a lock or job that is in use: it would get \
                               two holders, or run again. Give the prefix that its other clients \
                               have. If it has had none so far, write --prefix '', or prefix = \
                               \"\" in the file. Only a new lock may get a new prefix, such as \
                               locks:billing:";

/// The cure for stray text in the prefix.
pub const CORRECT_PREFIX: &str = "check for quoting and Windows line endings, and stop any clients \
                                  that run with this prefix before you correct it. Only if all \
                                  have exactly this one, add --allow-unusual-prefix: with any \
                                  other, a lock can have two holders";

/// The cure for a list of nodes that conflicts with that of running clients.
pub const USE_THEIR_NODES: &str = "use their nodes, or give an unrelated job its own --prefix. Only \
                                   if they take other locks, add --allow-other-lists: a lock that \
                                   both take can have two holders";

/// For a holder whose lock was evicted.
pub const EVICTION_ADVICE: &str = "check what was done under the lock. An evicted lock is lost \
                                   if the ledger lacks it; `redquorum doctor` says whether that \
                                   can happen again";
