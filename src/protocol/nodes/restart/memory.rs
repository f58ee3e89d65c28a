//! Derives from successive probes how long a node has certainly lost no data: its *memory age*.

use std::time::Duration;

use super::coverage::{Snapshot, is_loss_covered};
use super::probe_counter::{ProbeCounter, State};
use super::{
    Eligibility, Evidence, Id, Jump, Marker, MarkerSeen, Paused, Reading, RestartDelay, Role, Run,
    UPTIME_ROUNDING,
};
use crate::protocol::lock::{Drift, Instant};
use crate::protocol::nodes::ledger::{EvictionNews, Evictions};

/// A node's clock counts as stepped if it gains or loses more than this between two probes, in
/// addition to drift.
const CLOCK_STEP_THRESHOLD: Duration = Duration::from_secs(1);

/// A jump of one node's clock may really be a pause of the client's clock. The node's restart delay
/// starts at once, but its marker is replaced only if the other nodes have not shown the same jump
/// within this time.
pub const CLOCK_SETTLES: Duration = Duration::from_secs(1);

/// A server that fsyncs every write may vote right after a restart, but only if it restarted within
/// this time after the last probe. The probe counter proves only that the writes up to that probe
/// survived.
const MAX_RESTART_GAP: Duration = Duration::from_secs(60);

/// How many earlier run IDs are kept to recognise servers that alternate behind one address.
const RUN_HISTORY_LEN: usize = 8;

/// How long the run ID must stay the same before an address with alternating servers votes again.
const ALTERNATION_HOLDOFF: Duration = Duration::from_secs(60);

/// The evidence of data loss for one address, kept across connections.
///
/// The memory age is the smallest of three values: the uptime minus 1 s, the age of the marker, and
/// the time since this client detected a possible loss. A restart, a changed role, marker or
/// replication history, a rollback, a ledger's birth and a clock step each count as a possible
/// loss.
///
/// A restart does not count as a loss if both runs fsync every write, the old one could not evict,
/// the marker is unchanged, the probe counter is intact, and the new run began within a minute
/// after the last probe.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Memory {
    delay: Option<RestartDelay>,
    /// When the restart delay ends.
    votes_from: Instant,
    /// Separate from `votes_from`, because it is withdrawn if the jump turns out to be a pause of
    /// the client.
    step: StepEffects,
    lacks_marker: bool,
    run: Option<Run>,
    /// The probe that read `run`.
    run_probe: RoundTrip,
    /// A ring buffer of earlier run IDs, indexed by `run_changes`.
    earlier_runs: [Option<Id>; RUN_HISTORY_LEN],
    run_changes: usize,
    alternates_until: Instant,
    is_alternating: bool,
    expects_failovers: bool,
    replication: Option<Id>,
    role: Option<Role>,
    marker: Option<Marker>,
    probe_counter: ProbeCounter,
    evictions: Evictions,
    last_probe_sent: Option<Instant>,
    /// The node's clock at the last probe that read it.
    clock: Option<ClockSample>,
    /// While the node is a replica: its time at the last probe that found a primary.
    primary_time: Option<u64>,
    /// The forward jump that the last probe showed, if any.
    jump: Option<Jump>,
    /// The most recent forward jump of the node's clock. Cleared if a pause of the client's clock
    /// explains it.
    unexplained_jump: Option<Jump>,
    /// The value of `step` before `unexplained_jump`. It is restored if that jump turns out to be a
    /// pause of the client's clock.
    step_before_jump: StepEffects,
    /// The last pause of the client's clock that has been applied to the times in this struct.
    applied_pause: Option<Paused>,
    /// The ID of a marker that must be replaced, because the node may have lost data since it was
    /// written. New clients could not detect that loss in any other way.
    outdated_marker: Option<Id>,
    /// See [`Memory::take_seen_loss`].
    has_seen_loss: bool,
}

/// When a probe was sent and when its reply arrived. The node executed it in between.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct RoundTrip {
    sent: Instant,
    received: Instant,
}

impl RoundTrip {
    fn of(reading: &Reading) -> Self {
        Self { sent: reading.sent, received: reading.received }
    }
}

