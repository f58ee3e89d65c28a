//! The commands of a [`Readback`], and their replies.

use redis::{Cmd, Value};

use crate::node::redis::names;
use crate::node::redis::query::command;
use crate::protocol::nodes::judge::Readback;

/// The replies to the [`commands`] behind one write.
pub(crate) struct Readings {
    pub(super) stats: Option<Value>,
    pub(super) marker: Option<Value>,
    pub(super) replication: Option<Value>,
}

pub(crate) fn commands(readback: Readback, prefix: &[u8]) -> impl Iterator<Item = Cmd> + use<> {
    let commands = [
        readback.evictions.then(|| command!("INFO", "stats")),
        readback.marker.then(|| command!("GET", names::marker(prefix))),
        readback.replicas.then(|| command!("INFO", "replication")),
    ];
    commands.into_iter().flatten()
}

impl Readings {
    /// Takes the replies to [`commands`] off the end of a write's replies.
    pub(crate) fn take(readback: Readback, replies: &mut Vec<Value>) -> Self {
        let mut take_if = |was_sent: bool| was_sent.then(|| replies.pop().unwrap_or(Value::Nil));
        let replication = take_if(readback.replicas);
        let marker = take_if(readback.marker);
        let stats = take_if(readback.evictions);
        Self { stats, marker, replication }
    }
}
