//! Automatic renewal of one lease: when it is extended, and by how much. After data loss on a node,
//! this module also schedules a *check* of the lease, even if the lease is not renewed. A check is
//! an extension that restores missing keys or detects the lock's loss.
//!
//! The lease itself decides whether an extension succeeded and how long the holder may act.

use std::time::Duration;

use crate::protocol::lock::lease::{Event, Lease, MIN_RESERVATION, NotExtended};
use crate::protocol::lock::round::Tally;
use crate::protocol::lock::{Drift, Instant, Ttl};

/// An extension is due after a third of the TTL. The other two thirds are for retries.
pub const INTERVAL_DIVISOR: u32 = 3;

/// If the only node is a replicated group, the renewal interval is the TTL divided by this number.
/// Extensions fail during a failover, so a lease should have nearly all of its validity left when
/// one begins.
const GROUP_INTERVAL_DIVISOR: u32 = 40;

/// The lower limit of that interval, for short TTLs.
const MIN_GROUP_INTERVAL: Duration = Duration::from_millis(250);

/// That interval is at least this long for each lease that the client renews. This caps the extra
/// load at about a thousand extensions a second.
const GROUP_INTERVAL_PER_LEASE: Duration = Duration::from_millis(1);

/// An extension is brought forward at random, by up to the renewal interval divided by this number.
/// That spreads out leases that were acquired together.
pub const JITTER_DIVISOR: u32 = 3;

/// To join a batch, an extension may start early by up to the TTL divided by this number.
const BATCH_WINDOW_DIVISOR: u32 = 100;

/// A failed extension is retried after the TTL divided by this number, with ±50 % jitter. That
/// allows about twenty retries.
pub const RETRY_DIVISOR: u32 = 30;

/// While a lease [is displaced](Lease::displaced_at) on a node, it is extended this many times as
/// often, because the lock survives one failure fewer until it has healed that node.
const DISPLACED_SPEEDUP: u32 = 10;

/// The longest interval of those extensions. The node may hand the key over as a reservation, which
/// an extension must find before it expires.
const MAX_DISPLACED_INTERVAL: Duration =
    Duration::from_millis(MIN_RESERVATION.as_millis() as u64 * 2 / 5);

/// That interval for a lease that needs the node for its quorum, and
/// [cannot queue](Lease::can_queue_as_holder) there. It must hit a gap between its rivals'
/// attempts, which can take hundreds of tries.
const URGENT_INTERVAL: Duration = Duration::from_millis(5);

/// How long a new lease may stay unknown to the renewal task. It is shorter than
/// [`MIN_GROUP_INTERVAL`], even with jitter, because only that task can hasten a renewal.
const ADOPTION_DELAY: Duration = Duration::from_millis(100);

/// The resolution of timers.
const MIN_PAUSE: Duration = Duration::from_millis(1);

/// A failed manual extension takes at least this long if enough validity is left, so that a
/// caller's retry loop does not spin.
const MIN_FAILURE_DURATION: Duration = Duration::from_millis(50);

/// The renewal state of one lease. It is driven by the renewal task, by a request that holds some
/// keys while it waits for others, and by the simulation.
///
/// # Contract
///
/// Wait as [`Renewal::due`] says, and pass each event of the lease to [`Renewal::handle_event`].
/// [Forfeit](Lease::forfeit) a lease that
/// [outlives a reported loss](crate::protocol::lock::holder_view::HolderView::is_outlived_by)
/// instead of extending it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Renewal {
    schedule: Schedule,
    explicit: Option<Explicit>,
    /// Whether the lease is renewed automatically. If not, it is only checked after a node has lost
    /// data.
    renews: bool,
    /// Whether the first extension comes early if a node has refused the acquire.
    heals_early: bool,
    /// Set after a node may have lost the key. The lease is then checked until a round that started
    /// at this time or later is confirmed.
    check_from: Option<Instant>,
}

/// An extension that the holder asked for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Explicit {
    /// The holder's extension has not started yet. A result that arrives in this state belongs to
    /// an earlier, automatic extension.
    Wanted(Ttl),
    Started,
}