/// One reading of a node's clock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct ClockSample {
    /// The node's time in microseconds.
    time: u64,
    probe: RoundTrip,
}

impl ClockSample {
    /// The same sample on the client's corrected clock, unless it may have been taken on either
    /// side of the pause.
    fn corrected_for(self, pause: Paused) -> Option<Self> {
        let sent = pause.on_corrected(self.probe.sent)?;
        let received = pause.on_corrected(self.probe.received)?;
        Some(Self { probe: RoundTrip { sent, received }, ..self })
    }
}

/// The consequences of forward jumps of a node's clock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct StepEffects {
    /// When the restart delay that they caused ends.
    delay_until: Instant,
    suspect: Option<SuspectMarker>,
}

/// The marker that a node had when its clock jumped forward. Unless the jump turns out to be a
/// pause of the client within [`CLOCK_SETTLES`], it must be replaced.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct SuspectMarker {
    id: Id,
    jump_seen: Instant,
}

impl Memory {
    /// The state of a node that has not been probed. Without a `delay`, data loss never suspends
    /// the node's vote.
    pub fn new(delay: Option<RestartDelay>) -> Self {
        Self { delay, ..Self::default() }
    }

    /// Applies another delay to the losses from now on, as after a change of nodes.
    pub fn with_delay(self, delay: Option<RestartDelay>) -> Self {
        Self { delay, ..self }
    }

    /// Declares the node a replicated group. A run ID that reappears then means a failback to the
    /// old primary, not a load balancer in front of several servers.
    pub fn expect_failovers(&mut self) {
        self.expects_failovers = true;
    }

    /// Applies a probe. If the probe postpones the node's vote, returns the reason.
    pub fn handle_reading(&mut self, reading: &Reading) -> Option<Evidence> {
        let mut bound = AgeBound::none();
        let before = self.snapshot();
        let same_marker = self.check_marker(reading, &mut bound);
        self.check_run(reading, same_marker, &mut bound);
        let ahead = self.check_clock(reading, &mut bound);
        self.is_alternating = reading.received < self.alternates_until;
        if ahead {
            self.step_before_jump = self.step;
        }
        self.check_marker_date(before, ahead, &bound, reading);
        if self.role == Some(Role::Replica) && before.role != self.role {
            self.primary_time = before.time;
        }
        self.last_probe_sent = Some(reading.sent);
        self.has_seen_loss |= bound.shows_loss;
        if let Some(settings) = reading.eviction_settings {
            self.evictions.handle_settings(settings);
        }
        let count = reading.evicted_keys.map(|count| EvictionNews::Count(Some(count)));
        let news = count.into_iter().chain(reading.ledger.map(EvictionNews::Born));
        let evicted = news.filter_map(|news| self.handle_evictions(news, reading.received)).last();

        let delay = self.delay?;
        if ahead {
            self.step.delay_until = reading.received.after(delay.min_age);
        }
        let cause = self.postpone_vote(&bound, reading.received);
        evicted.or(cause).or(ahead.then_some(Evidence::ClockSet))
    }

    /// Applies news of the server's evictions. Call it before the replies to earlier commands are
    /// counted. Returns the reason if this postpones the node's vote.
    pub fn handle_evictions(&mut self, news: EvictionNews, now: Instant) -> Option<Evidence> {
        let delay = self.delay.map(RestartDelay::min_age).unwrap_or_default();
        let loss = self.evictions.handle(news, delay, now)?;
        let cause =
            if self.evictions.have_begun() { Evidence::Evicted } else { Evidence::NewLedger };
        let bound = AgeBound { age: Some(loss.age), cause, ..AgeBound::none() };
        // The delay of a ledger's birth may be long over.
        self.postpone_vote(&bound, loss.at).filter(|_| now < self.votes_from)
    }

    /// What is known of the node's evictions.
    pub fn evictions(&self) -> Evictions {
        self.evictions
    }

