//! When a connection sends sets that are ready together as one command, and what its outcome means
//! for each of them.
//!
//! The command sets all its keys or none. So one held key costs every other set of the batch a
//! round trip, in which it is repeated alone. A connection therefore batches sets only after a long
//! run of free keys.
//!
//! Upholds rules 2 and 5 for each set. Rules 3 and 4 need nothing more: a lease counts its set as
//! unanswered until the last form has a reply, and all forms use the same connection.

use crate::protocol::lock::message::{Operation, Reply, Unknown};

/// How many sets in a row must find their keys free. Whatever share of the keys is held at random,
/// full batches of 64 then delay at most 64 / (1,024 × e) of the sets, or 2.3 %.
pub const FREE_SETS_BEFORE_BATCHING: u32 = 1_024;

/// How a batch of sets ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Every key was absent, and now has its owner.
    AllSet,
    /// The server executed the command and wrote nothing, because its condition failed for some
    /// key.
    NoneSet,
    /// The server executed nothing, for a reason that may not apply to the next batch.
    Refused,
    /// The server executed nothing, and will refuse every batch.
    Unsupported,
    /// The keys may have been set.
    Unknown(Unknown),
}

impl Outcome {
    /// The reply to one set of the batch; `None` if the set must be sent again alone. `may_repeat`
    /// is false once the owner's release has been handed to any node (rule 2).
    pub fn reply_to_set(&self, may_repeat: bool) -> Option<Reply> {
        match self {
            Self::AllSet => Some(Reply::Granted),
            Self::Unknown(why) => Some(Reply::Unknown(why.clone())),
            Self::NoneSet | Self::Refused | Self::Unsupported => (!may_repeat)
                .then(|| Reply::Refused("its batch was refused, and the attempt is over".into())),
        }
    }
}

/// What is known about the batch command on one connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Support {
    Untested,
    Testing,
    Works,
    Missing,
}

/// Decides whether one connection batches its sets.
#[derive(Clone, Copy, Debug)]
pub struct SetBatching {
    support: Support,
    free_sets_needed: u32,
    /// How many sets have been granted since the last held key or failed batch.
    free_sets: u32,
}

impl SetBatching {
    /// `has_command` says whether the server's version has the batch command.
    pub fn new(has_command: bool, free_sets_needed: u32) -> Self {
        let support = if has_command { Support::Untested } else { Support::Missing };
        Self { support, free_sets_needed, free_sets: 0 }
    }

    /// Whether `set` may join the batch that begins with `first`, or begin one. A batch has a
    /// single TTL.
    pub fn may_join(&self, set: &Operation, first: Option<&Operation>) -> bool {
        let has_same_ttl = matches!(
            (set, first.unwrap_or(set)),
            (Operation::Set { ttl, .. }, Operation::Set { ttl: shared, .. }) if ttl == shared
        );
        self.support == Support::Works && self.free_sets >= self.free_sets_needed && has_same_ttl
    }

    /// Whether to test the command now, with a batch whose condition must fail. The test waits
    /// until batches are wanted, so that other clients send nothing that an ACL may forbid.
    pub fn poll_probe(&mut self) -> bool {
        let is_due =
            self.support == Support::Untested && self.free_sets >= self.free_sets_needed.max(1);
        if is_due {
            self.support = Support::Testing;
        }
        is_due
    }

    /// Records the outcome of that test.
    pub fn handle_probe(&mut self, outcome: &Outcome) {
        self.support = match outcome {
            Outcome::NoneSet => Support::Works,
            Outcome::Refused => {
                self.free_sets = 0;
                Support::Untested
            }
            Outcome::AllSet | Outcome::Unsupported | Outcome::Unknown(_) => Support::Missing,
        };
    }

