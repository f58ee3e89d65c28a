//! The expected result of an operation if the user lacks a right that it needs. These rules come on
//! top of [`Store`](redquorum::node::store::Store), which knows only one right.

use std::time::Duration;

use redquorum::node::store::QueueRecord;
use redquorum::protocol::lock::Ttl;
use redquorum::protocol::lock::fencing::{Counter, Fence};
use redquorum::protocol::lock::message::{ClientId, Found, Key, Operation, Reply};
use redquorum::protocol::waiting::SILENT_AFTER;

use crate::history::{Answer, Drawing, Staging, helper};

/// A right that the user lacks. `ttls.rs` is about those to read lives and to lengthen them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Denied {
    ReadKey,
    ReadStart,
    SetKey,
    DeleteKey,
    ReadCounter,
    SetCounter,
    LengthenCounter,
    Publish,
    LookForLine,
    UseLine,
    /// No right is missing, but the server takes no writes at present, with this error.
    WriteLine(&'static str),
    ReadLooks,
    CountLine,
    EndLooks,
    DeleteLooks,
}

/// What the error says.
pub const DENIED_ERROR: &str = "NOPERM denied";

/// All except [`Denied::ReadStart`], which makes no difference to any answer.
pub const DENIED: [Denied; 16] = [
    Denied::ReadKey,
    Denied::SetKey,
    Denied::DeleteKey,
    Denied::ReadCounter,
    Denied::SetCounter,
    Denied::LengthenCounter,
    Denied::Publish,
    Denied::LookForLine,
    Denied::UseLine,
    Denied::WriteLine("MISCONF no saves"),
    Denied::WriteLine("NOREPLICAS no replicas"),
    Denied::WriteLine("READONLY a replica"),
    Denied::ReadLooks,
    Denied::CountLine,
    Denied::EndLooks,
    Denied::DeleteLooks,
];

impl Denied {
    /// The command that is answered with an error, on one key, or on all keys if that is empty.
    pub fn staging(self, key: &Key) -> Staging {
        if self == Self::ReadKey {
            let (denied, denied_key) = (vec!["GET", "GETRANGE"], key.as_bytes().to_vec());
            return Staging { denied, denied_key, ..Staging::default() };
        }
        if let Self::WriteLine(error) = self {
            return Staging { denied: vec!["ZREM"], error: Some(error), ..Staging::default() };
        }
        let (command, denied_key) = match self {
            Self::ReadKey | Self::ReadStart => ("GETRANGE", key.as_bytes().to_vec()),
            Self::SetKey => ("SET", key.as_bytes().to_vec()),
            Self::DeleteKey => ("DEL", key.as_bytes().to_vec()),
            Self::ReadCounter => ("ZSCORE", helper(key, "fence")),
            Self::SetCounter => ("ZADD", helper(key, "fence")),
            Self::LengthenCounter => ("PEXPIRE", helper(key, "fence")),
            Self::Publish => ("PUBLISH", Vec::new()),
            Self::LookForLine => ("EXISTS", Vec::new()),
            Self::UseLine | Self::WriteLine(_) => ("ZREM", Vec::new()),
            Self::ReadLooks => ("HGET", Vec::new()),
            Self::CountLine => ("ZCARD", Vec::new()),
            Self::EndLooks => ("EXPIRE", helper(key, "lives")),
            Self::DeleteLooks => ("DEL", helper(key, "lives")),
        };
        Staging { denied: vec![command], denied_key, ..Staging::default() }
    }
}