    /// Applies the result of incrementing the probe counter, a value on the node that every probe
    /// raises. If the result is not above the previous one, the node's data was rolled back.
    /// Returns the reason if this postpones the node's vote.
    pub fn handle_count(&mut self, count: u64, now: Instant) -> Option<Evidence> {
        let mut bound = AgeBound::none();
        if self.probe_counter.handle_incremented(self.run.and_then(|run| run.id), count) {
            bound.add(Duration::ZERO, Evidence::WentBack);
            self.outdated_marker = self.marker.map(|marker| marker.id);
        }
        self.has_seen_loss |= bound.shows_loss;
        self.postpone_vote(&bound, now)
    }

    /// Whether the client has seen a loss of data since the last call: a lost or changed marker, a
    /// fallen probe counter, or a failover. A restart alone only might have lost writes.
    pub fn take_seen_loss(&mut self) -> bool {
        std::mem::take(&mut self.has_seen_loss)
    }

    /// Handles a server's refusal to increment the probe counter. An unchanged counter no longer
    /// proves that recent writes survived, so the remembered value is discarded.
    pub fn handle_refused_count(&mut self) {
        self.probe_counter = ProbeCounter::default();
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot {
            marker: self.marker,
            role: self.role,
            run: self.run.and_then(|run| run.id),
            replication: self.replication,
            time: self.clock.map(|sample| sample.time),
            primary_time: self.primary_time,
        }
    }

    fn postpone_vote(&mut self, bound: &AgeBound, now: Instant) -> Option<Evidence> {
        let delay = self.delay?;
        let age = bound.age?;
        // `from` may lie in the past, if the restart delay has already ended. The node's grant then
        // also counts in a round that began before this probe, while the client was still
        // connecting.
        let excess = age.saturating_sub(delay.min_age);
        let from = now
            .after(delay.min_age.saturating_sub(age))
            .before(excess.saturating_sub(delay.drift.share(excess)));
        let later = from > self.votes_from && from > now;
        self.votes_from = self.votes_from.max(from);
        later.then_some(bound.cause)
    }

    /// Whether the marker predates a possible data loss that new clients cannot detect. They would
    /// trust that marker, and let the node vote too early.
    pub fn is_marker_outdated(&self) -> bool {
        self.marker.is_some_and(|marker| self.outdated_marker == Some(marker.id))
    }

    /// Whether a clock jump has been seen, but it is not known yet whether the node's or the
    /// client's clock caused it. The next probe should then be sent early.
    pub fn awaits_clock(&self) -> bool {
        self.step.suspect.is_some()
    }

    /// The forward jump of the node's clock, relative to the client's, that the last probe showed.
    pub fn jump(&self) -> Option<Jump> {
        self.jump
    }

    /// Whether a forward jump is currently attributed to this node's clock.
    pub fn has_unexplained_jump(&self) -> bool {
        self.unexplained_jump.is_some()
    }

    /// Converts the stored times after the client's clock was advanced to make up for a pause.
    /// Returns whether the pause fully explains a jump that was attributed to this node.
    pub fn handle_pause(&mut self, pause: Paused) -> bool {
        if self.applied_pause.replace(pause) != Some(pause) {
            // The clock may have been advanced by up to `pause.within()` too much, which must not
            // end a restart delay early. A delay that may have begun after the pause gains nothing
            // from it at all, even if this node showed no jump.
            let showed_pause = self.unexplained_jump.is_some_and(|jump| pause.matches(jump));
            let last_probe =
                self.last_probe_sent.max(self.clock.map(|sample| sample.probe.received));
            let may_be_later =
                !showed_pause && last_probe.is_some_and(|probed| !pause.began_after(probed));
            let corrected = |end: Instant| {
                end.after(if may_be_later && !pause.began_after(end) {
                    pause.by()
                } else {
                    pause.within()
                })
            };

            self.votes_from = corrected(self.votes_from);
            self.step.delay_until = corrected(self.step.delay_until);
            self.step_before_jump.delay_until = corrected(self.step_before_jump.delay_until);
            if !showed_pause {
                self.clock = self.clock.and_then(|sample| sample.corrected_for(pause));
            }
        }

        let Some(jump) = self.unexplained_jump.take_if(|jump| pause.matches(*jump)) else {
            return false;
        };
        let by = pause.by();
        let cleared = pause.clears(jump);
        if cleared {
            // Restore the state from before the jump instead of clearing it: the restart delay for
            // an earlier clock step may still be running.
            self.step = self.step_before_jump;
        } else {
            self.step.delay_until = self.step.delay_until.after(by);
            self.step.suspect = self.step.suspect.filter(|_| pause.is_certain());
        }

        // The probe that showed the jump was timed on the uncorrected clock, and so was any restart
        // delay that the probe started. Convert these times to the corrected clock.
        if self.votes_from > jump.before {
            self.votes_from = self.votes_from.after(by);
        }
        if let Some(ClockSample { probe, .. }) = &mut self.clock {
            *probe = RoundTrip { sent: probe.sent.after(by), received: probe.received.after(by) };
        }
        self.last_probe_sent = self.last_probe_sent.map(|probed| probed.after(by));
        cleared
    }

