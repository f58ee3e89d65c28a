//! The round trips that confirm a group's primary (rules G1 and G3), and how long a new primary
//! must wait before its replies count (G4 and G5).

use std::time::Duration;

use super::term::{Counters, Reading, Term, Verified};
use super::{ACK_TIMEOUT, CONFIRMATION_VALIDITY, Confirmation, predecessor_wait};
use crate::protocol::lock::message::Explanation;
use crate::protocol::lock::{Drift, Quorum};
use crate::protocol::nodes::restart::{Id, RestartDelay};

/// How often one confirmation repeats a round trip because too few replicas acknowledged. A replica
/// that has just loaded a snapshot is listed as online up to a second before it acknowledges, and
/// each round trip waits half a second.
const MAX_RETRIES: u8 = 2;

/// The most round trips of one confirmation. Reading, verifying and storing the term record take
/// three. These are repeated once if another client writes the record in between, and the retries
/// are added.
pub const MAX_STEPS: u8 = 6 + MAX_RETRIES;

/// The variable part of a confirmation's next round trip. Every round trip also sends a write for
/// the replicas to acknowledge, and the queries that fill a [`Reading`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request {
    /// A term record to store at the start of the round trip.
    pub record: Option<Term>,
    /// Whether to list the replicas' connections to the primary, before the write that the replicas
    /// acknowledge.
    pub lists_links: bool,
    /// The number of replicas to `WAIT` for.
    pub acks: u64,
}

/// The state of a confirmation after one round trip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Confirmed(Confirmation),
    /// Another round trip is needed at once.
    Again,
    /// Like `Again`, but first pass the replicas' uptimes to [`Confirmer::handle_uptimes`], if they
    /// can be read.
    AskReplicas,
    /// This confirmation failed. An earlier one stays valid until it expires.
    Failed(Unconfirmed),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unconfirmed {
    /// Fewer than `confirm` replicas acknowledged.
    TooFewAcks { acks: u64, confirm: u64 },
    /// The replicas that must acknowledge are still being synchronised.
    Syncing,
    /// The primary has more replicas than the `confirm` setting assumes, and too few acknowledged
    /// to form a majority.
    NoMajority { acks: u64, replicas: u64 },
    /// Replicas kept connecting, or other clients kept writing the term record.
    Unsettled,
}

impl Unconfirmed {
    pub fn explain(&self) -> Explanation {
        match *self {
            // An isolated or newly promoted primary looks the same as the primary of a group with
            // too few servers, so the message covers both cases.
            Self::TooFewAcks { acks, confirm } => Explanation::sentences(
                format!(
                    "{acks} of the {confirm} required replicas acknowledged a write within {} ms, \
                     so a replica is slow or missing, or a failover is under way",
                    ACK_TIMEOUT.as_millis()
                ),
                format_args!(
                    "confirm={confirm} needs {} running servers: if one is down, restore it",
                    confirm + 1
                ),
            ),
            Self::Syncing => Explanation::sentences(
                "it waits for a replica's full synchronisation, as after a failover or a \
                 replica's restart",
                "That takes repl-diskless-sync-delay plus the time to copy the data",
            ),
            Self::NoMajority { acks, replicas } => format!(
                "{acks} of its {replicas} replicas acknowledged a write, which is no majority of \
                 the group: the others are slow or missing"
            )
            .into(),
            Self::Unsettled => {
                "replicas keep reconnecting, or other clients keep reporting a failover".into()
            }
        }
    }
}

/// What the next round trip is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Step {
    #[default]
    Read,
    /// Finds out since when the replicas have followed no other primary. This needs a round trip of
    /// its own, because the replicas' connections must be counted before the write: a replica can
    /// connect while `WAIT` blocks.
    Verify {
        counters: Counters,
        acks: u64,
        /// The longest uptime that at least `confirm` replicas have reached, if known.
        uptime: Option<Duration>,
    },
    Record(Term),
}

