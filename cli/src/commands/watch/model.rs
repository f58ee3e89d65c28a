//! The state of `watch`: the latest snapshot of nodes and locks, and the changes between snapshots.

use std::collections::VecDeque;
use std::time::Duration;

use redquorum::NodeStatus;

use crate::client::lock_view::{Expiry, LockView, State};
use crate::client::nodes::{state, vote};
use crate::client::waiters::Waiters;
use crate::output::format::{escape_controls, sanitize, time, timestamp};
use crate::output::json;
use crate::output::style::Tone;

const MAX_EVENTS: usize = 200;

#[derive(Default)]
pub struct Model {
    pub nodes: Vec<NodeStatus>,
    pub locks: Vec<Lock>,
    /// The newest first.
    pub events: VecDeque<Event>,
    /// The scroll offset: how many locks are hidden above the table.
    pub above: usize,
}

/// A snapshot of one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    pub key: String,
    pub state: State,
    pub holder: Option<String>,
    /// The holder's metadata, for display. Successive holders may share it, so changes are detected
    /// with `holder`.
    pub who: Option<String>,
    pub remaining: Option<Expiry>,
    pub waiting: Waiters,
    pub answered: usize,
    pub nodes: usize,
}

/// A change between two snapshots.
pub struct Event {
    /// An RFC 3339 timestamp in UTC.
    pub at: String,
    pub tone: Tone,
    pub of: Subject,
    pub text: String,
}

pub enum Subject {
    /// The node's number, counted from 1, and its address.
    Node(usize, String),
    Lock(String),
}

impl Event {
    /// The `HH:MM:SS` part of the timestamp.
    pub fn clock(&self) -> &str {
        self.at.get(11..19).unwrap_or_default()
    }

    pub fn line(&self) -> String {
        match &self.of {
            Subject::Node(number, address) => format!("n{number} {address}: {}", self.text),
            Subject::Lock(key) => format!("\"{key}\" {}", self.text),
        }
    }

    pub fn json_line(&self) -> String {
        let (node, key) = match &self.of {
            Subject::Node(number, _) => (Some(format!("n{number}")), None),
            Subject::Lock(key) => (None, Some(key.as_str())),
        };
        json::Event::Changed { node }.line(key, &self.text)
    }
}

impl Lock {
    pub fn of(key: &str, found: &LockView) -> Self {
        Self {
            key: sanitize(key),
            state: found.state(),
            holder: found.holder(),
            who: found.who(),
            remaining: found.remaining(),
            waiting: found.waiters(),
            answered: found.answered(),
            nodes: found.nodes().len(),
        }
    }

    /// Whether enough nodes replied to determine the lock's state.
    pub fn is_known(&self) -> bool {
        self.state != State::Unknown
    }
}

impl Model {
    /// Replaces the snapshot, records the changes as events, and returns how many were added.
    pub fn update(&mut self, nodes: Vec<NodeStatus>, locks: Vec<Lock>) -> usize {
        let mut events = Vec::new();
        for ((before, after), number) in self.nodes.iter().zip(&nodes).zip(1..) {
            let of = || Subject::Node(number, after.address.to_string());
            if before.health != after.health {
                let (text, tone) = state(after);
                events.push((tone, of(), text));
            }
            // Compare only the variant: the remaining restart delay changes on every refresh.
            if std::mem::discriminant(&before.vote) != std::mem::discriminant(&after.vote) {
                let (text, tone) = vote(after);
                events.push((tone, of(), format!("vote {text}")));
            }
            if before.run_id != after.run_id && before.run_id.is_some() && after.run_id.is_some() {
                events.push((Tone::Warning, of(), "was restarted or replaced".to_owned()));
            }
        }

        for after in &locks {
            // Skip rows that are new. A semaphore's permits have a row only while they are in use.
            let Some(before) = self.locks.iter().find(|before| before.key == after.key) else {
                continue;
            };
            let changes = changes(before, after);
            events
                .extend(changes.map(|(tone, text)| (tone, Subject::Lock(after.key.clone()), text)));
        }

        let count = events.len();
        let at = timestamp();
        for (tone, of, text) in events {
            self.events.push_front(Event { at: at.clone(), tone, of, text });
        }
        self.events.truncate(MAX_EVENTS);
        (self.nodes, self.locks) = (nodes, locks);
        count.min(MAX_EVENTS)
    }