impl Drawing {
    /// The result of an operation if a command is answered with an error. `None` if the operation
    /// does not need the command, or if it ends in the middle, for which there is no rule.
    pub fn without(&mut self, denied: Denied, operation: &Operation) -> Option<Answer> {
        use Operation::{Claim, Extend, HandOver, Inspect, Queue, Raise, Release};

        let (now, key) = (self.now(), operation.key());
        let holder = self.store.holder(key, now);
        let (free, ours) = (holder.is_none(), self.is_ours(operation));
        let waiting = self.store.waiting(key, now) > 0;
        let counter = self.counter_after(operation);
        let spoiled = self.spoiled.contains_key(key);
        if spoiled && !matches!(denied, Denied::Publish | Denied::LookForLine | Denied::UseLine) {
            return None;
        }
        let keeps_counter = self.keeps_counter(operation);
        let release =
            operation.owner().map(|owner| Release { key: key.clone(), owner, asks: false });
        match (denied, operation) {
            // A claim of a free key need not read it.
            (Denied::ReadKey, Claim { fence: Some(_), .. }) if free || counter.is_none() => None,
            (Denied::ReadKey, _) => Some(Answer::Error(DENIED_ERROR)),
            // The script then reads the whole value.
            (Denied::ReadStart, _) => Some(self.with_all_rights(operation)),
            (Denied::SetKey, Claim { .. }) if free && counter.is_some() => {
                Some(Answer::Error(DENIED_ERROR))
            }
            (Denied::DeleteKey, Release { .. }) if ours => Some(Answer::Error(DENIED_ERROR)),
            (Denied::DeleteKey, HandOver { .. }) if ours && !waiting => {
                Some(Answer::Error(DENIED_ERROR))
            }

            // The key then goes to no waiter. The first live one is out of the queue, as are the
            // silent ones before it.
            (Denied::SetKey, HandOver { owner, .. }) if ours && waiting => {
                let QueueRecord { mut entries, last_polls: polls, last, .. } =
                    self.store.queue_record(key, now);
                let stands_in_it = entries.iter().any(|entry| entry.0 == *owner);
                entries.retain(|entry| entry.0 != *owner);
                let lives = |client: ClientId| {
                    let poll = polls.iter().find(|poll| poll.client == client);
                    poll.is_some_and(|poll| {
                        self.now / 1_000 <= poll.at + SILENT_AFTER.as_millis() as u64
                    })
                };
                let first = entries.iter().position(|(_, client, _)| lives(*client))?;
                if first + 1 != entries.len() {
                    return None;
                }
                // At a release, the store removes all silent waiters.
                let then = match stands_in_it || first > 0 {
                    true => operation.clone(),
                    false if last.is_none() => release?,
                    false => return None,
                };
                let (owner, client, _) = entries[first];
                let leave = HandOver {
                    key: key.clone(),
                    owner,
                    client,
                    hand_over: Ttl::unchecked(Duration::ZERO),
                };
                self.store.execute(&leave, now);
                Some(Answer::This(self.store.execute(&then, now)))
            }

            (Denied::ReadCounter, Claim { fence: Some(_), .. }) => {
                Some(Answer::Error(DENIED_ERROR))
            }
            (Denied::ReadCounter, Extend { carry: Some(_), .. } | Raise { .. }) if ours => {
                Some(Answer::Error(DENIED_ERROR))
            }
            (Denied::SetCounter, Extend { carry: Some(_), .. } | Raise { .. }) if ours => {
                (!keeps_counter).then_some(Answer::Error(DENIED_ERROR))
            }
            // If the counter is already above the token, only its life is lengthened.
            (Denied::SetCounter, Claim { fence: Some(Fence::Carry(_)), .. }) if keeps_counter => {
                Some(self.with_all_rights(operation))
            }
            (Denied::LengthenCounter, Extend { carry: Some(_), .. } | Raise { .. })
                if ours && keeps_counter =>
            {
                Some(Answer::Error(DENIED_ERROR))
            }

            (Denied::Publish, HandOver { .. } | Queue { .. }) => {
                self.store.set_may_publish(false);
                let reply = self.store.execute(operation, now);
                self.store.set_may_publish(true);
                Some(Answer::This(reply))
            }
            // Releasing must work all the same, and leaves the line alone.
            (Denied::LookForLine, HandOver { .. } | Release { asks: true, .. }) => {
                Some(Answer::This(self.store.execute(&release?, now)))
            }
            // Somebody else has the key: all that is left to do is to leave the line, and that is
            // asked for again.
            (Denied::WriteLine(error), HandOver { .. }) if waiting && !free && !ours => {
                Some(Answer::Error(error))
            }
            (Denied::UseLine | Denied::WriteLine(_), HandOver { .. }) if waiting => {
                Some(Answer::This(self.store.execute(&release?, now)))
            }
            // If the owner itself is in the queue, it is out of it before the script notices the
            // missing right.
            (Denied::ReadLooks, HandOver { owner, .. }) if waiting && (free || ours) => {
                let QueueRecord { entries, .. } = self.store.queue_record(key, now);
                let stands_in_it = entries.iter().any(|entry| entry.0 == *owner);
                (!stands_in_it).then_some(Answer::This(self.store.execute(&release?, now)))
            }
            (Denied::DeleteLooks, HandOver { .. }) if (free || ours) && !waiting => {
                Some(Answer::This(self.store.execute(&release?, now)))
            }
            (Denied::CountLine, Inspect { .. }) => {
                let Reply::Found(found) = self.store.execute(operation, now) else { return None };
                Some(Answer::This(Reply::Found(Found { waiting: 0, ..found })))
            }
            (Denied::EndLooks, Queue { .. }) if !free => Some(Answer::Error(DENIED_ERROR)),
            _ => None,
        }
    }

    /// Whether there is a counter whose number the operation does not change.
    pub fn keeps_counter(&mut self, operation: &Operation) -> bool {
        let stored = self.store.counter(operation.key(), self.now());
        stored.is_some_and(|stored| self.counter_after(operation) == Some(stored.number))
    }

    /// The number of the counter after the operation. `None` if it is at its end.
    pub fn counter_after(&mut self, operation: &Operation) -> Option<u64> {
        let stored = self.store.counter(operation.key(), self.now());
        let fence = match operation {
            Operation::Claim { fence: Some(fence), .. } => *fence,
            Operation::Extend { carry: Some(carry), .. } | Operation::Raise { carry, .. } => {
                Fence::Carry(*carry)
            }
            _ => return Some(stored.map_or(0, |stored| stored.number)),
        };
        Counter::claimed(stored, fence, self.now).map(|counter| counter.number)
    }
}
