//! Extensions of many leases that go out as one command each, because the server does not take them together.

use std::collections::BTreeMap;

use crate::node::Call;
use crate::protocol::message::Reply;
use crate::protocol::time::Instant;

/// One lease of a split call.
#[derive(Clone, Copy)]
pub(super) struct PartId {
    call: u64,
    index: usize,
}

/// The split calls, each with the replies so far.
#[derive(Default)]
pub(super) struct SplitCalls {
    calls: BTreeMap<u64, (Call, Vec<Option<Reply>>)>,
    next: u64,
}

impl SplitCalls {
    pub(super) fn insert(&mut self, call: Call, parts: usize) -> impl Iterator<Item = PartId> + use<> {
        self.next += 1;
        self.calls.insert(self.next, (call, vec![None; parts]));
        let call = self.next;
        (0..parts).map(move |index| PartId { call, index })
    }

    /// Takes the reply for one lease, and finishes the call with the last.
    pub(super) fn finish(&mut self, part: PartId, reply: Reply, at: Instant) {
        let Some((_, replies)) = self.calls.get_mut(&part.call) else { return };
        if let Some(slot) = replies.get_mut(part.index) {
            *slot = Some(reply);
        }
        if replies.iter().all(Option::is_some)
            && let Some((call, replies)) = self.calls.remove(&part.call)
        {
            call.finish(Reply::Each(replies.into_iter().flatten().collect()), at);
        }
    }
}