    /// Adds a remark about a lock to the events.
    pub fn note(&mut self, key: &str, text: &str) {
        let of = Subject::Lock(sanitize(key));
        let event = Event { at: timestamp(), tone: Tone::Warning, of, text: escape_controls(text) };
        self.events.push_front(event);
    }

    pub fn scroll(&mut self, by: isize) {
        self.above = self.above.saturating_add_signed(by).min(self.locks.len().saturating_sub(1));
    }
}

fn changes(before: &Lock, after: &Lock) -> impl Iterator<Item = (Tone, String)> {
    let known = match (before.is_known(), after.is_known()) {
        (true, false) => {
            let answered = after.answered;
            let nodes = after.nodes;
            Some((Tone::Bad, format!("is not known: {answered} of {nodes} nodes answer")))
        }
        (false, true) => Some((Tone::Good, "is known again".to_owned())),
        _ => None,
    };

    let both = before.is_known() && after.is_known();
    let holder = (both && before.holder != after.holder).then(|| match (&before.who, &after.who) {
        (_, None) => (Tone::Plain, "is free".to_owned()),
        (None, Some(holder)) => (Tone::Good, format!("is held by {holder}")),
        (Some(last), Some(holder)) => (Tone::Good, format!("went from {last} to {holder}")),
    });

    // The remaining TTL can only grow through an extension.
    let longer =
        |(before, after): (Duration, Duration)| after > before + Duration::from_millis(100);
    let ttls = match (before.remaining, after.remaining) {
        (Some(Expiry::In(before)), Some(Expiry::In(after))) => Some((before, after)),
        _ => None,
    };
    let extended = ttls
        .filter(|pair| both && before.holder == after.holder && longer(*pair))
        .map(|(_, left)| (Tone::Faint, format!("was extended, {} left", time(left))));

    let waiting =
        (both && before.waiting.seen != after.waiting.seen).then(|| match after.waiting {
            Waiters::NONE => (Tone::Plain, "has 0 waiting".to_owned()),
            Waiters { seen: 0, .. } => {
                (Tone::Warning, "may have waiters on a node that does not answer".to_owned())
            }
            waiters => (Tone::Plain, format!("has {waiters}")),
        });

    known.into_iter().chain(holder).chain(extended).chain(waiting)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(holder: Option<&str>, left: u64, waiting: u32, answered: usize) -> Lock {
        let remaining = holder.map(|_| Expiry::In(Duration::from_millis(left)));
        let state = match holder {
            _ if answered < 2 => State::Unknown,
            Some(_) => State::Held,
            None => State::Free,
        };
        let holder = holder.map(str::to_owned);
        let waiting = Waiters { seen: waiting, may_be_more: answered < 3 };
        Lock {
            key: "job".into(),
            state,
            who: holder.clone(),
            holder,
            remaining,
            waiting,
            answered,
            nodes: 3,
        }
    }

    fn texts(before: &Lock, after: &Lock) -> Vec<String> {
        changes(before, after).map(|(_, text)| text).collect()
    }

    #[test]
    fn a_queue_that_cannot_be_read_is_not_called_empty() {
        let after = |waiting, answered| {
            texts(&lock(Some("a"), 5_000, 2, 3), &lock(Some("a"), 5_000, waiting, answered))
        };
        assert_eq!(after(0, 3), ["has 0 waiting"]);
        assert_eq!(after(0, 2), ["may have waiters on a node that does not answer"]);
        assert_eq!(after(1, 2), ["has at least 1 waiting"]);
    }

    /// Changes of holder, queue and availability are events, but a TTL that counts down is not.
    #[test]
    fn watch_records_each_state_change_as_an_event() {
        let held = lock(Some("a"), 5_000, 0, 3);
        assert_eq!(texts(&held, &lock(Some("a"), 4_500, 0, 3)), [""; 0]);
        assert_eq!(
            texts(&held, &lock(Some("a"), 9_000, 1, 3)),
            ["was extended, 9.0 s left", "has 1 waiting"]
        );
        assert_eq!(texts(&held, &lock(Some("b"), 9_000, 0, 3)), ["went from a to b"]);
        assert_eq!(texts(&held, &lock(None, 0, 0, 3)), ["is free"]);
        assert_eq!(
            texts(&held, &lock(None, 0, 0, 1)),
            ["is not known: 1 of 3 nodes answer"],
            "and whether it is free is not known"
        );
    }
}
