//! Records which nodes queued a request, how batches of sets ended, and why connections did. The
//! API does not tell, so this reads the library's trace events.

use std::fmt::Debug;

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::history::Pen;

tokio::task_local! {
    /// The number of the task whose request is being polled.
    pub static TASK: usize;
}

/// Writes the replies of queue nodes to the history.
pub struct QueueLog(pub Pen);

impl Subscriber for QueueLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let fields = || metadata.fields().iter().map(|field| field.name());
        ["reply", "outcome"].into_iter().any(|last| fields().eq(["message", "node", last]))
            || fields().any(|field| field == "trouble")
    }

    fn event(&self, event: &Event<'_>) {
        let mut values = Vec::new();
        event.record(&mut |_: &Field, value: &dyn Debug| values.push(format!("{value:?}")));
        if let [message, node, reply] = &values[..]
            && message == "queue"
            && (reply.starts_with("in the queue") || reply.starts_with("voted"))
            && let Ok(task) = TASK.try_with(|task| *task)
        {
            self.0.queued(task, node);
        }
        if let [message, node, _, trouble] = &values[..] {
            self.0.remark(&format!("{node} {message}: {trouble}"));
        }
        if let [message, _, outcome] = &values[..]
            && message == "batch of sets"
        {
            self.0.remark(&format!("{message}: {outcome}"));
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
