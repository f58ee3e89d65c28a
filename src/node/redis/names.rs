//! The names of a client's own keys and channels on the servers.
//!
//! Auxiliary keys begin with the client's prefix, so that an ACL pattern for the prefix covers
//! them. They share their lock key's cluster slot, unless that key has a `}` but no hash tag. The
//! names must not change, because stored data and earlier releases use them.

use std::io::Write;

use redis::{Cmd, RedisWrite};
use smallvec::SmallVec;

use crate::protocol::lock::message::{
    ABSENT_KEY, COUNTER_SUFFIX, LEDGER_KEY, LISTS_KEY, MARKER_KEY, POLLS_SUFFIX,
    PROBE_COUNTERS_KEY, QUEUE_SUFFIX, TERM_KEY, write_auxiliary_key,
};

/// The name of a key's fencing counter. Every fenced acquire builds it once per node, so short
/// names avoid allocating.
pub(super) fn counter(key: &[u8], prefix: &[u8]) -> SmallVec<u8, 96> {
    let mut name = SmallVec::new();
    write_auxiliary_key(key, prefix, COUNTER_SUFFIX, |part| name.extend(part));
    name
}

/// Adds the name of a lock's wait queue to `cmd`.
pub(super) fn add_queue(cmd: &mut Cmd, key: &[u8], prefix: &[u8]) {
    add(cmd, key, prefix, QUEUE_SUFFIX);
}

/// Adds the name of the hash that records when each client last polled a lock's wait queue.
pub(super) fn add_polls(cmd: &mut Cmd, key: &[u8], prefix: &[u8]) {
    add(cmd, key, prefix, POLLS_SUFFIX);
}

/// [`add_polls`] for the keys of a batch. One buffer for all is quicker than the command's writer.
pub(super) fn add_polls_of_each<'a>(
    cmd: &mut Cmd,
    keys: impl Iterator<Item = &'a [u8]>,
    prefix: &[u8],
) {
    let mut name = Vec::new();
    for key in keys {
        name.clear();
        write_auxiliary_key(key, prefix, POLLS_SUFFIX, |part| name.extend_from_slice(part));
        cmd.write_arg(&name);
    }
}

/// Adds both names, as most scripts of a queue take them.
pub(super) fn add_queue_and_polls(cmd: &mut Cmd, key: &[u8], prefix: &[u8]) {
    add_queue(cmd, key, prefix);
    add_polls(cmd, key, prefix);
}

/// Writes the name straight into the command, whose buffer takes any write.
fn add(cmd: &mut Cmd, key: &[u8], prefix: &[u8], suffix: &[u8]) {
    let mut argument = cmd.writer_for_next_arg();
    write_auxiliary_key(key, prefix, suffix, |part| _ = argument.write_all(part));
}

/// The prefix of the wake-up channels, to which a client ID is appended. Every hand-over needs it,
/// so short prefixes avoid allocating.
pub(super) fn channels(prefix: &[u8]) -> SmallVec<u8, 64> {
    let mut name = SmallVec::from(prefix);
    name.extend(b"redquorum:wake:");
    name
}

/// The marker key, whose value identifies the node and dates its data.
pub(super) fn marker(prefix: &[u8]) -> Vec<u8> {
    [prefix, MARKER_KEY].concat()
}

/// The sorted set in which clients record the node lists that they use.
pub(super) fn lists(prefix: &[u8]) -> Vec<u8> {
    [prefix, LISTS_KEY].concat()
}

/// The ledger of a server that evicts keys.
pub(super) fn ledger(prefix: &[u8]) -> Vec<u8> {
    [prefix, LEDGER_KEY].concat()
}

/// A key that never exists, used to test ACL permissions without side effects.
pub(super) fn none(prefix: &[u8]) -> Vec<u8> {
    [prefix, ABSENT_KEY].concat()
}

/// The hash of probe counters, with one field per run ID of the server.
pub(super) fn probe_counters(prefix: &[u8]) -> Vec<u8> {
    [prefix, PROBE_COUNTERS_KEY].concat()
}

/// The term record of a replicated group.
pub(super) fn term(prefix: &[u8]) -> Vec<u8> {
    [prefix, TERM_KEY].concat()
}

/// A prefix like this one, whose keys all have one slot.
#[doc(hidden)]
pub fn with_hash_tag(prefix: &str) -> String {
    let name = prefix.replace(['{', '}'], "");
    match name.trim_end_matches(':') {
        "" => "{locks}:".to_owned(),
        name => format!("{{{name}}}:"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_prefix_has_a_hash_tag() {
        let suggested = ["app:", "a:b:", "app-", "a{}:", ":", ""].map(with_hash_tag);
        assert_eq!(suggested, ["{app}:", "{a:b}:", "{app-}:", "{a}:", "{locks}:", "{locks}:"]);
    }

    fn queue(key: &str, prefix: &str) -> (String, String) {
        let mut cmd = Cmd::new();
        add_queue_and_polls(&mut cmd, key.as_bytes(), prefix.as_bytes());
        let mut names = cmd.args_iter().map(|argument| match argument {
            redis::Arg::Simple(name) => String::from_utf8(name.to_vec()).unwrap(),
            _ => panic!("not a name"),
        });
        (names.next().unwrap(), names.next().unwrap())
    }

    /// Auxiliary keys match the prefix's ACL pattern, and share the lock key's slot where possible.
    #[test]
    fn helper_keys_share_the_prefix_and_hash_slot() {
        let pair = |queue: &str, polls: &str| (queue.to_owned(), polls.to_owned());
        assert_eq!(queue("k", ""), pair("{k}:redquorum:line", "{k}:redquorum:lives"));
        assert_eq!(
            queue("app:k", "app:"),
            pair("app:{app:k}:redquorum:line", "app:{app:k}:redquorum:lives")
        );
        assert_eq!(queue("a{b}c", ""), pair("a{b}c:redquorum:line", "a{b}c:redquorum:lives"));
        assert_eq!(queue("a{bc", "").0, "{a{bc}:redquorum:line");
        assert_eq!(counter(b"app:k", b"app:")[..], b"app:{app:k}:redquorum:fence"[..]);
        assert_eq!(counter(b"a{b}c", b"")[..], b"a{b}c:redquorum:fence"[..]);
        // These names hash to a different slot than their key, but stored data has them.
        assert_eq!(queue("a{}c", "").0, "{a{}c}:redquorum:line");
        assert_eq!(queue("a}b", "").0, "{a}b}:redquorum:line");
    }

    #[test]
    fn different_keys_have_different_helper_keys() {
        let keys = [
            "k", "{k}", "{k}:", "{k}::", "k}", "k}:", "{{k}", "{{k}}", "a{}c", "{a{}c}", "a{b}",
            "a{b}c", "a{b}:c",
        ];
        let names: std::collections::BTreeSet<_> =
            keys.iter().map(|key| queue(key, "").0).collect();
        assert_eq!(names.len(), keys.len(), "{names:?}");
        assert_eq!(queue("{k}", "").0, "{k}::redquorum:line");
        let prefixed = ["app:k", "app:{app:k}"].map(|key| counter(key.as_bytes(), b"app:"));
        assert_ne!(prefixed[0], prefixed[1]);
    }
}
