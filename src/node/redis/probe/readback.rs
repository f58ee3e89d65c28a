//! The commands of a [`Readback`], and their replies.

use redis::{Cmd, Value};

use crate::node::redis::command::ledger;
use crate::node::redis::names;
use crate::node::redis::query::command;
use crate::protocol::nodes::judge::Readback;

/// The commands at the end of one write, in this order.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Trailer {
    /// Whether it removes entries from the ledger.
    pub(crate) removes: bool,
    /// Whether it runs the ledger's script.
    pub(crate) records: bool,
    pub(crate) readback: Readback,
}

/// The replies to a [`Trailer`].
pub(crate) struct Readings {
    pub(crate) removed: Option<Value>,
    pub(crate) recorded: Option<Value>,
    pub(super) births: Option<Value>,
    pub(super) stats: Option<Value>,
    pub(super) marker: Option<Value>,
    pub(super) replication: Option<Value>,
}

/// The commands that only read.
pub(crate) fn commands(readback: Readback, prefix: &[u8]) -> impl Iterator<Item = Cmd> + use<> {
    let commands = [
        readback.evictions.reads_birth().then(|| ledger::births(prefix)),
        readback.evictions.reads_count().then(|| command!("INFO", "stats")),
        readback.marker.then(|| command!("GET", names::marker(prefix))),
        readback.replicas.then(|| command!("INFO", "replication")),
    ];
    commands.into_iter().flatten()
}

impl Readings {
    /// Takes the replies to a trailer off the end of its write's replies.
    pub(crate) fn take(trailer: Trailer, replies: &mut Vec<Value>) -> Self {
        let Trailer { removes, records, readback } = trailer;
        let mut take_if = |was_sent: bool| was_sent.then(|| replies.pop().unwrap_or(Value::Nil));
        let replication = take_if(readback.replicas);
        let marker = take_if(readback.marker);
        let stats = take_if(readback.evictions.reads_count());
        let births = take_if(readback.evictions.reads_birth());
        let recorded = take_if(records);
        let removed = take_if(removes);
        Self { removed, recorded, births, stats, marker, replication }
    }
}
