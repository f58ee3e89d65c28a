//! The lock alone. A [`lease`] sends one request to all nodes, a [`round`] counts the votes against
//! the [`Quorum`], and the [`Validity`] says how long they hold. Whatever may have been written is
//! [`in_doubt`] until its cleanup has deleted it.
//!
//! Throughout the crate, "rule N" is one of the
//! [numbered safety rules](crate::docs::design#2-rules) in `docs/design.md`.

pub mod answer;
pub mod eligibility;
pub mod fencing;
pub mod holder_view;
pub mod in_doubt;
pub mod lease;
pub mod message;
pub mod obstacle;
pub(super) mod per_node;
mod quick_hash;
mod quorum;
pub mod release;
pub mod renewal;
pub mod round;
mod time;
mod timeout;
mod validity;
pub mod verdict;
pub mod wait;

pub use self::quick_hash::{QuickHasher, QuickMap};
pub use self::quorum::{MAX_NODES, NodeId, NodeSet, Quorum, majority};
pub use self::time::Instant;
pub use self::timeout::{RoundTrip, Timeouts};
pub use self::validity::{Drift, Ttl, TtlError, Validity};