/// Confirms the primary at the other end of one connection. A new connection needs a new value.
///
/// Send [`Confirmer::request`] and pass the replies to [`Confirmer::handle_reading`], until the
/// outcome is [`Outcome::Confirmed`] or [`Outcome::Failed`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Confirmer {
    confirm: u64,
    drift: Drift,
    grant_wait: Duration,
    extension_wait: Duration,
    /// How many replicas must acknowledge a write, according to the group's size at the last
    /// reading.
    majority: u64,
    /// The server's replication ID, and the server's time when this connection first saw it as the
    /// primary with that ID.
    first_seen: Option<(Id, u64)>,
    step: Step,
    steps: u8,
    retries: u8,
}

impl Confirmer {
    /// `confirm` is the least number of replicas that must acknowledge. It comes from the node's
    /// configured address and never from the server, because an isolated primary reports no
    /// replicas.
    ///
    /// A `delay` of `None` is meant for tests. It also disables the wait at the start of a new
    /// term.
    pub fn new(confirm: u8, quorum: Quorum, delay: Option<RestartDelay>) -> Self {
        let handover = delay.map_or(Duration::ZERO, |delay| predecessor_wait(delay.drift()));
        let grant_wait =
            handover.saturating_add(delay.map_or(Duration::ZERO, RestartDelay::min_age));
        // G5: with several nodes, a lock can stay valid on the other nodes while this group's old
        // primary expires the key and grants it to another client. The new primary's stale copy of
        // the key must not confirm an extension until that grant has expired.
        let extension_wait = if quorum.all().len() == 1 { handover } else { grant_wait };
        Self {
            confirm: confirm.into(),
            drift: delay.map(RestartDelay::drift).unwrap_or_default(),
            grant_wait,
            extension_wait,
            majority: confirm.into(),
            first_seen: None,
            step: Step::Read,
            steps: 0,
            retries: 0,
        }
    }

    /// What to send next.
    pub fn request(&self) -> Request {
        let read = Request { record: None, lists_links: false, acks: self.majority };
        match self.step {
            Step::Read => read,
            Step::Verify { acks, .. } => {
                Request { lists_links: true, acks: acks.max(self.majority), ..read }
            }
            Step::Record(term) => Request { record: Some(term), ..read },
        }
    }

    /// The state that [`Confirmer::request`] does not show, for the model checker: the step, the
    /// number of retries, and when the primary was first seen.
    pub fn progress(&self) -> (Step, u8, Option<(Id, u64)>) {
        (self.step, self.retries, self.first_seen)
    }

    /// Abandons the confirmation in progress, if there is one.
    pub fn reset(&mut self) {
        self.step = Step::Read;
        self.steps = 0;
        self.retries = 0;
    }

    /// Processes the replies to [`Confirmer::request`].
    pub fn handle_reading(&mut self, reading: &Reading) -> Outcome {
        self.steps += 1;
        let outcome = match self.advance(reading) {
            outcome @ (Outcome::Again | Outcome::AskReplicas) if self.steps < MAX_STEPS => {
                return outcome;
            }
            Outcome::Again | Outcome::AskReplicas => Outcome::Failed(Unconfirmed::Unsettled),
            verdict => verdict,
        };
        self.reset();
        outcome
    }

    /// Takes the uptimes that [`Outcome::AskReplicas`] asked for. Each is a lower bound, and comes
    /// from a different replica that has the primary's replication ID.
    pub fn handle_uptimes(&mut self, mut uptimes: Vec<Duration>) {
        if let Step::Verify { uptime, .. } = &mut self.step {
            uptimes.sort();
            *uptime = uptimes.iter().rev().nth(self.confirm.saturating_sub(1) as usize).copied();
        }
    }

