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
        why: "a TTL that is exactly long enough is set to the same value again",
    },
    Equivalent {
        from: "if done == 0 and redis.pcall('GET', key) then",
        to: &["if redis.pcall('GET', key) then"],
        why: "if PEXPIRE succeeded, the result is 1 already",
    },
    Equivalent {
        from: "key, '0', '63')",
        to: &["key, 'x', '63')", "key, '0', 'x')", "key, '63')", "key, '0')"],
        why: "a malformed GETRANGE falls back to GET, like a forbidden one",
    },
    Equivalent { from: ", 1, ", to: &[", 0, "], why: "string.sub treats the start index 0 as 1" },
    Equivalent {
        from: "for i = 1, n",
        to: &["for i = 0, n"],
        why: "index 0 is not part of the reply",
    },
    Equivalent {
        from: "ahead > 0",
        to: &["ahead >= 0", "ahead > 1", "ahead > -1"],
        why: "less than a millisecond is added to the TTL, which rounds to zero",
    },
    Equivalent {
        from: "if not first[1] then break end",
        to: &[""],
        why: "the next line fails without an entry, which ends the hand-over as well",
    },
    Equivalent {
        from: "if not first[1] then",
        to: &["if not first[2] then"],
        why: "ZPOPMIN returns an entry and its score, or neither",
    },
    Equivalent {
        from: "before - 1)[1]",
        to: &["before + 1)[1]", "before - 0)[1]"],
        why: "only the first entry of the range is read",
    },
    Equivalent {
        from: "[1]) or ''",
        to: &["[1]) or 'x'"],
        why: "any text that is not an owner means that nobody is ahead",
    },
    Equivalent {
        from: "return check_owner(KEYS[1], ARGV[1])",
        to: &[
            "return check_owner(KEYS[1], ARGV[0])",
            "return check_owner(KEYS[1], ARGV[2])",
            "return check_owner(KEYS[1], ARGV[1000])",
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