    /// Compares the probe's marker with the remembered one, and limits `bound` accordingly. Returns
    /// true if the marker is unchanged, or is seen for the first time and was never missing.
    fn check_marker(&mut self, reading: &Reading, bound: &mut AgeBound) -> bool {
        match (self.marker, reading.marker) {
            (_, MarkerSeen::Unread) => {
                self.lacks_marker = false;
                false
            }
            (known, MarkerSeen::Absent) => {
                if known.is_some() {
                    bound.add(Duration::ZERO, Evidence::MarkerLost);
                }
                // Forget the old marker. The next one is then treated as new, and its timestamp
                // gives a restart delay in addition to the one for this loss.
                self.marker = None;
                self.lacks_marker = true;
                false
            }
            (Some(known), MarkerSeen::Found(marker)) if known.id == marker.id => {
                self.lacks_marker = false;
                true
            }
            (Some(_), MarkerSeen::Found(marker)) => {
                bound.add(Duration::ZERO, Evidence::MarkerChanged);
                bound.is_hidden = true;
                self.marker = Some(marker);
                false
            }
            (None, MarkerSeen::Found(marker)) => {
                // After a backward clock step the marker's timestamp is in the future. The marker's
                // age is then zero.
                let age = reading.time.unwrap_or(0).saturating_sub(marker.since);
                bound.add(Duration::from_micros(age), Evidence::MarkedLately);
                self.marker = Some(marker);
                !std::mem::replace(&mut self.lacks_marker, false)
            }
        }
    }

    fn check_run(&mut self, reading: &Reading, same_marker: bool, bound: &mut AgeBound) {
        let changed = |known: Option<Id>, reported: Option<Id>| {
            known.is_some() && reported.is_some() && known != reported
        };
        let before = self.run;
        let run = reading.run.or(before);
        let restarted = before.is_some_and(|before| changed(before.id, run.and_then(|run| run.id)))
            || self.uptime_shows_restart(reading);
        let state = self.probe_counter.handle_read(run.and_then(|run| run.id), reading.probe_count);
        let hides_evictions = restarted && self.evictions.handle_restart(reading.eviction_settings);

        let mut is_durable_restart = false;
        if let Some(run) = reading.run {
            self.run = Some(run);
            self.run_probe = RoundTrip::of(reading);
            let was_durable = before.is_some_and(|before| before.durable);
            let replaced = restarted && self.is_replaced(run, reading);
            let is_continuous = !restarted
                || (state == State::Intact
                    && !replaced
                    && self.started_soon_after_probe(run, reading));
            let kept_data = run.id.is_some()
                && run.durable
                && was_durable
                && same_marker
                && is_continuous
                && !hides_evictions;
            is_durable_restart = restarted && kept_data;

            if restarted && !kept_data {
                let older = run.durable && was_durable && state == State::RolledBack;
                bound.is_hidden |= replaced;
                bound.add(
                    Duration::ZERO,
                    match () {
                        () if replaced => Evidence::Replaced,
                        () if older => Evidence::WentBack,
                        () => Evidence::Restarted,
                    },
                );
                self.record_run_change(
                    before.and_then(|before| before.id),
                    run.id,
                    reading.received,
                );
            }

            match run.uptime {
                _ if kept_data => {}
                Some(uptime) => bound.add(uptime.saturating_sub(UPTIME_ROUNDING), Evidence::Young),
                None => bound.add(Duration::ZERO, Evidence::Undated),
            }
        }

        if state == State::RolledBack {
            bound.add(Duration::ZERO, Evidence::WentBack);
            bound.is_hidden |= !restarted;
        }

        // The replication ID also changes on a restart and when the first replica connects. A
        // change indicates a promotion only if the server also reports a previous replication ID.
        let other_history = changed(self.replication, reading.replication)
            && reading.former.is_some()
            && !is_durable_restart;
        let other_role = self.role.is_some() && reading.role.is_some() && self.role != reading.role;
        let promoted = looks_promoted(reading);
        if promoted {
            self.outdated_marker = self.marker.map(|marker| marker.id);
        }
        if other_history || other_role || promoted {
            bound.add(Duration::ZERO, Evidence::RoleChanged);
            bound.is_hidden = true;
        }

        self.replication = reading.replication.or(self.replication);
        self.role = reading.role.or(self.role);
    }