/// The next action for a lease that is being renewed, and its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    /// Call [`Renewal::extend`] at this time.
    Extension(Instant),
    /// An extension is in flight. Call [`Renewal::handle_timeout`] if it is still undecided at this
    /// time.
    Verdict(Instant),
    /// The lease is over, or needs neither renewal nor a check.
    Nothing,
}

impl Renewal {
    /// Starts renewing a lease that was just acquired. Each renewal extends it to `ttl`, even if it
    /// was acquired with a shorter TTL. `random` is a uniform number for the jitter.
    pub fn new(lease: &Lease, ttl: Ttl, random: u32) -> Self {
        let started = lease.round().started();
        let mut first = Schedule::new(lease.longest_ttl().min(ttl), started, random);
        // The last extension of a multi-key request has failed, so its retry is due.
        if lease.round().tally() != Tally::Reached {
            first.due = started;
        }

        Self {
            schedule: Schedule { ttl, ..first },
            explicit: None,
            renews: true,
            heals_early: true,
            check_from: None,
        }
    }

    /// Starts renewing a key whose request still needs other keys. It is not healed early: the
    /// request would have to await that extension, and no work relies on the key yet.
    pub fn within_request(lease: &Lease, random: u32) -> Self {
        Self { heals_early: false, ..Self::new(lease, lease.longest_ttl(), random) }
    }

    /// The state for a lease without automatic renewal. It needs no action until
    /// [`Renewal::handle_data_loss`] schedules a check.
    pub fn checks_only(lease_ttl: Ttl) -> Self {
        let schedule = Schedule { ttl: lease_ttl, due: Instant::default(), random: 0 };
        Self { schedule, explicit: None, renews: false, heals_early: false, check_from: None }
    }

    /// Records that a node may have lost the key before `seen`. The lease is then checked until a
    /// quorum confirms a round that started at `seen` or later. An extension in flight is not
    /// interrupted for this, because a new one might come too late.
    pub fn handle_data_loss(&mut self, seen: Instant) {
        self.check_from = self.check_from.max(Some(seen));
    }

    /// When the next check is due, if one is needed.
    fn check_due(&self, lease: &Lease) -> Option<Instant> {
        let from = self.check_from?;
        if lease.round().started() < from {
            return Some(from);
        }
        (lease.round().tally() != Tally::Reached).then(|| self.renewal_due(lease))
    }

    fn renewal_due(&self, lease: &Lease) -> Instant {
        let due = self.paced_due(lease).min(self.first_heal_due(lease));
        due.max(lease.awaits_replies_until().unwrap_or_default())
    }

    /// When to heal the nodes that have refused the acquire; [`Instant::FAR_FUTURE`] if there are
    /// none.
    ///
    /// The pause lets the rivals undo their attempts. It counts from the grant, so that a short
    /// hold sends nothing more, however distant the nodes are.
    fn first_heal_due(&self, lease: &Lease) -> Instant {
        match lease.granted_in_part_at() {
            Some(granted) if self.heals_early => {
                let pause = MAX_DISPLACED_INTERVAL;
                granted.after(pause - share(pause / 2, self.schedule.random))
            }
            _ => Instant::FAR_FUTURE,
        }
    }

    /// The scheduled time, or an earlier one while the lease is displaced.
    fn paced_due(&self, lease: &Lease) -> Instant {
        let Some(displaced_at) = lease.displaced_at() else { return self.schedule.due };
        // A new round would discard the pending replies, which may allow a heal or show a loss.
        let has_failed =
            lease.round().tally() != Tally::Reached && lease.round().pending().is_empty();
        let is_urgent = has_failed && !lease.can_queue_as_holder();
        let longest = if is_urgent { URGENT_INTERVAL } else { MAX_DISPLACED_INTERVAL };
        let pause = (interval(self.schedule.ttl) / DISPLACED_SPEEDUP).clamp(MIN_PAUSE, longest);
        // Without jitter, every retry could meet the next attempt of a rival on a timer. Distant
        // nodes reply only after the pause, so the jitter then counts from the refusal.
        let spread = pause / 2;
        let latest = lease.round().started().after(pause).max(displaced_at.after(spread));
        self.schedule.due.min(latest.before(share(spread, self.schedule.random)))
    }

    /// Whether an extension can still move the lease's deadline.
    fn can_renew(&self, lease: &Lease) -> bool {
        self.renews && lease.validity().is_some_and(|validity| validity.until() < lease.limit())
    }

