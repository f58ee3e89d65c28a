//! The Lua scripts, each concatenated from files in `node/scripts`.

use std::sync::LazyLock;

use redis::{Cmd, Script};

use crate::node::redis::query::command;

/// Concatenates the named Lua files into one script.
macro_rules! script {
    ($($part:literal),+) => {
        LazyLock::new(|| {
            Source::new(concat!($(include_str!(concat!("../../scripts/", $part, ".lua"))),+))
        })
    };
}

pub(super) static CLAIM: LazyLock<Source> = script!("read_holder", "extend_ttl", "claim");
pub(super) static FENCED_CLAIM: LazyLock<Source> =
    script!("read_holder", "extend_ttl", "counter", "fenced_claim");
pub(super) static RAISE: LazyLock<Source> =
    script!("read_holder", "check_owner", "counter", "raise_counter", "raise");
pub(super) static EXTEND: LazyLock<Source> =
    script!("read_holder", "check_owner", "counter", "raise_counter", "extend_ttl", "extend");
pub(super) static RELEASE: LazyLock<Source> =
    script!("release", "read_holder", "check_owner", "refused");
pub(super) static HAND_OVER: LazyLock<Source> =
    script!("nobody_waits", "read_holder", "polls", "reserve", "hand_over");
pub(super) static QUEUE: LazyLock<Source> =
    script!("read_holder", "extend_ttl", "polls", "reserve", "enter", "queue");
pub(super) static INSPECT: LazyLock<Source> = script!("read_holder", "inspect");
pub(super) static RELEASE_MANY: LazyLock<Source> =
    script!("read_holder", "check_owner", "batch/release");
pub(super) static EXTEND_MANY: LazyLock<Source> =
    script!("read_holder", "check_owner", "extend_ttl", "batch/extend");
pub(super) static COUNT_MANY: LazyLock<Source> = script!("batch/count");
pub(super) static READER: LazyLock<Source> =
    script!("read_holder", "extend_ttl", "primitives/reader");
pub(super) static SLOT_QUEUE: LazyLock<Source> =
    script!("read_holder", "polls", "primitives/offer", "enter", "primitives/slot_queue");
pub(super) static SLOT_HAND_OVER: LazyLock<Source> = script!(
    "read_holder",
    "polls",
    "primitives/offer",
    "primitives/slot_hand_over",
    "nobody_waits",
    "reserve",
    "hand_over"
);
pub(super) static GATE_HAND_OVER: LazyLock<Source> = script!(
    "nobody_waits",
    "read_holder",
    "polls",
    "primitives/wake_readers",
    "reserve",
    "hand_over"
);
pub(super) static REVOKE: LazyLock<Source> = script!("read_holder", "primitives/revoke");
pub(super) static RAISE_COUNT: LazyLock<Source> = script!("primitives/raise_count");
pub(super) static LEAVE_QUEUE: LazyLock<Source> = script!("polls", "primitives/leave_queue");
pub(super) static DONATE_TURN: LazyLock<Source> = script!("primitives/donate_turn");
pub(super) static PROBE: LazyLock<Source> = script!("primitives/probe");
pub(super) static SCAN: LazyLock<Source> = script!("primitives/scan");

pub(super) static LEDGER: LazyLock<Source> = script!("read_holder", "extend_ttl", "upkeep/ledger");
static FIELDS: LazyLock<Source> = script!("upkeep/fields");

/// Lists at most so many of a hash's fields.
pub(crate) fn list_fields(hash: &[u8], most: usize) -> Cmd {
    command!("EVAL", &FIELDS.code, 1, hash, most)
}

/// A script and its digest.
pub(super) struct Source {
    pub(super) code: String,
    pub(super) digest: String,
}

impl Source {
    pub(super) fn new(text: &str) -> Self {
        let code = compact(text);
        Self { digest: Script::new(&code).get_hash().to_owned(), code }
    }
}

/// Removes indentation and comment lines, which halves what each client uploads to a new server.
/// Line numbers stay.
pub(crate) fn compact(text: &str) -> String {
    let lines = text.lines().map(str::trim_start);
    lines.flat_map(|line| [if line.starts_with("--") { "" } else { line }, "\n"]).collect()
}

/// The scripts of all releases except [`RELEASE`], which the permission check sends as text.
fn releases() -> [&'static Source; 4] {
    [&HAND_OVER, &READER, &SLOT_HAND_OVER, &GATE_HAND_OVER]
}

/// The scripts that the handshake loads if the server lacks any. Others are sent as text on first
/// use. Every release script is included, because a program that exits right after dropping its
/// guard cannot resend one after `NOSCRIPT`.
pub(crate) fn sources() -> impl Iterator<Item = &'static str> {
    let others: [&Source; 7] = [&RELEASE, &CLAIM, &FENCED_CLAIM, &RAISE, &EXTEND, &QUEUE, &INSPECT];
    releases().into_iter().chain(others).map(|source| source.code.as_str())
}

/// Commands that fail with `NOSCRIPT` if a release script is not cached. They do nothing, since the
/// key `none` never exists. Unlike `SCRIPT EXISTS`, they need no extra permission.
pub(crate) fn release_probes(none: &[u8]) -> [Cmd; 4] {
    releases().map(|source| {
        let keys = if source.digest == SLOT_HAND_OVER.digest { 5 } else { 3 };
        // The read lock script takes these as action and owner, the others as owner and client.
        command!("EVALSHA", &source.digest, keys, vec![none; keys], "release", "-")
    })
}
