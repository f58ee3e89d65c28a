//! One request to several nodes, outside any lease.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::coop::consume_budget;

use crate::node::Outgoing;
use crate::protocol::load::admission::shedding::Traffic;
use crate::protocol::lock::message::{Auxiliary, CallId, Key, Operation, Reply, Unknown};
use crate::protocol::lock::{NodeSet, Timeouts};
use crate::registry::Mailbox;
use crate::runtime::epoch::Epoch;

/// A request that has been handed to the nodes. Dropping it only discards the replies.
pub(crate) struct Broadcast<'a> {
    epoch: &'a Epoch,
    mailbox: Arc<Mailbox>,
    pending: NodeSet,
    /// One reply per node. Each starts as a timeout, and is replaced when the node replies.
    replies: Vec<Reply>,
    timeouts: Timeouts,
    /// Whether replies from replicas, duplicate servers and unconfirmed primaries count as
    /// refusals.
    voters_only: bool,
}

impl<'a> Broadcast<'a> {
    /// Sends an auxiliary request to these nodes.
    pub(crate) fn send(epoch: &'a Epoch, nodes: NodeSet, key: &Key, request: Auxiliary) -> Self {
        let Timeouts { reply, limit } = epoch.timeouts();
        // A scan step and a wait for replicas take a server longer than a lock command does, and no
        // validity depends on them.
        let least = Duration::from_secs(2);
        let timeouts = match request {
            Auxiliary::Scan { .. } => {
                Timeouts { reply: reply.max(least), limit: limit.map(|limit| limit.max(least)) }
            }
            Auxiliary::AwaitReplicas { .. } => {
                Timeouts { reply, limit: Some(limit.unwrap_or(reply).max(least)) }
            }
            _ => Timeouts { reply, limit },
        };
        Self::start(epoch, nodes, &Operation::Auxiliary { key: key.clone(), request }, timeouts)
    }

    /// Sends an auxiliary request to the nodes that have time for it, and discards their replies.
    pub(crate) fn send_dispensable(epoch: &'a Epoch, key: &Key, request: Auxiliary) {
        let operation = Operation::Auxiliary { key: key.clone(), request };
        let mailbox = Mailbox::new();
        for node in epoch.quorum.all() {
            let _ = epoch.send(node, Traffic::Dispensable, call(&operation, &mailbox));
        }
    }

    /// Sends a non-auxiliary operation to these nodes. The operation must need no cleanup.
    pub(crate) fn operation(epoch: &'a Epoch, nodes: NodeSet, operation: &Operation) -> Self {
        Self::start(epoch, nodes, operation, epoch.timeouts())
    }

    /// Asks every node for the state of a key.
    pub(crate) fn inspect(epoch: &'a Epoch, key: &Key) -> Self {
        let operation = Operation::Inspect { key: key.clone() };
        Self {
            voters_only: false,
            ..Self::start(epoch, epoch.quorum.all(), &operation, epoch.timeouts())
        }
    }

    fn start(epoch: &'a Epoch, nodes: NodeSet, operation: &Operation, timeouts: Timeouts) -> Self {
        let mailbox = Mailbox::new();
        let mut replies = vec![Reply::Unknown(Unknown::Timeout(timeouts.reply)); epoch.nodes.len()];
        let mut pending = NodeSet::EMPTY;
        for node in nodes & epoch.quorum.all() {
            match epoch.send(node, Traffic::of(operation), call(operation, &mailbox)) {
                Ok(_) => pending.insert(node),
                Err(reason) => replies[node.index()] = Reply::NotSent(reason),
            }
        }
        Self { epoch, mailbox, pending, replies, timeouts, voters_only: true }
    }

    /// Waits the full timeout for the remaining nodes, even after a quorum has replied.
    pub(crate) fn exhaustive(mut self) -> Self {
        self.timeouts.reply = self.timeouts.longest();
        self
    }

    /// Waits for all replies, or for the timeout.
    pub(crate) async fn all(self) -> Vec<Reply> {
        self.until(|_| false).await
    }

    /// Waits until the replies are `enough`, all have arrived, or the timeout has passed.
    pub(crate) async fn until(self, enough: impl Fn(&[Reply]) -> bool + Sync) -> Vec<Reply> {
        self.collect(&enough).await
    }

    /// Not generic, so that it is compiled once.
    async fn collect(mut self, enough: &(dyn Fn(&[Reply]) -> bool + Sync)) -> Vec<Reply> {
        consume_budget().await;
        let clock = &self.epoch.clock;
        let started = clock.now();
        let mut quorum_replied = None;
        while !self.pending.is_empty() && !enough(&self.replies) {
            let answers = tokio::select! {
                biased;
                () = poll_fn(|cx| self.mailbox.poll_any(cx)) => self.mailbox.take(),
                () = clock.sleep_until(started.after(self.timeouts.of_round(quorum_replied))) => break,
            };

            for answer in answers {
                self.pending.remove(answer.node);
                self.replies[answer.node.index()] = if self.voters_only {
                    answer.eligibility.weigh_auxiliary(answer.reply)
                } else {
                    answer.reply
                };
            }

            let quorum = self.epoch.quorum;
            let replied =
                quorum.all().filter(|node| self.replies[node.index()].is_an_answer()).collect();
            quorum_replied = quorum.is_reached_by(replied).then(|| clock.now().since(started));
        }
        self.replies
    }
}

fn call(operation: &Operation, mailbox: &Arc<Mailbox>) -> Box<Outgoing> {
    Box::new(Outgoing {
        operation: operation.clone(),
        overwrite_ttl: None,
        cleanup: None,
        mailbox: mailbox.clone(),
        call: CallId::default(),
    })
}
