//! The messages in flight between one client and one node.

use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::in_doubt::{Cleanup, CleanupId};
use redquorum::protocol::lock::message::{CallId, ConnectionId, Operation, Owner, Reply};

/// One operation in flight. Its reply goes to the client that sent it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Call {
    pub connection: ConnectionId,
    pub purpose: Purpose,
    pub operation: Operation,
    /// The cleanup to queue if the reply does not settle it.
    pub cleanup: Option<Cleanup>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Purpose {
    Lease(CallId),
    /// A waiter's queue poll.
    Poll(CallId),
    /// An undo or release: only its cleanup waits for the reply.
    Release,
    Settlement(CleanupId),
    /// A probe of a semaphore's slots.
    Probe,
}

impl Call {
    /// The owner that the call is for. Only a probe has none.
    pub fn owner(&self) -> Option<Owner> {
        self.operation.owner()
    }

    /// The same call without its cleanup, if any reply on its connection would settle that.
    pub fn without_cleanup(&self) -> Option<Self> {
        let cleanup = self.cleanup.clone()?;
        if matches!(self.operation, Operation::Release { asks: true, .. }) {
            // The reply `Awaited` does not settle it: a hand-over must follow.
            return None;
        }
        let settled = cleanup.after(self.connection, &Reply::NotOurs, Instant::default()).is_none();
        settled.then(|| Self { cleanup: None, ..self.clone() })
    }

    /// Whether it is the retry of a pending cleanup.
    pub fn settles(&self) -> bool {
        matches!(self.purpose, Purpose::Settlement(_))
    }
}

/// The IDs of the messages in flight. A connection preserves their order in both directions.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Wire {
    /// Requests on the current connection.
    pub requests: Vec<u32>,
    /// Calls that were executed, with their replies.
    pub replies: Vec<(u32, u32)>,
    /// Requests from connections that were cut, each with the step of the cut. Each may still be
    /// executed at any time, or never.
    pub strays: Vec<(u32, u8)>,
    /// Wake-ups in flight, by owner. Each may arrive at any time, or never.
    pub wake_ups: Vec<Owner>,
}

/// The frequent changes of a wire, whose results are cached. Messages are added by ID and taken by
/// index.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Edit {
    AddRequest(u32),
    TakeRequest(usize),
    AddReply(u32, u32),
    TakeReply(usize),
}

impl Wire {
    /// Whether no call is in flight on the current connection.
    pub fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.replies.is_empty()
    }

    pub fn edited(mut self, edit: Edit) -> Self {
        match edit {
            Edit::AddRequest(call) => self.requests.push(call),
            Edit::TakeRequest(index) => _ = self.requests.remove(index),
            Edit::AddReply(call, reply) => self.replies.push((call, reply)),
            Edit::TakeReply(index) => _ = self.replies.remove(index),
        }
        self
    }

    /// Cuts the connection: its requests become strays, and its replies are lost. Returns all
    /// unanswered calls.
    pub fn cut(&mut self, step: u8) -> Vec<u32> {
        let requests = std::mem::take(&mut self.requests);
        let replies = std::mem::take(&mut self.replies);
        let unanswered =
            replies.into_iter().map(|(call, _)| call).chain(requests.iter().copied()).collect();
        self.strays.extend(requests.into_iter().map(|call| (call, step)));
        self.strays.sort_unstable();
        unanswered
    }

    /// The node's process exits, so all requests in flight are lost too. Returns all unanswered
    /// calls.
    pub fn vanish(&mut self, step: u8) -> Vec<u32> {
        let unanswered = self.cut(step);
        self.strays.clear();
        unanswered
    }
}
