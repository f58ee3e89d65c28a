//! What is on its way between one client and one node.

use redquorum::protocol::in_doubt::{Cleanup, CleanupId};
use redquorum::protocol::message::{CallId, ConnectionId, Operation, Owner, Reply};
use redquorum::protocol::time::Instant;

/// One operation on its way. Its answer belongs to the client that made it.
#[derive(Clone, Debug)]
pub struct Call {
    pub connection: ConnectionId,
    pub purpose: Purpose,
    pub operation: Operation,
    /// What is owed if its answer does not settle it.
    pub cleanup: Option<Cleanup>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    Lease(CallId),
    /// Of a waiter, at the queue.
    Poll(CallId),
    /// An undo or release: only its cleanup waits for the answer.
    Release,
    Settlement(CleanupId),
}

impl Call {
    /// Whose key it is about. Every call of a client has an owner.
    pub fn owner(&self) -> Option<Owner> {
        self.operation.owner()
    }

    /// The same without its cleanup, if the answer settles that whatever it is.
    pub fn without_cleanup(&self) -> Option<Self> {
        let cleanup = self.cleanup.clone()?;
        if matches!(self.operation, Operation::Release { asks: true, .. }) {
            // "A client waits" settles nothing.
            return None;
        }
        let settled = cleanup.after(self.connection, &Reply::NotOurs, Instant::default()).is_none();
        settled.then(|| Self { cleanup: None, ..self.clone() })
    }

    /// Whether it is the repetition of a release that was not settled.
    pub fn settles(&self) -> bool {
        matches!(self.purpose, Purpose::Settlement(_))
    }
}

/// What is on its way, by number. One connection keeps its order, both ways.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Wire {
    /// Requests on the connection that there is.
    pub requests: Vec<u32>,
    /// Calls that were executed, with their replies.
    pub replies: Vec<(u32, u32)>,
    /// Requests of connections that are gone, and in which step those ended. Each may still be executed at any time, or
    /// never.
    pub strays: Vec<(u32, u8)>,
    /// Owners to which the node has given its vote, and says so. Each may come at any time, or never.
    pub wake_ups: Vec<Owner>,
}

impl Wire {
    /// The connection ends: requests go astray, replies are lost. Returns all calls that are unanswered.
    pub fn cut(&mut self, step: u8) -> Vec<u32> {
        let requests = std::mem::take(&mut self.requests);
        let replies = std::mem::take(&mut self.replies);
        let unanswered = replies.into_iter().map(|(call, _)| call).chain(requests.iter().copied()).collect();
        self.strays.extend(requests.into_iter().map(|call| (call, step)));
        self.strays.sort_unstable();
        unanswered
    }

    /// The node is gone, and everything that was on its way there with it. Returns all calls that are unanswered.
    pub fn vanish(&mut self, step: u8) -> Vec<u32> {
        let unanswered = self.cut(step);
        self.strays.clear();
        unanswered
    }
}
