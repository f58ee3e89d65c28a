//! The names of a client's own keys and channels on the servers.
//!
//! Helper keys begin with the client's prefix, so that an ACL pattern for the prefix covers them. They share the cluster slot
//! of the key that they belong to, unless the key has a `}` but no hash tag. These names stay as they are, because clients of
//! earlier versions use them.

use smallvec::SmallVec;

use crate::protocol::message::{
    ABSENT_KEY, COUNTER_SUFFIX, LISTS_KEY, MARKER_KEY, POLLS_SUFFIX, PROBE_COUNTERS_KEY, QUEUE_SUFFIX,
    TERM_KEY, write_auxiliary_key,
};

/// The name of a key's fencing counter. A fenced acquire makes it for each node, so short ones take no allocation.
pub(super) fn counter(key: &[u8], prefix: &[u8]) -> SmallVec<[u8; 96]> {
    let mut name = SmallVec::new();
    push(&mut name, key, prefix, COUNTER_SUFFIX);
    name
}

/// Calls `with` the names of the line for a key and of the hash that belongs to it. One buffer serves for both.
pub(super) fn with_queue(key: &[u8], prefix: &[u8], with: impl FnOnce(&[u8], &[u8])) {
    let mut names = SmallVec::<[u8; 128]>::new();
    push(&mut names, key, prefix, QUEUE_SUFFIX);
    let middle = names.len();
    push(&mut names, key, prefix, POLLS_SUFFIX);
    let (line, lives) = names.split_at(middle);
    with(line, lives);
}

fn push<A: smallvec::Array<Item = u8>>(names: &mut SmallVec<A>, key: &[u8], prefix: &[u8], suffix: &[u8]) {
    write_auxiliary_key(key, prefix, suffix, |part| names.extend_from_slice(part));
}

/// The beginning of the name of a client's wake-up channel. Each release needs it, so with a short prefix it takes no
/// allocation.
pub(super) fn channels(prefix: &[u8]) -> SmallVec<[u8; 64]> {
    [prefix, b"redquorum:wake:"].into_iter().flatten().copied().collect()
}

/// The key that names the node.
pub(super) fn marker(prefix: &[u8]) -> Vec<u8> {
    [prefix, MARKER_KEY].concat()
}

/// The sorted set of the lists that clients use.
pub(super) fn lists(prefix: &[u8]) -> Vec<u8> {
    [prefix, LISTS_KEY].concat()
}

/// A key that never exists, to ask for rights with.
pub(super) fn none(prefix: &[u8]) -> Vec<u8> {
    [prefix, ABSENT_KEY].concat()
}

/// The hash of counts, one for each run of the server, that looks raise.
pub(super) fn probe_counters(prefix: &[u8]) -> Vec<u8> {
    [prefix, PROBE_COUNTERS_KEY].concat()
}

/// The term record of a replicated group.
pub(super) fn term(prefix: &[u8]) -> Vec<u8> {
    [prefix, TERM_KEY].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(key: &str, prefix: &str) -> (String, String) {
        let mut names = None;
        with_queue(key.as_bytes(), prefix.as_bytes(), |line, lives| {
            let text = |name: &[u8]| String::from_utf8(name.to_vec()).unwrap();
            names = Some((text(line), text(lives)));
        });
        names.unwrap()
    }

    /// Helper keys match the pattern of the prefix and share the key's slot, if there is a name that can do both.
    #[test]
    fn helper_keys_share_the_prefix_and_hash_slot() {
        let pair = |line: &str, lives: &str| (line.to_owned(), lives.to_owned());
        assert_eq!(line("k", ""), pair("{k}:redquorum:line", "{k}:redquorum:lives"));
        assert_eq!(line("app:k", "app:"), pair("app:{app:k}:redquorum:line", "app:{app:k}:redquorum:lives"));
        assert_eq!(line("a{b}c", ""), pair("a{b}c:redquorum:line", "a{b}c:redquorum:lives"));
        assert_eq!(line("a{bc", "").0, "{a{bc}:redquorum:line");
        assert_eq!(counter(b"app:k", b"app:")[..], b"app:{app:k}:redquorum:fence"[..]);
        assert_eq!(counter(b"a{b}c", b"")[..], b"a{b}c:redquorum:fence"[..]);
        // These have another slot. Clients of different versions must still meet in one queue.
        assert_eq!(line("a{}c", "").0, "{a{}c}:redquorum:line");
        assert_eq!(line("a}b", "").0, "{a}b}:redquorum:line");
    }

    /// No two keys share a helper.
    #[test]
    fn different_keys_have_different_helper_keys() {
        let keys = [
            "k", "{k}", "{k}:", "{k}::", "k}", "k}:", "{{k}", "{{k}}", "a{}c", "{a{}c}", "a{b}", "a{b}c",
            "a{b}:c",
        ];
        let names: std::collections::BTreeSet<_> = keys.iter().map(|key| line(key, "").0).collect();
        assert_eq!(names.len(), keys.len(), "{names:?}");
        assert_eq!(line("{k}", "").0, "{k}::redquorum:line");
        let prefixed = ["app:k", "app:{app:k}"].map(|key| counter(key.as_bytes(), b"app:"));
        assert_ne!(prefixed[0], prefixed[1]);
    }
}