    fn advance(&mut self, reading: &Reading) -> Outcome {
        let Reading { acks, replicas, counters, time, .. } = *reading;
        let confirm = self.confirm;
        let first_seen =
            self.first_seen.filter(|(history, seen)| *history == counters.history && *seen <= time);
        let first_seen = first_seen.map_or(time, |(_, seen)| seen);
        self.first_seen = Some((counters.history, first_seen));

        // A group with more replicas than `confirm` assumes breaks assumption T1. Require more
        // acknowledgements instead of refusing to vote. Refusing would not help in a partition,
        // where each side lists few replicas. It would also end every lock whenever a replacement
        // server joins before the old one leaves.
        self.majority = confirm.max(replicas.div_ceil(2));
        if acks < confirm && acks.saturating_add(counters.syncing) >= confirm {
            return Outcome::Failed(Unconfirmed::Syncing);
        }
        if acks < confirm {
            return Outcome::Failed(Unconfirmed::TooFewAcks { acks, confirm });
        }
        if acks < self.majority {
            let failure = Outcome::Failed(Unconfirmed::NoMajority { acks, replicas });
            return if self.may_retry() { Outcome::Again } else { failure };
        }

        let term = reading.term();
        // Update the term record as soon as a full synchronisation begins. The synchronising
        // replica can then continue the term, even if the other replica leaves just as the
        // synchronisation ends, as in a rolling restart.
        let is_current = reading.new_links() == Some(0) && reading.has_only_partial_syncs();
        if let Some(term) = term.filter(|_| is_current) {
            return Outcome::Confirmed(self.confirmation(term, reading));
        }

        match self.step {
            Step::Verify { counters: before, acks: wanted, uptime } if before == counters => {
                let primary_since = term.map_or(first_seen, |term| term.since.min(first_seen));
                let since = reading.loyal_since(confirm, primary_since, uptime, self.drift);
                // The term's start would move to a later time, which delays new grants. Retry
                // first: that is safe, and a late acknowledgement may still prove that the recorded
                // start is valid.
                if term.is_some_and(|term| since > term.since) && acks < wanted && self.may_retry()
                {
                    return Outcome::Again;
                }

                let newest_link =
                    reading.links.iter().flatten().map(|link| link.id).max().unwrap_or(0);
                let verified = Some(Verified { full_syncs: counters.full_syncs, newest_link });
                self.step = Step::Record(Term {
                    history: counters.history,
                    links: counters.links(),
                    since,
                    verified,
                });
                Outcome::Again
            }
            _ => {
                // Ask for enough acknowledgements that `confirm` of them must come from replicas
                // that have not reconnected. If there are too few replicas for that, ask for all of
                // them.
                let enough = match reading.new_links() {
                    Some(new_links) => confirm.saturating_add(new_links),
                    None if term.is_some() => replicas,
                    None => confirm,
                };
                self.step = Step::Verify { counters, acks: enough.min(replicas), uptime: None };
                if reading.has_only_partial_syncs() { Outcome::AskReplicas } else { Outcome::Again }
            }
        }
    }

    fn may_retry(&mut self) -> bool {
        let may_retry = self.retries < MAX_RETRIES;
        self.retries += u8::from(may_retry);
        may_retry
    }

    fn confirmation(&self, term: Term, reading: &Reading) -> Confirmation {
        let age = Duration::from_micros(reading.time - term.since);
        // `age` was measured on the server's clock. `wait` already includes a drift allowance, so
        // only the part of `age` beyond `wait` needs one.
        let end_of = |wait: Duration| {
            reading
                .received
                .after(wait)
                .before(age - self.drift.share(age.saturating_sub(wait)).min(age))
        };
        Confirmation {
            until: reading.sent.after(CONFIRMATION_VALIDITY),
            grants_from: end_of(self.grant_wait),
            extends_from: end_of(self.extension_wait),
        }
    }
}

/// How many of `WAIT`'s `acks` count. A migration tool acknowledges writes as a replica does, but
/// does not leave when another server is promoted, so it would confirm a cut-off primary.
///
/// `WAIT` does not say who acknowledged. Subtracting the tools would fail a healthy group whose
/// tool is slow, so the count is only limited to the servers that are known to follow.
pub fn acks_of_servers(acks: u64, servers_in_sync: u64, tools: u64) -> u64 {
    if tools == 0 { acks } else { acks.min(servers_in_sync) }
}
