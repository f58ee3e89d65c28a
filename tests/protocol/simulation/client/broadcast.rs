//! Requests outside any lease, sent to several nodes over the simulated network.

use redquorum::protocol::lock::NodeSet;
use redquorum::protocol::lock::message::{Auxiliary, Key, Operation, Reply, Unknown};
use redquorum::protocol::primitives::once::{Until, is_recorded};

use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{Connection, NO_OWNER, Purpose};

/// What a broadcast is for, and so who gets its replies.
#[derive(Clone, Copy, Debug)]
pub enum Topic {
    /// An operator inspects the lock of this owner, to revoke it.
    Inspection(usize),
    Revocation(usize),
    RepeatedRelease {
        driver: usize,
        was_valid: bool,
    },
    Tombstones,
    /// A holder removes its queue entry before a transfer.
    QueueEntry(usize),
    /// `cycle` is [`Task::cycle`](crate::simulation::workload::task::Task::cycle).
    JobBatch {
        task: usize,
        cycle: u32,
        until: Until,
    },
}

/// Some operations, each for some nodes, and their replies so far.
#[derive(Debug)]
pub struct Broadcast {
    pub client: usize,
    /// `None` once the replies have been passed on.
    topic: Option<Topic>,
    /// By operation and node.
    replies: Vec<Vec<Reply>>,
    pending: usize,
}

impl World {
    /// Sends an auxiliary request about a key to all nodes of a client.
    pub fn ask_all(&mut self, client: usize, key: Key, request: Auxiliary, topic: Topic) {
        self.broadcast(
            client,
            vec![(self.plan.quorums[client].all(), Operation::Auxiliary { key, request })],
            topic,
        );
    }

    pub fn inspect(&mut self, client: usize, key: Key, topic: Topic) {
        self.broadcast(
            client,
            vec![(self.plan.quorums[client].all(), Operation::Inspect { key })],
            topic,
        );
    }

    pub fn broadcast(
        &mut self,
        client: usize,
        operations: Vec<(NodeSet, Operation)>,
        topic: Topic,
    ) {
        let number = self.broadcasts.len();
        let timeout = self.plan.timeouts().longest();
        let mut replies = vec![
            vec![Reply::Unknown(Unknown::Timeout(timeout)); self.plan.nodes];
            operations.len()
        ];
        let mut pending = 0;
        for (index, (nodes, operation)) in operations.into_iter().enumerate() {
            let owner = match topic {
                Topic::RepeatedRelease { driver, .. } => self.drivers[driver].owner,
                _ => NO_OWNER,
            };
            for node in nodes.map(|node| node.index()) {
                match self.send(
                    client,
                    node,
                    owner,
                    operation.clone(),
                    Purpose::Broadcast { number, index },
                    None,
                ) {
                    Ok(_) => pending += 1,
                    Err(reason) => replies[index][node] = Reply::NotSent(reason),
                }
            }
        }
        self.broadcasts.push(Broadcast { client, topic: Some(topic), replies, pending });
        let waits = pending > 0 && !matches!(topic, Topic::JobBatch { until: Until::Sent, .. });
        self.schedule(
            self.now + if waits { timeout.as_nanos() as u64 } else { 0 },
            Event::BroadcastEnds(number),
        );
    }

    pub fn broadcast_answered(&mut self, number: usize, index: usize, call: usize, reply: Reply) {
        let Connection { client, node, .. } = self.connections[self.calls[call].connection];
        let reply = self.weigh_acks(call, reply);
        let reply = match self.calls[call].operation {
            Operation::Inspect { .. } => reply,
            _ => self.verdict(client, node).for_held_keys().weigh_auxiliary(reply),
        };
        let broadcast = &mut self.broadcasts[number];
        let Some(topic) = broadcast.topic else { return };
        broadcast.replies[index][node] = reply;
        broadcast.pending -= 1;
        let is_enough = matches!(topic, Topic::JobBatch { until: Until::Confirmed, .. })
            && is_recorded(self.plan.quorums[broadcast.client], &broadcast.replies[0]);
        if broadcast.pending == 0 || is_enough {
            self.end_broadcast(number);
        }
    }

    pub fn end_broadcast(&mut self, number: usize) {
        let Broadcast { client, ref mut topic, ref mut replies, .. } = self.broadcasts[number];
        let Some(topic) = topic.take() else { return };
        let replies = std::mem::take(replies);
        match topic {
            Topic::Inspection(owner) => self.revoke_inspected(client, owner, &replies[0]),
            Topic::Revocation(owner) => self.revocation_answered(client, owner, &replies[0]),
            Topic::RepeatedRelease { driver, was_valid } => {
                self.repetition_answered(driver, was_valid, &replies[0])
            }
            Topic::Tombstones => self.tombstones_cleared(&replies[0]),
            Topic::QueueEntry(driver) => self.left_queue(driver, &replies[0]),
            Topic::JobBatch { task, cycle, .. } if self.tasks[task].cycle == cycle => {
                self.job_answered(task, &replies)
            }
            Topic::JobBatch { .. } => {}
        }
    }

    /// Executes an operation that has no owner. None may remove a key on which a valid lease
    /// relies.
    pub fn execute_auxiliary(&mut self, server: usize, call: usize) -> Reply {
        let protected = self.protected_by(server, None);
        let operation = &self.calls[call].operation;
        let local = self.servers[server].clock.at(self.now);
        let reply = self.servers[server].store.execute(operation, local);
        match operation {
            Operation::Auxiliary { key, request: Auxiliary::Revoke(_) }
                if self.injected_bug == Some(Bug::RevocationDeletesKey) =>
            {
                self.servers[server].store.remove(key);
            }
            Operation::Auxiliary { request: Auxiliary::LeaveQueue { owner, .. }, .. } => {
                let owner = self.owner_number(*owner).expect("an owner");
                self.witness_dequeue(self.servers[server].node, owner);
            }
            Operation::Auxiliary { key, request: Auxiliary::DonateTurn { owner, score, .. } }
                if reply.is_granted() =>
            {
                let mut entries = self.servers[server].store.in_queue(key, local).into_iter();
                let recipient = entries.find(|entry| entry != owner).expect("a recipient");
                self.witness_donation(self.servers[server].node, *owner, recipient, *score);
            }
            Operation::Auxiliary { request: Auxiliary::AwaitReplicas { .. }, .. } => {
                self.calls[call].acks = self.await_replicas(server);
            }
            _ => {}
        }
        self.see_still_protected(server, None, &protected);
        reply
    }
}
