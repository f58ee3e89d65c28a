//! The lock alone. A [`lease`] sends one request to all nodes, a [`round`] counts the votes against the [`quorum`], and the
//! [`validity`] says how long they hold. Whatever may have been written is [`in_doubt`] until its cleanup has deleted it.

pub mod answer;
pub mod eligibility;
pub mod fencing;
pub mod holder_view;
pub mod in_doubt;
pub mod lease;
pub mod message;
pub mod obstacle;
pub(super) mod per_node;
pub mod quorum;
pub mod release;
pub mod renewal;
pub mod round;
pub mod time;
pub mod timeout;
pub mod validity;
