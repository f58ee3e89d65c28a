//! What stops working without each permission, for the log.

/// Uses of a command that an ACL may forbid by their key, although it allows the command.
pub(crate) const GET_MARKER: &str = "GET of redquorum:node";
pub(crate) const SET_MARKER: &str = "SET of redquorum:node";
pub(crate) const READ_COUNTER: &str = "HGET of the probe counter";
pub(crate) const INCREMENT_COUNTER: &str = "HINCRBY of the probe counter";

/// Each of those uses, with its command.
pub(crate) const USES: [(&str, &str); 4] = [
    (GET_MARKER, "GET"),
    (SET_MARKER, "SET"),
    (READ_COUNTER, "HGET"),
    (INCREMENT_COUNTER, "HINCRBY"),
];

const NO_FLUSH_NOTIFICATIONS: &str = "flush notifications: each grant costs one more GET";

/// For each permission, what stops working without it.
const LOST_FEATURES: [(&str, &str); 37] = [
    ("PING", "nothing but convenience"),
    ("CLIENT SETNAME", "the client's name in CLIENT LIST"),
    ("CLIENT TRACKING", NO_FLUSH_NOTIFICATIONS),
    (
        "INFO",
        "the list of replicas: the node is refused, unless its address has confirm; run ID and \
         uptime: each new connection waits out the restart delay; use of newer commands",
    ),
    (
        "TIME",
        "writing redquorum:node: the node is refused while that is missing; the age of the \
         node's data; the wait queue, fenced locks",
    ),
    ("CONFIG", "a durable node is not recognised, and waits out the restart delay after a restart"),
    (GET_MARKER, "all locks: the node is refused, since a flush would not be noticed"),
    (SET_MARKER, "all locks while that key is missing, since a flush would not be noticed"),
    (READ_COUNTER, "detection of a restored backup"),
    (INCREMENT_COUNTER, "detection of a restored backup"),
    ("SCRIPT LOAD", "noticing that a node was flushed while no client was connected"),
    ("EVALSHA", "scripts are sent as text each time"),
    ("EVAL", "scripts that the server forgot are there again with the next connection only"),
    ("SET", "everything: no lock can be set"),
    ("GET", "extending and releasing by scripts, the holder's name in refusals"),
    ("GETRANGE", "some speed, if a lock's key holds a long value"),
    ("MGET", "batching: each release is a separate command"),
    ("DEL", "releasing by scripts"),
    ("PEXPIRE", "extending by scripts"),
    ("PTTL", "how much longer a lock is held; before Redis 7.0, extending"),
    ("EXISTS", "the wait queue: a release does not pass the lock to the next waiter"),
    ("EXPIRE", "the wait queue: waiters retry"),
    ("HDEL", "the wait queue: a release does not pass the lock to the next waiter"),
    ("HGET", "the wait queue: waiters retry"),
    ("HKEYS", "pruning of old probe counters"),
    ("HSET", "the wait queue: waiters retry"),
    ("ZADD", "fenced locks; the wait queue: waiters retry"),
    ("ZCARD", "the wait queue: waiters retry"),
    ("ZPOPMIN", "the wait queue: a release does not pass the lock to the next waiter"),
    ("ZRANGE", "the wait queue: a release does not pass the lock to the next waiter"),
    ("ZRANK", "the wait queue: waiters retry"),
    ("ZREM", "the wait queue: a release does not pass the lock to the next waiter"),
    ("ZREVRANGE", "the wait queue: waiters retry"),
    ("ZSCORE", "fenced locks; the wait queue: waiters retry"),
    (
        "scripts",
        "order among waiters, and fenced locks: locks are extended by SET IFEQ and released \
         natively",
    ),
    (
        "scripts, and SET IFEQ in their place",
        "all locks: none is set that could not be extended or released",
    ),
    ("CLIENT TRACKING (RESP2 only)", NO_FLUSH_NOTIFICATIONS),
];

/// Describes what stops working without `permission`.
pub(crate) fn lost_feature(permission: &str) -> &'static str {
    LOST_FEATURES
        .iter()
        .find(|(name, _)| *name == permission)
        .map_or("", |(_, lost_feature)| lost_feature)
}

#[cfg(test)]
mod tests {
    use super::super::script_commands;
    use super::*;

    #[test]
    fn each_optional_permission_describes_its_lost_feature() {
        for (name, _) in script_commands(true) {
            assert!(!lost_feature(name).is_empty(), "{name}");
        }
        assert!(
            LOST_FEATURES
                .iter()
                .all(|(name, lost_feature)| !name.is_empty() && lost_feature.len() > 5)
        );
        assert_eq!(lost_feature("something else"), "");
    }
}
