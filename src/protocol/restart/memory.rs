//! The age of a node's memory, from readings of the node, without a clock.

use std::time::Duration;

use super::probe_counter::{ProbeCounter, State};
use super::{
    Eligibility, Evidence, Id, Jump, Marker, MarkerSeen, Paused, Reading, RestartDelay, Role, Run,
    UPTIME_ROUNDING,
};
use crate::protocol::time::Instant;
use crate::protocol::validity::Drift;

/// A node's clock that gained or lost more than this between two readings, beyond drift, was set.
const CLOCK_JUMP: Duration = Duration::from_secs(1);

/// After this time, other nodes have shown whether a jump was the client's own.
pub const CLOCK_SETTLES: Duration = Duration::from_secs(1);

/// If a node began to run later than this after the last look, its older state may be newer than that look.
const LONGEST_ABSENCE: Duration = Duration::from_secs(60);

/// The number of earlier runs that are remembered. If several servers are behind one address, one returns within as many
/// changes.
const REMEMBERED_RUNS: usize = 8;

/// After this time without a change, servers that alternated count as one again.
const ALTERNATE_FOR: Duration = Duration::from_secs(60);

/// What is known of the memory behind one address.
///
/// The memory age is the least of three. One is the uptime less 1 s, another the node's time less its marker's. The third is
/// the client's own time since it noticed a loss. Losses are a restart, another role or marker, a history that continues
/// another one, an older state, and a set clock.
///
/// A restart is no loss under four conditions. Both runs write every change to disk before they answer. The marker is the same.
/// The node has what was written at the last look. And the restart came after that look, a minute at most.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    delay: Option<RestartDelay>,
    from: Instant,
    /// The same for a clock that was set ahead, until it turns out to be the client's.
    clock_from: Instant,
    unmarked: bool,
    run: Option<Run>,
    /// The moments around the reading of its uptime.
    run_read: (Instant, Instant),
    /// Runs before that one, and how many there were.
    ran: [Option<Id>; REMEMBERED_RUNS],
    changes: usize,
    /// Until then the runs alternate.
    several_until: Instant,
    several: bool,
    replication: Option<Id>,
    role: Option<Role>,
    marker: Option<Marker>,
    probe_counter: ProbeCounter,
    /// When the last look began.
    probed: Option<Instant>,
    /// The node's time and the own moments around it.
    time: Option<(u64, Instant, Instant)>,
    /// What the node's clock gained on the client's at the last look, if that was a jump.
    jump: Option<Jump>,
    /// The last jump that the node is blamed for.
    blamed: Option<Jump>,
    /// `clock_from` and `set_ahead` from before that jump. They hold again if the jump was the client's.
    before_jump: (Instant, Option<(Id, Instant)>),
    /// When the client's clock last stood still, as far as this node's task has heard.
    stood: Option<Paused>,
    /// The marker that is older than a loss which a new client cannot notice.
    outdated: Option<Id>,
    /// The same for a clock that was set ahead, and when that was noticed, until it is clear whose clock it was.
    set_ahead: Option<(Id, Instant)>,
}

impl Memory {
    /// Nothing is known yet. Without a delay every memory is old enough.
    pub fn new(delay: Option<RestartDelay>) -> Self {
        Self { delay, ..Self::default() }
    }

    /// Takes in what the node told. Returns why its grants count later than before, if they do.
    pub fn handle_reading(&mut self, reading: &Reading) -> Option<Evidence> {
        let mut doubts = Doubts { least: None, cause: Evidence::Restarted, hidden: false };
        let before = (self.marker, self.time.map(|(time, ..)| time));
        let same_marker = self.judge_marker(reading, &mut doubts);
        self.judge_run(reading, same_marker, &mut doubts);
        let ahead = self.judge_clock(reading, &mut doubts);
        self.several = reading.received < self.several_until;
        if ahead {
            self.before_jump = (self.clock_from, self.set_ahead);
        }
        self.judge_date(before, ahead, &doubts, reading);
        self.probed = Some(reading.sent);
        let delay = self.delay?;
        if ahead {
            self.clock_from = reading.received.after(delay.least);
        }
        self.bar(&doubts, reading.received).or(ahead.then_some(Evidence::ClockSet))
    }

