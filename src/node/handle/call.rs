//! One call to a node, from its acceptance to its reply.

use std::sync::Arc;

use super::NodeState;
use crate::metrics;
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::in_doubt::Cleanup;
use crate::protocol::lock::message::{CallId, ConnectionId, NotSent, Operation, Reply, Unknown};
use crate::protocol::lock::{Instant, Ttl};
use crate::protocol::nodes::ledger;
use crate::registry::Mailbox;

/// One operation on its way to a node.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) operation: Operation,
    /// For a lease's call: its
    /// [TTL on a node without scripts](crate::protocol::lock::lease::Lease::overwrite_ttl).
    pub(crate) overwrite_ttl: Option<Ttl>,
    /// For a release: the cleanup to queue if the reply leaves open whether the key was deleted.
    pub(crate) cleanup: Option<Cleanup>,
    /// Where the reply goes.
    pub(crate) mailbox: Arc<Mailbox>,
    /// The caller's ID for the call, which the reply carries back.
    pub(crate) call: CallId,
}

/// An accepted call, which gets exactly one reply. Dropping it replies [`Reply::Unknown`].
#[derive(Debug)]
pub(crate) struct Call {
    /// Boxed, because a call is moved about ten times.
    pub(super) request: Option<Box<Outgoing>>,
    /// The connection to which it was accepted. It must not be sent on any other.
    pub(crate) connection: ConnectionId,
    pub(super) shared: Arc<NodeState>,
}

impl ledger::Call for Call {
    fn operation(&self) -> Option<&Operation> {
        self.operation()
    }

    fn may_repeat(&self) -> bool {
        self.may_repeat()
    }

    fn ends_valid_lock(&self) -> bool {
        let cleanup = self.request().and_then(|request| request.cleanup.as_ref());
        cleanup.is_some_and(|cleanup| cleanup.ends_valid_lock())
    }

    fn take(&mut self) -> Self {
        self.take()
    }
}

impl Call {
    /// The request; `None` once it has been answered.
    pub(crate) fn request(&self) -> Option<&Outgoing> {
        self.request.as_deref()
    }

    pub(crate) fn operation(&self) -> Option<&Operation> {
        self.request().map(|request| &request.operation)
    }

    /// Whether the call may be resent as a fallback command. A write that creates a key must not be
    /// sent after its owner's release (rule 2).
    pub(crate) fn may_repeat(&self) -> bool {
        self.request()
            .is_some_and(|request| !(request.operation.creates() && request.mailbox.is_over()))
    }

    /// Whether a later extension, release or transfer of the lease has made this call's TTL
    /// obsolete.
    pub(crate) fn is_superseded(&self) -> bool {
        self.request().is_some_and(|request| {
            !request.operation.releases() && request.mailbox.has_superseded(request.call)
        })
    }

    /// Prepares the operation for a command that overwrites the key's TTL.
    pub(crate) fn use_overwrite_ttl(&mut self) {
        if let Some(Outgoing { operation, overwrite_ttl: Some(ttl), .. }) =
            self.request.as_deref_mut()
        {
            operation.raise_ttl(*ttl);
        }
    }

    /// Turns a release that checks for waiters into its hand-over. Leaves any other call as it is.
    pub(crate) fn hand_over_at_once(&mut self) {
        if let Some(Outgoing { operation, cleanup: Some(cleanup), .. }) =
            self.request.as_deref_mut()
            && let Some(hand_over) = cleanup.hand_over_for(operation)
        {
            *operation = hand_over;
        }
    }

    /// If a release found waiters, returns the hand-over call that must follow on the same
    /// connection. That call inherits the release's cleanup, and its reply is discarded.
    #[inline]
    pub(crate) fn next(&mut self, reply: &Reply, at: Instant) -> Option<Call> {
        if !matches!(reply, Reply::Awaited) {
            return None;
        }
        let cleanup = self.request.as_mut()?.cleanup.take()?;
        let cleanup = cleanup.after(self.connection, reply, at)?;
        self.shared.load.begin_call();
        let request = Some(Box::new(Outgoing {
            operation: cleanup.operation(),
            overwrite_ttl: None,
            cleanup: Some(cleanup),
            mailbox: Mailbox::new(),
            call: CallId::default(),
        }));
        Some(Call { request, connection: self.connection, shared: self.shared.clone() })
    }

    /// Moves the call out, and leaves one that is answered.
    pub(crate) fn take(&mut self) -> Call {
        Call {
            request: self.request.take(),
            connection: self.connection,
            shared: self.shared.clone(),
        }
    }

    /// Replies [`NotSent::Down`], because the call's connection has ended or never came up.
    pub(crate) fn refuse(self, at: Instant) {
        let error = self.shared.connection.error();
        self.finish(Reply::NotSent(NotSent::Down(error)), at);
    }

    /// Delivers the reply to the caller, and queues the cleanup if one is still needed.
    pub(crate) fn finish(mut self, reply: Reply, at: Instant) {
        self.answer(reply, at);
    }

    /// Like [`Call::finish`], but by reference. Afterwards [`Call::request`] is `None`.
    pub(crate) fn answer(&mut self, reply: Reply, at: Instant) {
        let Some(mut request) = self.request.take() else { return };
        self.shared.load.end_poll(&request.operation);
        let node = self.shared.id;
        let eligibility = self.shared.node_table.eligibility_for(node, &request.operation, at);
        if let Some(cleanup) = request.cleanup.take() {
            let weighed = cleanup.weighed(&reply, eligibility);
            self.shared.add_cleanup(cleanup.after(self.connection, &weighed, at));
        }
        self.shared.waiter_hints.handle_reply(node, request.call, &request.operation, &reply, at);
        metrics::answered(&self.shared.address, request.operation.name(), &reply);
        request.mailbox.deliver(Answer {
            node,
            call: request.call,
            creates: request.operation.creates(),
            connection: self.connection,
            reply,
            eligibility,
            read: at,
        });
        // Decrement last, so that the node does not appear idle before the cleanup is queued.
        self.shared.load.end_call();
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.answer(Reply::Unknown(Unknown::Closed), Instant::default());
    }
}
