//! A request's dealings with its client's [`Admission`].
//!
//! A request needs a pass to start, and again after each backoff. One that holds some of its keys
//! needs none, so that it never makes others wait for a key while it waits for a pass itself.

use super::{Host, Part, Phase, Request, Spec};
use crate::protocol::load::admission::{Admission, Demand, Pass, Ticket, Use};
use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::lease::{Event, Failure};
use crate::protocol::lock::message::{NotSent, Reply, Uncounted};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum};
use crate::protocol::waiting::strategy::{End, Failed};

/// With its records, which need no pass, a job costs the nodes about as much as this many attempts.
const JOB_COST: u32 = 6;

/// Whether a request has a pass or waits for one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AdmissionState {
    None,
    /// The request is in the backlog, at most until this time.
    Waiting {
        ticket: Ticket,
        until: Instant,
    },
    Held {
        pass: Pass,
        used: Use,
    },
}

impl AdmissionState {
    /// Asks for a pass for a request whose wait ends at `wait_end`. See [`Demand::follows_outage`].
    pub fn enter(
        spec: &Spec,
        wait_end: Instant,
        follows_outage: bool,
        admission: &mut Admission,
        now: Instant,
    ) -> Self {
        let key = spec.target.role(0).queue().quick_hash();
        let attempts = if spec.is_job { JOB_COST } else { spec.target.leases() as u32 };
        // A single attempt has no wait of its own, and may take as long as it would wait for the
        // nodes.
        let is_single = spec.wait.deadline(now) <= now;
        let until = if is_single { now.after(spec.params.timeouts.longest()) } else { wait_end };
        match admission.enter(Demand { key, attempts, follows_outage }, now) {
            Ok(pass) => Self::held(pass, follows_outage),
            Err(ticket) => Self::Waiting { ticket, until },
        }
    }

    fn held(pass: Pass, follows_outage: bool) -> Self {
        Self::Held { pass, used: if follows_outage { Use::Recovered } else { Use::Other } }
    }
}

impl Request {
    /// The request's ticket, while it waits for a pass.
    pub fn ticket(&self) -> Option<Ticket> {
        if let AdmissionState::Waiting { ticket, .. } = self.admission {
            Some(ticket)
        } else {
            None
        }
    }

    /// Call this when the client's admission names the request's [ticket](Request::ticket).
    pub fn handle_admitted(&mut self, host: &mut impl Host) {
        let Some(ticket) = self.ticket() else { return };
        self.allow_for_delay(host);
        if let Some(pass) = host.admission(|admission| admission.take(ticket)) {
            self.admission = AdmissionState::held(pass, self.follows_outage());
            self.handle_due_parts(host);
        }
    }

    /// Takes a pass for a retry, or enters the backlog. Returns whether the request has a pass.
    pub(super) fn request_admission(&mut self, host: &mut impl Host) -> bool {
        let now = host.now();
        let follows_outage = self.follows_outage();
        self.admission = host.admission(|admission| {
            AdmissionState::enter(&self.spec, self.wait_end(), follows_outage, admission, now)
        });
        self.ticket().is_none()
    }

    fn follows_outage(&self) -> bool {
        self.head().is_some_and(|head| head.follows_outage())
    }

    /// Ends a wait in the backlog whose time is up. During an outage or a restart delay, the
    /// request makes its last attempt without a pass, so that its error names the real cause,
    /// unless the nodes are congested. Returns whether it goes on.
    pub(super) fn leave_backlog(&mut self, ticket: Ticket, host: &mut impl Host) -> bool {
        if let Some(pass) = host.admission(|admission| admission.take(ticket)) {
            self.admission = AdmissionState::held(pass, self.follows_outage());
            return true;
        }
        self.give_up_admission(host);
        let quorum = self.spec.params.quorum;
        let now = host.now();
        let usable = quorum.all().filter(|node| host.is_usable(*node));
        let voters = usable.filter(|node| host.verdict(*node).is_some_and(|it| it.votes(now)));
        let is_outage = self.follows_outage() || !quorum.is_reached_by(voters.collect());

        // Congested nodes look like an outage, which such attempts would keep going.
        if is_outage && !host.admission(|admission| admission.has_seen_congestion(now)) {
            return true;
        }
        let round = unsent_round(quorum, now, host);
        let last = Box::new(Failed { failure: Failure::Unavailable, round, at: now });
        self.fail(0, End::at_once(last), host);
        false
    }

    /// Notes how the attempt of lease `index` ended.
    pub(super) fn note_use(&mut self, index: usize, event: Event, host: &impl Host) {
        let (AdmissionState::Held { used, .. }, Some(lease)) =
            (&mut self.admission, host.lease(index))
        else {
            return;
        };
        *used = match event {
            Event::Held(_) | Event::Failed(Failure::Contended) => Use::Served,
            Event::Failed(Failure::Exhausted { .. }) => Use::Wasted,
            Event::Failed(_) if !lease.round().timed_out().is_empty() => Use::Wasted,
            _ => Use::Other,
        };
    }

    /// Returns the pass unless an attempt is in flight.
    pub(super) fn return_unneeded_pass(&mut self, host: &mut impl Host) {
        let AdmissionState::Held { pass, mut used } = self.admission else { return };
        if self.phase == Phase::Acquiring && self.parts.iter().any(Part::is_using_pass) {
            return;
        }
        if used == Use::Recovered && self.waiter().is_none() {
            used = Use::Other;
        }
        let now = host.now();
        self.admission = AdmissionState::None;
        let delay = host.quorum_delay();
        host.admission(|admission| admission.finish(pass, used, delay, now));
    }

    /// Leaves the backlog, or returns the pass of an attempt that is abandoned.
    pub(super) fn give_up_admission(&mut self, host: &mut impl Host) {
        match std::mem::replace(&mut self.admission, AdmissionState::None) {
            AdmissionState::None => {}
            AdmissionState::Waiting { ticket, .. } => {
                let now = host.now();
                host.admission(|admission| admission.leave(ticket, now));
            }
            AdmissionState::Held { pass, .. } => {
                let now = host.now();
                let delay = host.quorum_delay();
                host.admission(|admission| admission.finish(pass, Use::Wasted, delay, now));
            }
        }
    }
}

/// The round to report for a request whose time ran out in the backlog.
///
/// A `WAIT` for a missing replica blocks its connection, and so causes a backlog at any load. If no
/// quorum is left without such groups, they are the cause to report.
fn unsent_round(quorum: Quorum, now: Instant, host: &impl Host) -> Round {
    let is_unconfirmed = |node: NodeId| {
        host.verdict(node).is_some_and(|it| it.for_grants() == Eligibility::Unconfirmed)
    };
    let available: NodeSet =
        quorum.all().filter(|node| host.is_usable(*node) && !is_unconfirmed(*node)).collect();
    let lacks_confirmation = quorum.all().any(is_unconfirmed) && !quorum.is_reached_by(available);
    let mut round = Round::new(quorum, now);
    for node in quorum.all() {
        let reply = if !lacks_confirmation || available.contains(node) {
            Reply::NotSent(NotSent::Backlog)
        } else if is_unconfirmed(node) {
            Reply::Uncounted(Uncounted::Unconfirmed)
        } else {
            Reply::NotSent(NotSent::Suspect)
        };
        round.record(node, reply, now);
    }
    round
}

impl Part {
    fn is_using_pass(&self) -> bool {
        matches!(self, Self::Trying(key) | Self::Waiting(key) if key.is_using_pass())
    }
}
