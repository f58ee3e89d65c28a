//! What a client loses without each permission, for the log and for `doctor`.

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

const FLUSH_NOTIFICATIONS: &str = "flush notifications, so each grant costs one more GET";
const QUEUE: &str = "the wait queue, so waiters can get a lock late or out of order";
const WAKE_UPS: &str = "wake-ups, so waiters poll";
const FENCING: &str = "fenced locks";
const LEDGER: &str = "the ledger, which restores the locks that a cache evicts";
const ROLLBACKS: &str = "the detection of a restored backup, which can give a lock two holders";
const DIAGNOSIS: &str = "some help in diagnosing connections";

/// For each permission, what a client loses without it.
const LOST_FEATURES: &[(&str, &[&str])] = &[
    ("PING", &[DIAGNOSIS]),
    ("CLIENT SETNAME", &[DIAGNOSIS]),
    ("CLIENT TRACKING", &[FLUSH_NOTIFICATIONS]),
    ("CLIENT TRACKING (RESP2 only)", &[FLUSH_NOTIFICATIONS]),
    ("PUBLISH", &[WAKE_UPS]),
    ("SUBSCRIBE", &[WAKE_UPS]),
    (
        "INFO",
        &[
            "the list of replicas, so the node is refused unless its address has confirm",
            "the run ID and the uptime, so each new connection waits out the restart delay",
            "the use of newer commands",
        ],
    ),
    (
        "TIME",
        &[
            "the means to write redquorum:node, so the node is refused while that is missing",
            "the age of the node's data",
            QUEUE,
            FENCING,
            LEDGER,
        ],
    ),
    ("CONFIG", &["the proof that the node is durable, so each restart costs the restart delay"]),
    (GET_MARKER, &["all locks: the node is refused, since a flush would not be noticed"]),
    (SET_MARKER, &["all locks while that key is missing, since a flush would not be noticed"]),
    (READ_COUNTER, &[ROLLBACKS]),
    (INCREMENT_COUNTER, &[ROLLBACKS]),
    (
        "SCRIPT LOAD",
        &[
            "the detection of a flush while no client was connected, which can give a lock two holders",
        ],
    ),
    ("EVALSHA", &["some speed, since scripts are sent as text", LEDGER]),
    ("EVAL", &["scripts that the server has forgotten, until the next connection", LEDGER]),
    ("SET", &["all locks"]),
    ("GET", &["extending and releasing by scripts", "the holder's name in refusals"]),
    ("GETRANGE", &["some speed, if a lock's key holds a long value"]),
    ("MGET", &["some speed, since each release is a separate command"]),
    ("DEL", &["releasing by scripts"]),
    ("PEXPIRE", &["extending by scripts"]),
    ("PTTL", &["how much longer a lock is held", "extending, before Redis 7.0"]),
    ("EXISTS", &[QUEUE]),
    ("EXPIRE", &[QUEUE]),
    ("HDEL", &[QUEUE]),
    ("HGET", &[ROLLBACKS, QUEUE]),
    ("HINCRBY", &[ROLLBACKS]),
    ("HKEYS", &["the pruning of old probe counters"]),
    ("HSET", &[QUEUE]),
    ("ZADD", &[FENCING, QUEUE, LEDGER]),
    ("ZCARD", &[QUEUE]),
    ("ZPOPMIN", &[QUEUE]),
    ("ZRANGE", &[QUEUE, LEDGER]),
    ("ZRANK", &[QUEUE]),
    ("ZREM", &[QUEUE, LEDGER]),
    ("ZREVRANGE", &[QUEUE]),
    ("ZSCORE", &[FENCING, QUEUE, LEDGER]),
    ("scripts", &[QUEUE, FENCING, LEDGER]),
    (
        "scripts, and SET IFEQ in their place",
        &["all locks: none is set that could not be extended or released"],
    ),
];

fn lost_without(permission: &str) -> &'static [&'static str] {
    let row = LOST_FEATURES.iter().find(|(name, _)| *name == permission);
    row.map_or(&[], |(_, lost)| lost)
}

/// Lists what a client loses without these permissions.
#[doc(hidden)]
pub fn lost_features(permissions: &[&str]) -> String {
    let mut all = Vec::new();
    for lost in permissions.iter().flat_map(|permission| lost_without(permission)) {
        if !all.contains(lost) {
            all.push(*lost);
        }
    }
    all.join("; ")
}

/// Whether a cache's ledger needs this permission.
#[doc(hidden)]
pub fn is_needed_by_ledger(permission: &str) -> bool {
    lost_without(permission).contains(&LEDGER)
}

#[cfg(test)]
mod tests {
    use super::super::permission_probes;
    use super::*;

    #[test]
    fn each_probed_permission_says_what_is_lost_without_it() {
        // `doctor` does not report `CONFIG GET`, and the log calls it `CONFIG`.
        for (name, _) in permission_probes(b"", "") {
            assert!(!lost_without(name.trim_end_matches(" GET")).is_empty(), "{name}");
        }
        assert_eq!(lost_features(&["something else"]), "");
    }

    #[test]
    fn what_several_permissions_share_is_listed_once() {
        assert_eq!(lost_features(&["ZCARD", "ZRANK", "ZREM"]), format!("{QUEUE}; {LEDGER}"));
    }
}
