//! The number of clients that wait for a lock, as far as the nodes have shown it.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiters {
    pub seen: u32,
    /// Whether a node has not replied. A quorum is not enough, because a queue is on one node, and
    /// the waiters may reach a node that this client does not.
    pub may_be_more: bool,
}

impl Waiters {
    pub const NONE: Self = Self { seen: 0, may_be_more: false };

    /// The short form, for a table.
    pub fn cell(self) -> String {
        match self.seen {
            0 if self.may_be_more => "?".to_owned(),
            seen if self.may_be_more => format!("{seen}+"),
            seen => seen.to_string(),
        }
    }
}

impl fmt::Display for Waiters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.seen {
            0 if self.may_be_more => f.write_str("waiters not known"),
            0 => f.write_str("none waiting"),
            seen if self.may_be_more => write!(f, "at least {seen} waiting"),
            seen => write!(f, "{seen} waiting"),
        }
    }
}
