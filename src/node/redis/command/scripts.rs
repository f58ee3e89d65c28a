//! The Lua scripts, joined from their parts.

use std::sync::LazyLock;

use redis::{Cmd, Script};

use crate::node::redis::query::command;

/// A script from its parts, in their order.
macro_rules! script {
    ($($part:literal),+) => {
        LazyLock::new(|| {
            Source::new(concat!($(include_str!(concat!("../../scripts/", $part, ".lua"))),+))
        })
    };
}

pub(super) static CLAIM: LazyLock<Source> = script!("found", "lengthen", "claim");
pub(super) static FENCED_CLAIM: LazyLock<Source> = script!("found", "lengthen", "keep", "fenced_claim");
pub(super) static RAISE: LazyLock<Source> = script!("found", "ours", "keep", "lift", "raise");
pub(super) static EXTEND: LazyLock<Source> = script!("found", "ours", "keep", "lift", "lengthen", "extend");
pub(super) static RELEASE: LazyLock<Source> = script!("release", "found", "ours", "refused");
pub(super) static HAND_OVER: LazyLock<Source> = script!("nobody_waits", "found", "leave", "hand_over");
pub(super) static QUEUE: LazyLock<Source> = script!("found", "lengthen", "leave", "queue", "enter", "turn");
pub(super) static INSPECT: LazyLock<Source> = script!("found", "inspect");
pub(super) static RELEASE_MANY: LazyLock<Source> = script!("found", "ours", "batch/release");
pub(super) static COUNT_MANY: LazyLock<Source> = script!("batch/count");
pub(super) static READER: LazyLock<Source> = script!("found", "lengthen", "primitives/reader");
pub(super) static SLOT_QUEUE: LazyLock<Source> =
    script!("found", "leave", "primitives/offer", "primitives/slot_queue", "enter", "primitives/slot_turn");
pub(super) static SLOT_HAND_OVER: LazyLock<Source> =
    script!("found", "leave", "primitives/offer", "primitives/slot_hand_over", "nobody_waits", "hand_over");
pub(super) static GATE_HAND_OVER: LazyLock<Source> =
    script!("found", "leave", "primitives/wake_readers", "nobody_waits", "hand_over");
pub(super) static REVOKE: LazyLock<Source> = script!("found", "primitives/revoke");
pub(super) static RAISE_COUNT: LazyLock<Source> = script!("primitives/raise_count");
pub(super) static LEAVE_QUEUE: LazyLock<Source> = script!("leave", "primitives/leave_queue");
pub(super) static PROBE: LazyLock<Source> = script!("primitives/probe");
pub(super) static SCAN: LazyLock<Source> = script!("primitives/scan");

/// A script and its digest.
pub(super) struct Source {
    pub(super) code: &'static str,
    pub(super) digest: String,
}

impl Source {
    pub(super) fn new(code: &'static str) -> Self {
        Self { code, digest: Script::new(code).get_hash().to_owned() }
    }
}

/// The scripts of all releases except [`RELEASE`], which the permission check sends as text.
fn releases() -> [&'static Source; 4] {
    [&HAND_OVER, &READER, &SLOT_HAND_OVER, &GATE_HAND_OVER]
}

/// The scripts to load on a node that lacks any. All releases are among them, because a program that exits after dropping its
/// guard cannot resend one by its text.
pub(crate) fn sources() -> impl Iterator<Item = &'static str> {
    let others: [&Source; 7] = [&RELEASE, &CLAIM, &FENCED_CLAIM, &RAISE, &EXTEND, &QUEUE, &INSPECT];
    releases().into_iter().chain(others).map(|source| source.code)
}

/// Commands that fail if the node lacks the script of a release. They do nothing, since the key `none` never exists. Unlike
/// `SCRIPT EXISTS`, they need no further permission.
pub(crate) fn release_probes(none: &[u8]) -> [Cmd; 4] {
    releases().map(|source| {
        let keys = if source.digest == SLOT_HAND_OVER.digest { 5 } else { 3 };
        // An action and an owner for the reader's script; an owner and a client for the others.
        command!("EVALSHA", &source.digest, keys, vec![none; keys], "release", "-")
    })
}