    /// Records the outcome of a batch.
    pub fn handle_batch(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::AllSet => {}
            Outcome::NoneSet | Outcome::Refused => self.free_sets = 0,
            // An error that no server is known to send comes from a proxy, which would fail the
            // next batch too.
            Outcome::Unsupported | Outcome::Unknown(_) => self.support = Support::Missing,
        }
    }

    /// Records the final reply to any call, batched or not.
    pub fn handle_reply(&mut self, operation: &Operation, reply: &Reply) {
        if matches!(operation, Operation::Set { .. }) {
            self.free_sets = if reply.is_granted() { self.free_sets.saturating_add(1) } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::lock::in_doubt::Doubt;
    use crate::protocol::lock::message::{ConnectionId, Holder, Key, Owner};
    use crate::protocol::lock::{Instant, Ttl};

    fn ttl(seconds: u64) -> Ttl {
        Ttl::unchecked(Duration::from_secs(seconds))
    }

    fn set(seconds: u64) -> Operation {
        Operation::Set {
            key: Key::new(*b"k"),
            owner: Owner::from_bytes([7; 16]),
            ttl: ttl(seconds),
        }
    }

    fn unknown() -> Outcome {
        Outcome::Unknown(Unknown::Error("upstream failure".into()))
    }

    /// Grants this many sets, and passes the probe if one is due. Returns whether sets are batched
    /// then.
    fn batches_after(batching: &mut SetBatching, grants: u32) -> bool {
        (0..grants).for_each(|_| batching.handle_reply(&set(1), &Reply::Granted));
        if batching.poll_probe() {
            assert!(!batching.may_join(&set(1), None) && !batching.poll_probe());
            batching.handle_probe(&Outcome::NoneSet);
        }
        batching.may_join(&set(1), None)
    }

    /// Rules 2 and 5: a set is repeated only if nothing was written and its owner is not released.
    /// Otherwise its reply leaves a cleanup exactly if the key may exist.
    #[test]
    fn a_batched_set_is_retried_or_cleaned_up_according_to_the_batch_outcome() {
        for (outcome, may_have_written) in [
            (Outcome::AllSet, true),
            (unknown(), true),
            (Outcome::NoneSet, false),
            (Outcome::Refused, false),
            (Outcome::Unsupported, false),
        ] {
            for may_repeat in [false, true] {
                let reply = outcome.reply_to_set(may_repeat);
                assert_eq!(reply.is_none(), may_repeat && !may_have_written, "{outcome:?}");
                let Some(reply) = reply else { continue };
                let mut doubt = Doubt::default();
                doubt.wrote(ConnectionId(1), Instant::default(), ttl(1));
                doubt.answered(ConnectionId(1), &reply, Instant::default());
                assert_eq!(doubt.is_clear(), !may_have_written, "{outcome:?}");
                assert_eq!(reply.is_granted(), outcome == Outcome::AllSet);
                assert!(!reply.denies_ownership(), "no key of the batch is known to be held");
            }
        }
    }

    #[test]
    fn a_held_key_or_a_refused_batch_pauses_batching() {
        let mut batching = SetBatching::new(true, 10);
        assert!(!batches_after(&mut batching, 9) && batches_after(&mut batching, 1));

        batching.handle_reply(&set(1), &Reply::Held(Holder::UNNAMED));
        assert!(!batches_after(&mut batching, 9) && batches_after(&mut batching, 1));

        for outcome in [Outcome::NoneSet, Outcome::Refused] {
            batching.handle_batch(&outcome);
            assert!(!batches_after(&mut batching, 9) && batches_after(&mut batching, 1));
        }
    }

    #[test]
    fn only_sets_with_the_same_ttl_share_a_batch() {
        let mut batching = SetBatching::new(true, 1);
        assert!(batches_after(&mut batching, 1));
        assert!(
            batching.may_join(&set(1), Some(&set(1))) && !batching.may_join(&set(2), Some(&set(1)))
        );
    }

    #[test]
    fn batching_is_disabled_if_the_server_does_not_support_it_correctly() {
        assert!(!batches_after(&mut SetBatching::new(false, 0), 1));
        for (outcome, is_tried_again) in [
            (Outcome::Refused, true),
            (Outcome::AllSet, false),
            (Outcome::Unsupported, false),
            (unknown(), false),
        ] {
            let mut batching = SetBatching::new(true, 1);
            batching.handle_reply(&set(1), &Reply::Granted);
            assert!(batching.poll_probe());
            batching.handle_probe(&outcome);
            assert!(!batching.poll_probe(), "not before another grant");
            assert_eq!(batches_after(&mut batching, 1), is_tried_again, "{outcome:?}");
        }
        for outcome in [Outcome::Unsupported, unknown()] {
            let mut batching = SetBatching::new(true, 1);
            assert!(batches_after(&mut batching, 1));
            batching.handle_batch(&outcome);
            assert!(!batches_after(&mut batching, 1), "{outcome:?}");
        }
    }
}