    /// Brings the next extension forward, for a client whose only node is a replicated group.
    /// `leases` is the number of leases that the client renews. Call this after the lease was
    /// acquired, and after each extension, even a failed one.
    pub fn hasten(&mut self, lease: &Lease, leases: usize, random: u32) {
        self.schedule.hasten(lease.round().started(), leases, random);
    }

    /// Records that the holder asks for an extension to `ttl` now. [`Renewal::handle_event`]
    /// reports which event is the result of that extension.
    pub fn request(&mut self, ttl: Ttl) {
        self.explicit = Some(Explicit::Wanted(ttl));
    }

    pub fn due(&self, lease: &Lease) -> Due {
        match (lease.validity(), lease.poll_timeout()) {
            _ if matches!(self.explicit, Some(Explicit::Wanted(_))) => {
                Due::Extension(Instant::default())
            }
            (None, _) => lease.tombstones_due(self.check_from).map_or(Due::Nothing, Due::Extension),
            (Some(validity), Some(deadline)) => Due::Verdict(deadline.min(validity.until())),
            (Some(validity), None) => match self.check_due(lease) {
                Some(check) => Due::Extension(check.min(validity.until())),
                None if self.can_renew(lease) => {
                    Due::Extension(self.renewal_due(lease).min(validity.until()))
                }
                // The lease cannot be renewed beyond `max_hold`. Schedule one more extension at its
                // deadline, which finds the lease expired and releases it. Before that, a check may
                // have to heal it.
                None if self.renews => {
                    Due::Extension(self.first_heal_due(lease).min(validity.until()))
                }
                None => Due::Nothing,
            },
        }
    }

    /// When the renewal task must begin to drive a new lease. The late replies to an attempt can
    /// wait, but those to an extension may call for a heal.
    pub fn adoption_due(&self, lease: &Lease) -> Instant {
        let started = lease.round().started();
        match self.due(lease) {
            Due::Extension(at) if lease.is_attempt() => at.min(started.after(ADOPTION_DELAY)),
            _ => started,
        }
    }

    /// Whether an extension that is `due` at that time may already start `now`, in a batch with
    /// others.
    pub fn may_join(&self, due: Instant, now: Instant) -> bool {
        due.before(self.schedule.ttl.duration() / BATCH_WINDOW_DIVISOR) <= now
    }

    /// Whether a renewal that starts `now` is a whole interval behind its schedule.
    pub fn is_late(&self, lease: &Lease, now: Instant) -> bool {
        self.can_renew(lease) && now.since(self.schedule.due) > interval(self.schedule.ttl)
    }

    /// Starts an extension or a check, or writes the tombstones of a lost lease.
    pub fn extend(&mut self, lease: &mut Lease, now: Instant) {
        if let Some(Explicit::Wanted(ttl)) = self.explicit {
            self.explicit = Some(Explicit::Started);
            lease.extend(ttl, now);
        } else if self.can_renew(lease) {
            lease.extend(self.schedule.ttl, now);
        } else if let Some(seen) = self.check_from.filter(|_| lease.keeps_keys()) {
            lease.write_tombstones(seen, now);
        } else {
            lease.check(now);
        }
        if self.renews {
            lease.expect_renewal();
        }
    }

    /// Call this once the time of [`Due::Verdict`] has passed.
    pub fn handle_timeout(&self, lease: &mut Lease, now: Instant) {
        lease.handle_timeout(now);
        // The validity may end before the round does. Extending an expired lease ends it.
        if lease.validity().is_some_and(|validity| !validity.holds_at(now)) {
            lease.extend(self.schedule.ttl, now);
        }
    }

    /// Schedules the next extension. Returns whether the event is the result of the holder's
    /// [`Renewal::request`].
    pub fn handle_event(&mut self, event: Event, lease: &Lease, random: u32, now: Instant) -> bool {
        match event {
            Event::Extended(validity) => {
                self.check_from.take_if(|from| *from <= lease.round().started());
                self.schedule.extended(lease.round().started(), validity.until(), random)
            }
            Event::NotExtended(NotExtended::Unconfirmed) => self.schedule.unconfirmed(now, random),
            _ => {}
        }
        self.explicit
            .take_if(|explicit| *explicit == Explicit::Started || lease.validity().is_none())
            .is_some()
    }
}