    /// The count of the present run, raised after a look. The node has what was written with it for as long as that count
    /// stays or rises. Returns why its grants count later than before, if they do.
    pub fn handle_count(&mut self, count: u64, now: Instant) -> Option<Evidence> {
        let mut doubts = Doubts { least: None, cause: Evidence::WentBack, hidden: true };
        if self.probe_counter.handle_raised(self.run.and_then(|run| run.id), count) {
            doubts.add(Duration::ZERO, Evidence::WentBack);
            self.outdated = self.marker.map(|marker| marker.id);
        }
        self.bar(&doubts, now)
    }

    /// The node refused to raise the count. So the remembered one does not show what was written since.
    pub fn handle_refused_count(&mut self) {
        self.probe_counter = ProbeCounter::default();
    }

    fn bar(&mut self, doubts: &Doubts, now: Instant) -> Option<Evidence> {
        let (delay, age) = (self.delay?, doubts.least?);
        // An age beyond the delay was reached before this probe, so a round that waited for the connection counts too.
        let excess = age.saturating_sub(delay.least);
        let from = now
            .after(delay.least.saturating_sub(age))
            .before(excess.saturating_sub(delay.drift.share(excess)));
        let later = from > self.from && from > now;
        self.from = self.from.max(from);
        later.then_some(doubts.cause)
    }

    /// Whether the marker dates a memory that was lost since. A new client would count the node's vote too early.
    pub fn is_marker_outdated(&self) -> bool {
        self.marker.is_some_and(|marker| self.outdated == Some(marker.id))
    }

    /// Whether the next look should come soon, to tell whose clock was set.
    pub fn awaits_clock(&self) -> bool {
        self.set_ahead.is_some()
    }

    /// How far the node's clock jumped ahead of the client's at the last look, if it did.
    pub fn jump(&self) -> Option<Jump> {
        self.jump
    }

    /// Whether the node is blamed for a jump.
    pub fn is_blamed(&self) -> bool {
        self.blamed.is_some()
    }

    /// The client's clock stood still, and was put forward. What was told before is told on the new clock from then on.
    /// Returns whether the node was blamed for this, and is no longer.
    pub fn handle_pause(&mut self, stood: Paused) -> bool {
        if self.stood.replace(stood) != Some(stood) {
            // The clock may be ahead by this much now, and a delay would end too early.
            self.from = self.from.after(stood.within());
            self.clock_from = self.clock_from.after(stood.within());
            self.before_jump.0 = self.before_jump.0.after(stood.within());
            if !self.blamed.is_some_and(|jump| stood.is_that(jump)) {
                self.time = self.time.and_then(|(time, sent, received)| {
                    let (sent, received) = (stood.on_corrected(sent)?, stood.on_corrected(received)?);
                    Some((time, sent, received))
                });
            }
        }
        let Some(jump) = self.blamed.take_if(|jump| stood.is_that(*jump)) else { return false };
        let (by, cleared) = (stood.by(), stood.clears(jump));
        if cleared {
            // The node may be to blame for an earlier jump.
            (self.clock_from, self.set_ahead) = self.before_jump;
        } else {
            self.clock_from = self.clock_from.after(by);
            self.set_ahead = self.set_ahead.filter(|_| stood.is_certain());
        }
        // A delay that began with these looks began on the new clock.
        if self.from > jump.before {
            self.from = self.from.after(by);
        }
        self.time = self.time.map(|(time, sent, received)| (time, sent.after(by), received.after(by)));
        self.probed = self.probed.map(|probed| probed.after(by));
        cleared
    }

    /// Returns whether the marker is the known one, or was there before this client came.
    fn judge_marker(&mut self, reading: &Reading, doubts: &mut Doubts) -> bool {
        match (self.marker, reading.marker) {
            (_, MarkerSeen::Unread) => {
                self.unmarked = false;
                false
            }
            (known, MarkerSeen::Absent) => {
                if known.is_some() {
                    doubts.add(Duration::ZERO, Evidence::MarkerLost);
                }
                // The next marker is judged by its date, and by the moment at which this one was found missing.
                self.marker = None;
                self.unmarked = true;
                false
            }
            (Some(known), MarkerSeen::Found(marker)) if known.id == marker.id => {
                self.unmarked = false;
                true
            }
            (Some(_), MarkerSeen::Found(marker)) => {
                doubts.add(Duration::ZERO, Evidence::MarkerChanged);
                doubts.hidden = true;
                self.marker = Some(marker);
                false
            }
            (None, MarkerSeen::Found(marker)) => {
                // If the node's clock was put back, the marker is from its future, and has no useful date. Then the client's
                // own time counts.
                let age = reading.time.unwrap_or(0).saturating_sub(marker.since);
                doubts.add(Duration::from_micros(age), Evidence::MarkedLately);
                self.marker = Some(marker);
                !std::mem::replace(&mut self.unmarked, false)
            }
        }
    }

