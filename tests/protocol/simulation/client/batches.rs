//! Sets that a client sends to a node at the same instant, as one `MSETEX`. Drives the real
//! `SetBatching`.
//!
//! Each set remains a call of its own, but only the first travels, and stands for all. Two sets are
//! enough for a batch.

use redquorum::protocol::lock::message::{Reply, Unknown};
use redquorum::protocol::nodes::set_batching::Outcome;

use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::draw::Draw;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{Call, Purpose};
use crate::simulation::nodes::server::Health;

/// The calls that share one command, and its outcome once the node has read it.
#[derive(Debug)]
pub struct Batch {
    sets: Vec<usize>,
    outcome: Option<Outcome>,
}

/// How many free keys a connection needs before it batches. `None` if the nodes lack the command.
pub fn draw_free_sets(seed: u64, injected_bug: Option<Bug>) -> Option<u32> {
    let any = Draw::new(seed ^ 0x6d73_6574_6578).pick(&[None, None, Some(0), Some(0), Some(2)]);
    injected_bug.map_or(any, |bug| (bug == Bug::SetRepeatedAfterRelease).then_some(0))
}

impl World {
    /// Adds a new call to the batch that its connection has just begun, and returns true. Otherwise
    /// the call must be written, and may begin a batch.
    pub fn join_batch(&mut self, call: usize) -> bool {
        let Call { connection, ref operation, .. } = self.calls[call];
        let line = &mut self.connections[connection];
        if line.set_batching.poll_probe() {
            line.set_batching.handle_probe(&Outcome::NoneSet);
        }
        if !line.set_batching.may_join(operation, None) {
            return false;
        }
        if let Some(last) = line.outstanding.back().map(|last| &self.calls[*last])
            && let Some(batch) = last.batch
            && last.sent == self.now
            && line.set_batching.may_join(operation, Some(&last.operation))
            && self.batches[batch]
                .sets
                .iter()
                .all(|set| self.calls[*set].operation.key() != operation.key())
        {
            (self.calls[call].place, self.calls[call].batch) = (last.place, Some(batch));
            self.batches[batch].sets.push(call);
            line.outstanding.push_back(call);
            return true;
        }
        self.calls[call].batch = Some(self.batches.len());
        self.batches.push(Batch { sets: vec![call], outcome: None });
        false
    }

    /// The batch in which a call was sent, unless no other set joined it.
    pub fn batch_of(&self, call: usize) -> Option<usize> {
        self.calls[call].batch.filter(|batch| self.batches[*batch].sets.len() > 1)
    }

    /// The calls that are written together with this one, which is the first.
    pub fn calls_of_write(&self, call: usize) -> Vec<usize> {
        self.batch_of(call).map_or(vec![call], |batch| self.batches[batch].sets.clone())
    }

    /// The call that travels for this one.
    pub fn carrier(&self, call: usize) -> usize {
        self.batch_of(call).map_or(call, |batch| self.batches[batch].sets[0])
    }

    /// A node executes a batch, and replies.
    pub fn perform_batch(&mut self, server: usize, batch: usize) {
        let sets = self.batches[batch].sets.clone();
        let outcome = match self.servers[server].health {
            Health::Normal => self.set_all_or_none(server, &sets),
            Health::Refusing => Outcome::Refused,
            Health::Failing => {
                if self.draw.chance(500) {
                    self.set_all_or_none(server, &sets);
                    sets.iter().for_each(|set| self.calls[*set].truly_granted = false);
                }
                Outcome::Unknown(Unknown::Error(self.messages.failed.clone()))
            }
        };
        note!(self, "s{server} executes a batch of {} sets: {outcome:?}", sets.len());
        self.batches[batch].outcome = Some(outcome);
        self.respond(sets[0]);
    }

    fn set_all_or_none(&mut self, server: usize, sets: &[usize]) -> Outcome {
        if sets.iter().any(|set| {
            self.servers[server].value(self.calls[*set].operation.key(), self.now).is_some()
        }) {
            return Outcome::NoneSet;
        }
        for set in sets {
            self.execute(server, *set);
        }
        Outcome::AllSet
    }

    /// What the reply to a batch means for each set: `None` if it must be repeated.
    pub fn replies_of_batch(
        &mut self,
        connection: usize,
        batch: usize,
    ) -> Vec<(usize, Option<Reply>)> {
        let Batch { sets, outcome } = &self.batches[batch];
        let outcome = outcome.as_ref().expect("the node has replied");
        self.connections[connection].set_batching.handle_batch(outcome);

        let replies: Vec<_> =
            sets.iter().map(|set| (*set, outcome.reply_to_set(self.may_repeat(*set)))).collect();
        for (set, reply) in replies.iter().filter(|(_, reply)| reply.is_some()) {
            self.calls[*set].reply.clone_from(reply);
            self.counters.add(match outcome {
                Outcome::AllSet => Seen::BatchGranted,
                Outcome::Unknown(_) => Seen::BatchInDoubt,
                _ => Seen::BatchRefusedAfterRelease,
            });
        }
        replies
    }

    pub fn may_repeat(&self, set: usize) -> bool {
        let Purpose::Lease { driver, .. } = self.calls[set].purpose else { return false };
        self.drivers[driver].lease.may_resend_writes()
            || self.injected_bug == Some(Bug::SetRepeatedAfterRelease)
    }
}
