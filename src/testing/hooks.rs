//! What this project's own tests need from inside the library. Not part of the stable API.

use std::sync::Arc;
use std::time::Duration;

use super::{MemoryCluster, MemoryNode};
use crate::clock::Clock;
use crate::node::{Cork, Outgoing};
use crate::protocol::lock::message::{Holder, Operation, Reply};
use crate::registry::Mailbox;

pub use crate::node::memory::route::Link;

#[doc(hidden)]
impl MemoryCluster {
    /// Like [`new`](Self::new), but its clients draw other random numbers.
    pub fn with_seed(count: usize, seed: u64) -> Self {
        Self::on(count, Clock::Tokio(tokio::time::Instant::now()), seed)
    }
}

#[doc(hidden)]
impl MemoryNode {
    /// Makes the node take this long for each request, which limits its capacity.
    pub fn space_requests(&self, spacing: Duration) {
        self.server.switch(|faults| faults.spacing = spacing);
    }

    /// The same node over a route of its own, for clients at another
    /// [distance](Self::set_distance).
    pub fn route(&self) -> Self {
        Self { server: self.server.route() }
    }

    /// Sets the time that each message takes over this route, in either direction.
    pub fn set_distance(&self, distance: Duration) {
        self.server.route.conditions.lock().distance = distance;
    }

    /// Cuts or restores this route alone.
    pub fn set_link(&self, link: Link) {
        self.server.route.conditions.lock().link = link;
        self.server.switch(|_| {});
    }

    /// Shows `observer` each operation that comes over this route, and who has its key afterwards.
    pub fn observe(&self, observer: impl Fn(&Operation, Option<Holder>) + Send + Sync + 'static) {
        *self.server.route.observer.lock() = Some(Box::new(observer));
    }
}

/// A connection to one real server that executes single operations, for comparing it with the
/// in-memory store.
#[derive(Debug)]
pub struct RawNode {
    node: crate::node::Node,
    _shutdown: tokio_util::sync::DropGuard,
}

impl RawNode {
    /// Connects to the server at `url`.
    pub async fn connect(
        url: &str,
        client: crate::protocol::lock::message::ClientId,
    ) -> Result<Self, crate::BuildError> {
        use crate::node::redis::{Settings, address::Address, serve};

        let (cleanups, _) = crate::registry::CleanupChannel::channel();
        let clock = Clock::system(tokio::runtime::Handle::current());
        let Some(quorum) = crate::protocol::lock::Quorum::of(1) else {
            return Err(crate::BuildError::NoNodes);
        };
        let settings = Settings {
            has_own_thread: false,
            address: Address::parse(url).map_err(crate::BuildError::malformed)?,
            connect_timeout: None,
            connection: crate::config::ConnectionOptions::default(),
            node: crate::protocol::lock::NodeId::new(0),
            clock: clock.clone(),
            timeouts: crate::protocol::lock::Timeouts::fixed(Duration::from_secs(5)),
            backlog: crate::config::BACKLOG,
            client_name: "redquorum-raw".into(),
            prefix: Arc::default(),
            wakeups: crate::registry::Wakeups::new(client, clock.clone(), cleanups.clone()),
            in_queue: true,
            delay: None,
            node_table: crate::registry::NodeTable::new(quorum),
            lists_in_use: crate::registry::ListsInUse::new(quorum, Vec::new(), false),
        };

        let id = settings.node;
        let waiter_hints = Arc::default();
        let (node, inbox) = crate::node::node(
            id,
            settings.address.name().clone(),
            settings.backlog,
            cleanups,
            waiter_hints,
            settings.node_table.clone(),
        );

        let shutdown = tokio_util::sync::CancellationToken::new();
        tokio::spawn(serve(inbox, settings, shutdown.clone()));
        // The sender is in the node, so waiting cannot fail.
        let _ = node.state().wait_for(|state| *state == crate::node::State::Up).await;
        Ok(Self { node, _shutdown: shutdown.drop_guard() })
    }

    pub async fn execute(&self, operation: Operation) -> Reply {
        self.execute_together(&[operation]).await.remove(0)
    }

    /// Executes operations that reach the pipeline at once, which batches them if it can.
    pub async fn execute_together(&self, operations: &[Operation]) -> Vec<Reply> {
        let send = |operation: &Operation| {
            let operation = operation.clone();
            let mailbox = Mailbox::new();
            let request = Outgoing {
                operation,
                overwrite_ttl: None,
                cleanup: None,
                mailbox: mailbox.clone(),
                call: Default::default(),
            };
            let sent = self.node.send(request);
            std::future::poll_fn(move |cx| match &sent {
                Ok(_) => mailbox.poll_any(cx).map(|()| mailbox.take().remove(0).reply),
                Err(reason) => Reply::NotSent(reason.clone()).into(),
            })
        };
        let cork = Cork::new(std::slice::from_ref(&self.node));
        let replies = futures::future::join_all(operations.iter().map(send));
        drop(cork);
        replies.await
    }
}

/// The arguments of the `EVAL` command for one operation, or for a batch of extensions. The second
/// is the script, which mutation tests replace.
pub fn script_command(operations: &[Operation]) -> Vec<Vec<u8>> {
    crate::node::redis::script_command(operations)
}

/// A Lua file as it appears in a [`script_command`].
pub fn script_text(file: &str) -> String {
    crate::node::redis::compact(file)
}

/// Decodes one operation's reply to a [`script_command`].
pub fn script_reply(operation: &Operation, answer: redis::Value) -> Reply {
    crate::node::redis::script_reply(operation, answer)
}

/// The arguments of the command that removes an entry of the ledger before one operation.
pub fn ledger_removal(operation: &Operation) -> Option<Vec<Vec<u8>>> {
    crate::node::redis::ledger_removal(operation)
}

/// The arguments of the ledger's script behind one write. It deletes at most `prunes` expired
/// entries.
pub fn ledger_script(
    operations: &[&Operation],
    prunes: usize,
    retention: Duration,
    skips_fast_path: bool,
) -> Option<Vec<Vec<u8>>> {
    crate::node::redis::ledger_script(operations, prunes, retention, skips_fast_path)
}

/// What the replies to a [`ledger_removal`] and to a [`ledger_script`] with so many steps show.
pub fn ledger_findings(
    replies: [Option<redis::Value>; 2],
    steps: usize,
) -> crate::node::store::Recorded {
    crate::node::redis::ledger_findings(replies, steps)
}