    fn judge_run(&mut self, reading: &Reading, same_marker: bool, doubts: &mut Doubts) {
        let changed =
            |known: Option<Id>, told: Option<Id>| known.is_some() && told.is_some() && known != told;
        let before = self.run;
        let run = reading.run.or(before);
        let restarted = before.is_some_and(|before| changed(before.id, run.and_then(|run| run.id)))
            || self.has_other_start(reading);
        let state = self.probe_counter.handle_kept(run.and_then(|run| run.id), reading.kept);
        let mut remembered = false;
        if let Some(run) = reading.run {
            self.run = Some(run);
            self.run_read = (reading.sent, reading.received);
            let was_durable = before.is_some_and(|before| before.durable);
            let replaced = restarted && self.is_replaced(run, reading);
            let keeps = !restarted || (state == State::AsSeen && !replaced && self.is_soon(run, reading));
            let remembers = run.id.is_some() && run.durable && was_durable && same_marker && keeps;
            remembered = restarted && remembers;
            if restarted && !remembers {
                let older = run.durable && was_durable && state == State::Older;
                doubts.hidden |= replaced;
                doubts.add(
                    Duration::ZERO,
                    match () {
                        () if replaced => Evidence::Replaced,
                        () if older => Evidence::WentBack,
                        () => Evidence::Restarted,
                    },
                );
                self.note_run(before.and_then(|before| before.id), run.id, reading.received);
            }
            if remembers {
            } else if let Some(uptime) = run.uptime {
                doubts.add(uptime.saturating_sub(UPTIME_ROUNDING), Evidence::Young);
            } else {
                doubts.add(Duration::ZERO, Evidence::Undated);
            }
        }
        if state == State::Older {
            doubts.add(Duration::ZERO, Evidence::WentBack);
            doubts.hidden |= !restarted;
        }
        // A restart alone begins another replication history. So does a primary when its first replica connects: that history
        // follows on none, and nothing is lost.
        let other_history =
            changed(self.replication, reading.replication) && reading.former.is_some() && !remembered;
        let other_role = self.role.is_some() && reading.role.is_some() && self.role != reading.role;
        let copy = is_copy(reading);
        if copy {
            self.outdated = self.marker.map(|marker| marker.id);
        }
        if other_history || other_role || copy {
            doubts.add(Duration::ZERO, Evidence::RoleChanged);
            doubts.hidden = true;
        }
        self.replication = reading.replication.or(self.replication);
        self.role = reading.role.or(self.role);
    }

    /// Without a run id, the start of a run identifies it: the uptime must have grown by the time between two readings.
    fn has_other_start(&self, reading: &Reading) -> bool {
        let (Some(before), Some(run)) = (self.run, reading.run) else { return false };
        let (Some(earlier), Some(uptime), None) = (before.uptime, run.uptime, before.id.and(run.id)) else {
            return false;
        };
        let (shortest, longest) =
            (reading.sent.since(self.run_read.1), reading.received.since(self.run_read.0));
        let tolerance =
            2 * UPTIME_ROUNDING + self.delay.map_or_else(Drift::default, |delay| delay.drift).share(longest);
        uptime.saturating_add(tolerance) < earlier.saturating_add(shortest)
            || uptime.saturating_sub(tolerance) > earlier.saturating_add(longest)
    }

    /// Whether this run cannot be a restart of the known server. Either it ran before the last look at the other run, or it
    /// continues another history, as a promoted replica does. That history may have begun after the last look, when the first
    /// replica connected. Marker and counts of a replica are copies, and prove nothing.
    fn is_replaced(&self, run: Run, reading: &Reading) -> bool {
        let ran_before = run.uptime.is_some()
            && self.probed.is_some_and(|probed| run.latest_start(reading.received) < probed);
        ran_before || reading.former.is_some()
    }