    /// Detects a restart of a server without a run ID. Without a restart, the uptime grows by the
    /// time between the two probes.
    fn uptime_shows_restart(&self, reading: &Reading) -> bool {
        let (Some(before), Some(run)) = (self.run, reading.run) else { return false };
        let (Some(earlier), Some(uptime), None) =
            (before.uptime, run.uptime, before.id.and(run.id))
        else {
            return false;
        };
        let shortest = reading.sent.since(self.run_probe.received);
        let longest = reading.received.since(self.run_probe.sent);
        let tolerance = 2 * UPTIME_ROUNDING
            + self.delay.map_or_else(Drift::default, |delay| delay.drift).share(longest);
        uptime.saturating_add(tolerance) < earlier.saturating_add(shortest)
            || uptime.saturating_sub(tolerance) > earlier.saturating_add(longest)
    }

    /// Whether the new run is a different server rather than a restart. That is so if it was
    /// already running at the last probe, or if it reports a previous replication ID, as a promoted
    /// replica does.
    ///
    /// The reported previous replication ID is not compared with the ID from the last probe,
    /// because the old server's ID may have changed since. A matching marker or probe counter
    /// proves nothing, because a replica has copies of both.
    fn is_replaced(&self, run: Run, reading: &Reading) -> bool {
        let ran_before = run.uptime.is_some()
            && self
                .last_probe_sent
                .is_some_and(|probed| run.latest_start(reading.received) < probed);
        ran_before || reading.former.is_some()
    }

    /// Whether the run began within [`MAX_RESTART_GAP`] after the last probe.
    fn started_soon_after_probe(&self, run: Run, reading: &Reading) -> bool {
        let start = run.latest_start(reading.received);
        self.last_probe_sent.is_some_and(|probed| start.since(probed) <= MAX_RESTART_GAP)
    }

    /// Remembers the previous run ID. A restart never reuses a run ID, so if `run` was seen before,
    /// several servers share the address.
    fn record_run_change(&mut self, before: Option<Id>, run: Option<Id>, now: Instant) {
        if !self.expects_failovers && run.is_some() && self.earlier_runs.contains(&run) {
            let min_age = self.delay.map(RestartDelay::min_age).unwrap_or_default();
            self.alternates_until = now.after(ALTERNATION_HOLDOFF.max(min_age));
        }
        self.earlier_runs[self.run_changes % RUN_HISTORY_LEN] = before;
        self.run_changes += 1;
    }

