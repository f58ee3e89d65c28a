//! Readings that follow the commands of one write, and so show what had happened to the server when
//! it executed them. A probe can be seconds late for that.
//!
//! A server that cannot evict, reports a flush and has gained no replica needs none of them.

use redis::{Cmd, Value};

use crate::node::redis::names;
use crate::node::redis::query::command;

/// What to read behind a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Witness {
    /// For a server that can evict.
    pub(crate) evictions: bool,
    /// For a server that does not report a flush.
    pub(crate) marker: bool,
    /// For a primary that has gained a replica, and whose address has no `confirm`.
    pub(crate) replicas: bool,
}

/// The replies to a [`Witness`].
pub(crate) struct Testimony {
    pub(super) stats: Option<Value>,
    pub(super) marker: Option<Value>,
    pub(super) replication: Option<Value>,
}

impl Witness {
    pub(crate) fn is_needed(self) -> bool {
        self != Self::default()
    }

    /// The part that a write without grants needs, if it extends locks. An extension shows by
    /// itself that its key is still there.
    pub(crate) fn of_extensions(self) -> Self {
        Self { replicas: self.replicas, ..Self::default() }
    }

    pub(crate) fn commands(self, prefix: &[u8]) -> impl Iterator<Item = Cmd> + use<> {
        let commands = [
            self.evictions.then(|| command!("INFO", "stats")),
            self.marker.then(|| command!("GET", names::marker(prefix))),
            self.replicas.then(|| command!("INFO", "replication")),
        ];
        commands.into_iter().flatten()
    }

    /// Takes the replies to [`Witness::commands`] off the end of a write's replies.
    pub(crate) fn take_replies(self, replies: &mut Vec<Value>) -> Testimony {
        let mut take_if = |was_sent: bool| was_sent.then(|| replies.pop().unwrap_or(Value::Nil));
        let replication = take_if(self.replicas);
        let marker = take_if(self.marker);
        let stats = take_if(self.evictions);
        Testimony { stats, marker, replication }
    }
}
