//! Changes of the scripts that make no difference, so that no test can notice them.

use crate::mutants::Change;

/// A change that makes no difference in any place.
pub struct Equivalent {
    /// A part of a line, and the texts that may replace it.
    from: &'static str,
    to: &'static [&'static str],
    /// Why it makes no difference.
    pub why: &'static str,
}

pub const EQUIVALENT: [Equivalent; 11] = [
    Equivalent {
        from: "left >= tonumber(ttl)",
        to: &["left > tonumber(ttl)"],
        why: "a life that is as long as it has to be is given the same end once more",
    },
    Equivalent {
        from: "if done == 0 and redis.pcall('GET', key) then",
        to: &["if redis.pcall('GET', key) then"],
        why: "a life that took is confirmed by 1 already",
    },
    Equivalent {
        from: "key, '0', '63')",
        to: &["key, 'x', '63')", "key, '0', 'x')", "key, '63')", "key, '0')"],
        why: "a command that is refused for its form is done without, as one that is forbidden",
    },
    Equivalent { from: ", 1, ", to: &[", 0, "], why: "Lua takes the start 0 of a part of a text for 1" },
    Equivalent { from: "for i = 1, n", to: &["for i = 0, n"], why: "an answer at 0 is not sent" },
    Equivalent {
        from: "ahead > 0",
        to: &["ahead >= 0", "ahead > 1", "ahead > -1"],
        why: "less than a millisecond is added to the life, which is zero",
    },
    Equivalent {
        from: "if not member then break end",
        to: &[""],
        why: "the next line fails without a member, which ends the hand-over as well",
    },
    Equivalent {
        from: "local heard = 1",
        to: &["local heard = 2", "local heard = 1000"],
        why: "any number above zero says that the client will hear of it",
    },
    Equivalent {
        from: "queue, 0, 0, 'WITHSCORES'",
        to: &["queue, 0, 1, 'WITHSCORES'", "queue, 0, -1, 'WITHSCORES'"],
        why: "only the first of the list is read",
    },
    Equivalent {
        from: " and not refused",
        to: &[""],
        why: "a wake-up that is refused is tried again in vain, as often as entries may be passed over",
    },
    Equivalent {
        from: "return refusal(KEYS[1], ARGV[1])",
        to: &[
            "return refusal(KEYS[1], ARGV[0])",
            "return refusal(KEYS[1], ARGV[2])",
            "return refusal(KEYS[1], ARGV[1000])",
        ],
        why: "the key was read before and does not carry the owner",
    },
];

impl Equivalent {
    pub fn is(&self, change: &Change) -> bool {
        let made = |to: &&str| {
            change.from.match_indices(self.from).any(|(at, part)| {
                [&change.from[..at], to, &change.from[at + part.len()..]].concat() == change.to
            })
        };
        self.to.iter().any(made)
    }
}