    /// Returns whether the node's clock jumped forward. A pause of the client's clock looks the
    /// same.
    fn check_clock(&mut self, reading: &Reading, bound: &mut AgeBound) -> bool {
        self.jump = None;
        let Some(time) = reading.time else { return false };
        let before = self.clock.replace(ClockSample { time, probe: RoundTrip::of(reading) });
        let Some(ClockSample { time: earlier, probe: RoundTrip { sent, received } }) = before
        else {
            return false;
        };

        let shortest = reading.sent.since(received);
        let longest = reading.received.since(sent);
        let drift = self.delay.map_or_else(Drift::default, |delay| delay.drift);
        let tolerance = CLOCK_STEP_THRESHOLD.saturating_add(drift.share(longest));
        let micros = |duration: Duration| i128::try_from(duration.as_micros()).unwrap_or(i128::MAX);
        let node_elapsed = i128::from(time) - i128::from(earlier);

        if node_elapsed < micros(shortest) - micros(tolerance) {
            bound.add(Duration::ZERO, Evidence::ClockSet);
        }
        let ahead = node_elapsed > micros(longest.saturating_add(tolerance));
        if ahead {
            let by = Duration::from_micros(
                u64::try_from(node_elapsed - micros(shortest)).unwrap_or(u64::MAX),
            );
            let within = longest.saturating_sub(shortest);
            self.jump = Some(Jump { by, within, after: sent, before: reading.received });
            self.unexplained_jump = self.jump;
        }
        ahead
    }

    /// Flags the marker for replacement after a data loss that new clients cannot detect, such as a
    /// rollback, a role change or a forward clock step. A restart or a missing marker needs no such
    /// flag, since new clients see those themselves.
    ///
    /// `ahead` is true if the node's clock has jumped forward since the probe `before`.
    fn check_marker_date(
        &mut self,
        before: Snapshot,
        ahead: bool,
        bound: &AgeBound,
        reading: &Reading,
    ) {
        // If several servers alternate behind this address, only this client's route is at fault.
        // Replacing their markers would start a restart delay for the clients that reach them
        // directly.
        let Some(marker) = self.marker.filter(|_| !self.is_alternating) else { return };

        // A server that reports no replication ID must not inherit the remembered one.
        let after = Snapshot { replication: reading.replication, ..self.snapshot() };
        let is_covered = is_loss_covered(before, after);
        if bound.is_hidden && !is_covered {
            self.outdated_marker = Some(marker.id);
        }

        if let Some(suspect) = self
            .step
            .suspect
            .take_if(|suspect| reading.sent.since(suspect.jump_seen) >= CLOCK_SETTLES)
        {
            self.outdated_marker = Some(suspect.id);
        }
        if ahead && !is_covered {
            self.step
                .suspect
                .get_or_insert(SuspectMarker { id: marker.id, jump_seen: reading.received });
        }
    }

    /// Whether and from when the node's grants count.
    pub fn eligibility(&self) -> Eligibility {
        if self.role == Some(Role::Replica) {
            return Eligibility::Replica;
        }
        if self.is_alternating {
            return Eligibility::Several;
        }
        let lacks_marker = self.lacks_marker && self.delay.is_some();
        Eligibility::CountsFrom(if lacks_marker {
            Instant::FAR_FUTURE
        } else {
            self.votes_from.max(self.step.delay_until)
        })
    }
}

/// Whether the node looks like a promoted replica: it has a marker and a previous replication ID,
/// but not the canary script, which is not replicated. A restarted primary that had replicas looks
/// the same, and gets an unnecessary restart delay.
fn looks_promoted(reading: &Reading) -> bool {
    reading.role != Some(Role::Replica)
        && reading.former.is_some()
        && reading.has_served == Some(false)
        && matches!(reading.marker, MarkerSeen::Found(_))
}

/// How long the node has certainly kept its data, according to one probe. Each kind of evidence
/// limits that time; `age` is the smallest, and `cause` is the evidence that gave it.
struct AgeBound {
    age: Option<Duration>,
    cause: Evidence,
    /// Whether the data loss is invisible to a client that did not know the node before.
    is_hidden: bool,
    /// See [`Memory::take_seen_loss`].
    shows_loss: bool,
}

impl AgeBound {
    fn none() -> Self {
        Self { age: None, cause: Evidence::Restarted, is_hidden: false, shows_loss: false }
    }

    fn add(&mut self, age: Duration, cause: Evidence) {
        use Evidence::{MarkerChanged, MarkerLost, Replaced, RoleChanged, WentBack};
        self.shows_loss |=
            matches!(cause, MarkerLost | MarkerChanged | WentBack | Replaced | RoleChanged);
        if self.age.is_none_or(|lowest| age < lowest) {
            self.age = Some(age);
            self.cause = cause;
        }
    }
}