/// When a lease is extended next.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Schedule {
    ttl: Ttl,
    due: Instant,
    /// The uniform number that was drawn for the last round's jitter.
    random: u32,
}

impl Schedule {
    /// The schedule of a lease whose `ttl` began at `started`.
    fn new(ttl: Ttl, started: Instant, random: u32) -> Self {
        let interval = interval(ttl);
        let earlier = share(interval / JITTER_DIVISOR, random);
        Self { ttl, due: started.after((interval - earlier).max(MIN_PAUSE)), random }
    }

    /// Schedules the next extension after a confirmed one that started at `started` and is valid
    /// until `until`. After a short manual extension it comes earlier than usual, so that two
    /// thirds of the TTL remain for retries.
    fn extended(&mut self, started: Instant, until: Instant, random: u32) {
        *self = Self::new(self.ttl, started.min(until.before(self.ttl.duration())), random);
    }

    fn hasten(&mut self, started: Instant, leases: usize, random: u32) {
        let interval = group_interval(self.ttl, leases);
        self.due = self.due.min(started.after(interval - share(interval / JITTER_DIVISOR, random)));
    }

    fn unconfirmed(&mut self, now: Instant, random: u32) {
        let pause = self.ttl.duration() / RETRY_DIVISOR;
        self.due = now.after((pause / 2 + share(pause, random)).max(MIN_PAUSE));
        self.random = random;
    }
}

/// The longest time from the start of a confirmed round to the next extension.
pub fn interval(ttl: Ttl) -> Duration {
    (ttl.duration() / INTERVAL_DIVISOR).max(MIN_PAUSE)
}

/// The longest timeout of a renewal that leaves time for a second one.
pub fn longest_timeout(ttl: Ttl, drift: Drift) -> Duration {
    ttl.duration().saturating_sub(drift.allowance(ttl)).saturating_sub(interval(ttl)) / 2
}

/// The renewal interval of a client that renews this many `leases` on a single replicated group. It
/// applies only if it is shorter than [`interval`].
pub fn group_interval(ttl: Ttl, leases: usize) -> Duration {
    let for_load = GROUP_INTERVAL_PER_LEASE.saturating_mul(leases.try_into().unwrap_or(u32::MAX));
    (ttl.duration() / GROUP_INTERVAL_DIVISOR).max(MIN_GROUP_INTERVAL).max(for_load)
}