    /// Whether the run began soon after the last look. A look's count does not show what was written later, so a copy that
    /// was made after it and put back would seem complete.
    fn is_soon(&self, run: Run, reading: &Reading) -> bool {
        let start = run.latest_start(reading.received);
        self.probed.is_some_and(|probed| start.since(probed) <= LONGEST_ABSENCE)
    }

    /// A run never returns. If one does, several servers answer in turn.
    fn note_run(&mut self, before: Option<Id>, run: Option<Id>, now: Instant) {
        if run.is_some() && self.ran.contains(&run) {
            let least = self.delay.map(RestartDelay::least).unwrap_or_default();
            self.several_until = now.after(ALTERNATE_FOR.max(least));
        }
        self.ran[self.changes % REMEMBERED_RUNS] = before;
        self.changes += 1;
    }

    /// Returns whether the node's clock was set ahead, or the client's stood still.
    fn judge_clock(&mut self, reading: &Reading, doubts: &mut Doubts) -> bool {
        self.jump = None;
        let Some(time) = reading.time else { return false };
        let before = self.time.replace((time, reading.sent, reading.received));
        let Some((earlier, sent, received)) = before else { return false };
        let (shortest, longest) = (reading.sent.since(received), reading.received.since(sent));
        let drift = self.delay.map_or_else(Drift::default, |delay| delay.drift);
        let tolerance = CLOCK_JUMP.saturating_add(drift.share(longest));
        let micros = |duration: Duration| i128::try_from(duration.as_micros()).unwrap_or(i128::MAX);
        let went = i128::from(time) - i128::from(earlier);
        if went < micros(shortest) - micros(tolerance) {
            doubts.add(Duration::ZERO, Evidence::ClockSet);
        }
        let ahead = went > micros(longest.saturating_add(tolerance));
        if ahead {
            let by = Duration::from_micros(u64::try_from(went - micros(shortest)).unwrap_or(u64::MAX));
            let within = longest.saturating_sub(shortest);
            self.jump = Some(Jump { by, within, after: sent, before: reading.received });
            self.blamed = self.jump;
        }
        ahead
    }

    /// A restart shows in the uptime, and a lost marker by itself. Other losses only show to clients that knew the node before,
    /// so they outdate its marker. `before` is what the last look showed: the marker, and the node's time.
    fn judge_date(
        &mut self,
        before: (Option<Marker>, Option<u64>),
        ahead: bool,
        doubts: &Doubts,
        reading: &Reading,
    ) {
        // If several servers answer in turn, the fault is on the way to them, and other clients keep their votes.
        let Some(marker) = self.marker.filter(|_| !self.several) else { return };
        let (known, time) = before;
        // A client that noticed the same loss has set this marker since the last look.
        let renewed = known.is_none_or(|known| known.id != marker.id) && time <= Some(marker.since);
        if doubts.hidden && !renewed {
            self.outdated = Some(marker.id);
        }
        if let Some((marker, _)) =
            self.set_ahead.take_if(|(_, noticed)| reading.sent.since(*noticed) >= CLOCK_SETTLES)
        {
            self.outdated = Some(marker);
        }
        if ahead && !renewed {
            self.set_ahead.get_or_insert((marker.id, reading.received));
        }
    }

    /// What the node's grants are worth.
    pub fn eligibility(&self) -> Eligibility {
        if self.role == Some(Role::Replica) {
            return Eligibility::Replica;
        }
        if self.several {
            return Eligibility::Several;
        }
        let unmarked = self.unmarked && self.delay.is_some();
        Eligibility::CountsFrom(if unmarked { Instant::FAR_FUTURE } else { self.from.max(self.clock_from) })
    }
}

/// Whether a primary has a marker from clients that it never served. If it also continues another history, it may be a promoted
/// replica. A restarted primary looks the same if it had replicas, and then waits in vain.
fn is_copy(reading: &Reading) -> bool {
    reading.role != Some(Role::Replica)
        && reading.former.is_some()
        && reading.has_served == Some(false)
        && matches!(reading.marker, MarkerSeen::Found(_))
}

/// The least age by the evidence of one reading, and which evidence that is.
struct Doubts {
    least: Option<Duration>,
    cause: Evidence,
    /// A client that did not know the node before could not notice the loss.
    hidden: bool,
}

impl Doubts {
    fn add(&mut self, age: Duration, cause: Evidence) {
        if self.least.is_none_or(|least| age < least) {
            (self.least, self.cause) = (Some(age), cause);
        }
    }
}