/// Scales `whole` by the uniform number `random`, which gives a duration between zero and `whole`.
fn share(whole: Duration, random: u32) -> Duration {
    let nanos = whole.as_nanos() * u128::from(random) / u128::from(u32::MAX);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// How long an explicit extension that failed at `now` waits before it returns. Nodes that are down
/// refuse at once, so a caller that extends in a loop would otherwise spin. The pause is at most
/// half of `remaining`.
pub fn pause_after_failure(began: Instant, now: Instant, remaining: Duration) -> Duration {
    MIN_FAILURE_DURATION.saturating_sub(now.since(began)).min(remaining / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{answer, at, held_lease, ms, ttl};
    use crate::protocol::lock::lease::End;
    use crate::protocol::lock::message::Reply;

    fn held(max_hold: Option<Duration>) -> Lease {
        held_lease(9_000, max_hold)
    }

    /// Runs one extension, and returns whether it was the holder's.
    fn extend(renewal: &mut Renewal, lease: &mut Lease, reply: Reply, now: Instant) -> bool {
        renewal.extend(lease, now);
        let event = answer(lease, reply, now);
        renewal.handle_event(event, lease, 0, now)
    }

    fn until(lease: &Lease) -> Instant {
        lease.validity().unwrap().until()
    }

    #[test]
    fn a_lease_is_renewed_until_it_is_lost() {
        let mut lease = held(None);
        let mut renewal = Renewal::new(&lease, ttl(9_000), 0);
        for (now, reply, next) in [
            (3_000, Reply::Refused("BUSY".into()), Due::Extension(at(3_150))),
            (3_150, Reply::Granted, Due::Extension(at(6_058))),
            (6_058, Reply::Absent, Due::Nothing),
        ] {
            assert_eq!(renewal.due(&lease), Due::Extension(at(now)));
            assert!(!extend(&mut renewal, &mut lease, reply, at(now)));
            assert_eq!(renewal.due(&lease), next);
        }
    }

    #[test]
    fn a_lease_that_has_reached_its_hold_limit_is_next_due_when_it_ends() {
        let lease = held(Some(ms(5_000)));
        assert_eq!(Renewal::new(&lease, ttl(9_000), 0).due(&lease), Due::Extension(at(5_000)));
    }

    #[test]
    fn an_unanswered_extension_ends_the_lease_only_when_its_validity_ends() {
        for (started, verdict, end) in [(3_000, 3_200, None), (8_800, 8_908, Some(End::Expired))] {
            let mut lease = held(None);
            let mut renewal = Renewal::new(&lease, ttl(9_000), 0);
            renewal.extend(&mut lease, at(started));
            assert_eq!(renewal.due(&lease), Due::Verdict(at(verdict)));
            renewal.handle_timeout(&mut lease, at(verdict));
            assert_eq!((lease.end(), lease.poll_event().is_some()), (end, true));
        }
    }

    /// A check does not move the deadline. A round that began before the loss was seen proves
    /// nothing.
    #[test]
    fn after_data_loss_a_lease_is_checked_until_a_later_round_is_confirmed() {
        let mut lease = held(None);
        let deadline = until(&lease);
        let mut renewal = Renewal::checks_only(ttl(9_000));
        assert_eq!(renewal.due(&lease), Due::Nothing);

        renewal.handle_data_loss(at(1_000));
        for (now, reply, next) in [
            (999, Reply::Granted, Due::Extension(at(1_000))),
            (1_000, Reply::Refused("BUSY".into()), Due::Extension(at(1_150))),
            (1_150, Reply::Granted, Due::Nothing),
        ] {
            extend(&mut renewal, &mut lease, reply, at(now));
            assert_eq!((renewal.due(&lease), until(&lease)), (next, deadline));
        }
    }

    #[test]
    fn the_holders_extension_starts_at_once_and_gets_its_own_result() {
        let mut lease = held(None);
        let mut renewal = Renewal::new(&lease, ttl(9_000), 0);
        renewal.extend(&mut lease, at(3_000));
        renewal.request(ttl(20_000));
        assert_eq!(renewal.due(&lease), Due::Extension(at(0)));
        let automatic = answer(&mut lease, Reply::Granted, at(3_001));
        assert!(!renewal.handle_event(automatic, &lease, 0, at(3_001)));

        assert!(extend(&mut renewal, &mut lease, Reply::Granted, at(3_001)));
        assert!(until(&lease) > at(22_000));
    }

    #[test]
    fn jitter_brings_a_hastened_renewal_forward_by_up_to_a_third() {
        let lease = held(None);
        let mut renewal = Renewal::new(&lease, ttl(9_000), 0);
        renewal.hasten(&lease, 1_000, u32::MAX);
        assert!(
            matches!(renewal.due(&lease), Due::Extension(due) if (at(666)..at(667)).contains(&due))
        );
    }

    /// An extension is due a third of the TTL after the start of the confirmed round. Jitter
    /// shortens that interval by up to a third.
    #[test]
    fn renewal_is_due_after_a_third_of_the_ttl() {
        assert_eq!(Schedule::new(ttl(9_000), at(500), 0).due, at(3_500));
        assert_eq!(Schedule::new(ttl(9_000), at(500), u32::MAX).due, at(2_500));
        let mut keep = Schedule::new(ttl(9_000), at(500), 0);
        keep.extended(at(3_400), at(12_400), u32::MAX / 2);
        assert!(keep.due > at(5_890) && keep.due < at(5_910), "{:?}", keep.due);
    }

    #[test]
    fn a_lock_on_a_single_group_is_renewed_early_but_at_most_four_times_a_second() {
        for (millis, due) in [(30_000, 750), (10_000, 250), (6_000, 250), (600, 200)] {
            let mut schedule = Schedule::new(ttl(millis), at(0), 0);
            schedule.hasten(at(0), 1, 0);
            assert_eq!(schedule.due, at(due), "{millis}");
        }
    }

    #[test]
    fn the_renewal_interval_on_a_single_group_grows_with_the_number_of_leases() {
        for (leases, due) in [(1, 250), (17, 250), (251, 251), (1_000, 1_000), (usize::MAX, 3_333)]
        {
            let mut schedule = Schedule::new(ttl(10_000), at(0), 0);
            schedule.hasten(at(0), leases, 0);
            assert_eq!(schedule.due.since(at(0)).as_millis(), due, "{leases}");
        }
    }

    /// Repeated explicit extensions to less than the TTL do not postpone the automatic one.
    #[test]
    fn short_manual_extensions_do_not_postpone_renewal() {
        let mut keep = Schedule::new(ttl(9_000), at(0), 0);
        // The validity is a little shorter than the TTL.
        for second in 1..3 {
            keep.extended(at(second * 1_000), at(8_900), 0);
            assert_eq!(keep.due, at(3_000));
        }
        keep.extended(at(3_000), at(3_000 + 8_900), 0);
        assert_eq!(keep.due, at(2_900 + 3_000));
    }

    /// The renewals of leases that were acquired together drift apart. After ten renewals they are
    /// spread over most of an interval.
    #[test]
    fn jitter_spreads_the_renewals_of_leases_acquired_together() {
        let mut random = 12_345_u32;
        let mut next = || {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            random
        };
        let mut moments: Vec<_> = (0..1_000)
            .map(|_| {
                let mut keep = Schedule::new(ttl(9_000), at(0), next());
                (0..10).for_each(|_| keep.extended(keep.due, Instant::FAR_FUTURE, next()));
                keep.due
            })
            .collect();
        moments.sort_unstable();

        let middle = moments[949].since(moments[50]);
        assert!(middle > ms(2_000), "nine in ten within {middle:?}");
        let busiest = (0..1_000)
            .map(|i| moments[i..].iter().take_while(|m| m.since(moments[i]) < ms(90)).count());
        assert!(busiest.max().unwrap() < 100, "a hundredth of the TTL has its share only");
    }

    /// After a failure, many jittered retries fit into the remaining two thirds of the TTL.
    #[test]
    fn a_failed_renewal_is_retried_soon() {
        let mut keep = Schedule::new(ttl(9_000), at(0), 0);
        keep.unconfirmed(at(3_200), 0);
        assert_eq!(keep.due, at(3_350));
        keep.unconfirmed(at(3_200), u32::MAX);
        assert_eq!(keep.due, at(3_650));
    }

    /// An extension may join a batch up to a hundredth of the TTL early.
    #[test]
    fn a_renewal_may_start_slightly_early_to_join_a_batch() {
        let keep = Renewal {
            schedule: Schedule::new(ttl(9_000), at(0), 0),
            ..Renewal::checks_only(ttl(9_000))
        };
        assert!(!keep.may_join(at(3_000), at(2_909)));
        assert!(keep.may_join(at(3_000), at(2_910)) && keep.may_join(at(3_000), at(9_999)));
        // A lease that has reached `max_hold` is next due at its deadline. It must not join a batch
        // at the time at which it would otherwise have been renewed.
        assert!(!keep.may_join(at(8_000), at(3_000)));
    }

    /// Even the shortest TTL leaves a pause between extensions, and the longest TTL causes no
    /// overflow.
    #[test]
    fn extreme_ttls_cause_neither_a_busy_loop_nor_an_overflow() {
        let mut keep = Schedule::new(ttl(4), at(0), u32::MAX);
        assert!(keep.due >= at(1));
        keep.unconfirmed(at(5), 0);
        assert_eq!(keep.due, at(6));
        let longest = Schedule::new(Ttl::unchecked(Duration::MAX), Instant::FAR_FUTURE, 7);
        assert_eq!(longest.due, Instant::FAR_FUTURE);
    }

    /// A failed explicit extension takes 50 ms, but at most half of the remaining validity.
    #[test]
    fn a_failed_manual_extension_returns_after_a_minimum_duration() {
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        let millis = Duration::from_millis;

        assert_eq!(pause_after_failure(at(100), at(100), millis(1_000)), millis(50));
        assert_eq!(pause_after_failure(at(100), at(120), millis(1_000)), millis(30));
        assert_eq!(pause_after_failure(at(100), at(400), millis(1_000)), Duration::ZERO);
        assert_eq!(pause_after_failure(at(100), at(100), millis(20)), millis(10));
    }
}
