//! Checks the laws on the clients' notes. It shares no code with the library.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use super::history::{End, Fault, Hold, Kind, READER, Request, Target};
use super::time::Nanos;

const MS: Nanos = 1_000_000;

/// How long a node does not vote after it may have forgotten something: the longest TTL, the drift
/// allowance, and the time of a look at it.
const GUARD: Nanos = 2_100 * MS;

/// The time that a client may need to notice that a node is well again, and to connect.
const NOTICE: Nanos = 1_000 * MS;

/// This long after a fault, nothing of it is left.
const CALM: Nanos = 6_000 * MS;

/// If a contended lock is not granted for this long, a node or a waiter hangs, even if no fault was
/// injected.
const STALL: Nanos = super::REPLY_TIMEOUT.as_nanos() as Nanos;

/// The longest time from a grant that a node has refused to the extension that heals it.
const FIRST_HEAL: Nanos = 200 * MS;

/// The results of the checks.
#[derive(Default, Debug)]
pub struct Findings {
    pub acquisitions: usize,
    pub failures: BTreeMap<String, usize>,
    /// Two valid holds of one lock at a time.
    pub overlaps: Vec<String>,
    /// A token that is not above that of an earlier holder.
    pub inversions: Vec<String>,
    /// Waiters that were served before an earlier one in the same queue, while all was well.
    pub overtakings: Vec<String>,
    /// The number of pairs of waiters whose order was checked.
    pub in_order: usize,
    /// The number of requests for free locks during which a quorum was always well, and those of
    /// them that were not granted within a second.
    pub available: (usize, Vec<Request>),
    /// For each time that a majority was away: from its return to each client's next grant of a
    /// free lock, with the granted request. The slowest is last.
    pub healing: Vec<(Nanos, Request)>,
    /// The longest wait of a request that was granted, by lock.
    pub longest: BTreeMap<String, Nanos>,
}

impl Findings {
    /// The broken laws, in words. Empty if all laws held.
    pub fn broken(&self) -> Vec<String> {
        let mut broken = Vec::new();
        let mut law = |name: &str, cases: &[String]| {
            if let Some(first) = cases.first() {
                broken.push(format!("{name}, {} times, first: {first}", cases.len()));
            }
        };
        law("two holders at a time", &self.overlaps);
        law("a token that does not rise", &self.inversions);
        law("overtaken in the queue", &self.overtakings);
        broken
    }

    /// The share of requests that were granted in time.
    pub fn availability(&self) -> f64 {
        let (asked, late) = &self.available;
        1.0 - late.len() as f64 / (*asked).max(1) as f64
    }

    /// The time after which this share of the clients had a grant again.
    pub fn healed(&self, share: f64) -> Nanos {
        let last = self.healing.len().saturating_sub(1);
        self.healing
            .get(((self.healing.len() as f64 * share) as usize).min(last))
            .map_or(0, |(took, _)| *took)
    }
}

/// The place and the process of each client, and when the process lived.
pub struct Lives(pub Vec<(usize, u32, Nanos, Nanos)>);

impl Lives {
    fn place(&self, process: u32) -> usize {
        self.0.iter().find(|life| life.1 == process).map_or(usize::MAX, |life| life.0)
    }
}

/// The nodes of each list that clients use. If there are several, the clients go from one to
/// another.
type Lists<'a> = &'a [&'a [usize]];

/// Whether a majority of each list is left without these nodes.
fn is_quorum_without(lists: Lists<'_>, away: &HashSet<usize>) -> bool {
    lists
        .iter()
        .all(|list| 2 * list.iter().filter(|node| !away.contains(node)).count() > list.len())
}

/// Checks everything.
pub fn check(requests: &[Request], faults: &[Fault], lives: &Lives, lists: Lists<'_>) -> Findings {
    let mut findings = Findings::default();
    let mut by_key: HashMap<&str, Vec<&Request>> = HashMap::new();
    for request in requests {
        by_key.entry(&request.key).or_default().push(request);
        match &request.end {
            End::Held(hold) => {
                findings.acquisitions += 1;
                let longest = findings.longest.entry(kind_of(&request.key).to_owned()).or_default();
                *longest = (*longest).max(hold.granted - request.asked);
            }
            End::Failed { why, .. } => *findings.failures.entry(why.clone()).or_default() += 1,
            End::Open => {}
        }
    }
    for (key, requests) in &by_key {
        let mut holds: Vec<&Request> =
            requests.iter().copied().filter(|request| request.hold().is_some()).collect();
        holds.sort_by_key(|request| granted(request));
        overlaps(key, &holds, &mut findings.overlaps);
        inversions(key, &holds, &mut findings.inversions);
        // Clients with different lists wait in different queues.
        if *key == "line" && lists.len() == 1 {
            let mut unserved: Vec<&Request> =
                requests.iter().copied().filter(|request| request.hold().is_none()).collect();
            unserved.sort_by_key(|request| request.asked);
            order(&holds, &unserved, faults, &mut findings);
        }
    }
    availability(requests, faults, lives, lists, &mut findings);
    healing(requests, faults, lives, lists, &mut findings);
    findings
}

/// The use of a lock, which is the beginning of its name.
pub fn kind_of(key: &str) -> &str {
    key.split('-').next().unwrap_or(key)
}

fn granted(request: &Request) -> Nanos {
    request.hold().map_or(Nanos::MAX, |hold| hold.granted)
}

fn said(request: &Request, hold: &Hold) -> String {
    format!(
        "process {} task {} held from {} to {}",
        request.process, request.task, hold.granted, hold.ended
    )
}

fn overlaps(key: &str, holds: &[&Request], found: &mut Vec<String>) {
    // The holds that end last so far: an exclusive one and a shared one.
    let mut last: [Option<(&Request, &Hold)>; 2] = [None; 2];
    for request in holds {
        let Some(hold) = request.hold() else { continue };
        let is_shared = request.task == READER;
        let mut rivals = last.iter().take(if is_shared { 1 } else { 2 }).flatten();
        if let Some((earlier, before)) = rivals.find(|(_, before)| hold.granted < before.ended) {
            found.push(format!("{key}: {}, {}", said(earlier, before), said(request, hold)));
        }
        let last = &mut last[usize::from(is_shared)];
        if last.is_none_or(|(_, before)| hold.ended > before.ended) {
            *last = Some((request, hold));
        }
    }
}

fn inversions(key: &str, holds: &[&Request], found: &mut Vec<String>) {
    let mut greatest = 0;
    for request in holds {
        let Some(hold) = request.hold().filter(|hold| hold.token > 0) else { continue };
        if hold.token <= greatest {
            found.push(format!(
                "{key}: token {} after {greatest}, {}",
                hold.token,
                said(request, hold)
            ));
        }
        greatest = greatest.max(hold.token);
    }
}

/// Whether some request used another node's queue while this one waited. Around a failover two
/// queues compete, and a waiter whose claim fails in the fallback queue gives up its turn.
fn saw_failover(holds: &[&Request], unserved: &[&Request], waiter: &Request, node: &str) -> bool {
    let longest_wait = super::TTL.as_nanos() as Nanos;
    let served = holds[holds.partition_point(|other| granted(other) < waiter.asked)..]
        .iter()
        .take_while(|other| granted(other) <= granted(waiter) + longest_wait);
    let unserved = unserved
        [unserved.partition_point(|other| other.asked + longest_wait < waiter.asked)..]
        .iter()
        .take_while(|other| other.asked < granted(waiter));

    served
        .chain(unserved)
        .any(|other| other.asked < granted(waiter) && other.queued.iter().any(|(_, at)| at != node))
}

/// The confirmation of the place in which each request waited last: its time and its node.
///
/// Places belong to a client. A task that gets its turn cedes it to a task of the same client that
/// has begun earlier, and then waits in that task's place, which is a later one.
///
/// A thread can pause between noting a request and beginning it. So a task is known to have begun
/// first only if its place was confirmed before the other asked.
fn places<'a>(holds: &[&'a Request]) -> Vec<Option<&'a (Nanos, String)>> {
    let mut places: Vec<_> = holds.iter().map(|request| request.queued.first()).collect();
    for (index, waiter) in holds.iter().enumerate() {
        let Some(&(begun_by, _)) = waiter.queued.first() else { continue };
        let meanwhile = (0..index).rev().take_while(|other| granted(holds[*other]) > waiter.asked);
        let sibling = meanwhile.filter(|other| holds[*other].process == waiter.process);
        for served in sibling.filter(|other| holds[*other].asked < begun_by) {
            let Some((own, _)) = places[index] else { break };
            if *own > granted(holds[served]) {
                continue;
            }
            places[index] = match places[served] {
                Some(place) if place.0 > *own => Some(place),
                Some(_) => continue,
                // That place was confirmed only after it had changed hands.
                None => waiter.queued.iter().find(|(at, _)| *at > granted(holds[served])),
            };
        }
    }
    places
}

/// Whether `waiter` can owe its early turn to a newcomer of its own client.
///
/// A newcomer may find the key free during a hand-over, and so win without queueing. It then swaps
/// with a task that began earlier. That task gets the lock, and the newcomer gets its place, which
/// can be ahead of the one that was confirmed at `since`.
fn has_swapped_with_newcomer(holds: &[&Request], waiter: &Request, since: Nanos) -> bool {
    let is_newcomer_at = |request: &Request, at: Nanos| {
        request.asked < at && request.queued.first().is_none_or(|(queued, _)| *queued > at)
    };
    let mut siblings =
        holds.iter().filter(|other| other.process == waiter.process && other.task != waiter.task);
    siblings.any(|sibling| {
        if granted(sibling) > granted(waiter) {
            is_newcomer_at(sibling, granted(waiter))
        } else {
            is_newcomer_at(waiter, granted(sibling)) && sibling.asked < since
        }
    })
}

/// The places of waiters that gave up. Each can pass to one other waiter, of any client.
struct VacantPlaces(Vec<VacantPlace>);

struct VacantPlace {
    asked: Nanos,
    left: Nanos,
    /// When the waiter that has taken it got the lock.
    heir: Option<Nanos>,
}

impl VacantPlaces {
    fn of(requests: &[&Request]) -> Self {
        let vacant = |request: &&Request| match request.end {
            End::Failed { at, .. } => {
                Some(VacantPlace { asked: request.asked, left: at, heir: None })
            }
            End::Held(_) | End::Open => None,
        };
        Self(requests.iter().filter_map(vacant).collect())
    }

    /// Whether `waiter` can have taken a place ahead of the one that was confirmed at `since`.
    fn puts_ahead(&mut self, waiter: &Request, since: Nanos) -> bool {
        let heir = Some(granted(waiter));
        // The node learns of the departure within a reply timeout.
        let can_take = |place: &VacantPlace| {
            place.asked < since
                && waiter.asked < place.left + STALL
                && place.left < granted(waiter) + STALL
        };
        if let Some(taken) = self.0.iter().find(|place| place.heir == heir) {
            return can_take(taken);
        }

        let free = self.0.iter_mut().find(|place| place.heir.is_none() && can_take(place));
        free.map(|place| place.heir = heir).is_some()
    }
}

/// Waiters in the queue of one node are served in the order of their arrival, unless the node or a
/// waiter hangs.
///
/// The start of a request says little about its arrival: a slow node delays it, or sends it to
/// another queue. So one waiter precedes another only if its place was confirmed before the other
/// began.
fn order(holds: &[&Request], unserved: &[&Request], faults: &[Fault], findings: &mut Findings) {
    let gaps = holds.windows(2).map(|pair| (granted(pair[0]), granted(pair[1])));
    let stalls = gaps.filter(|(from, to)| to - from >= STALL);
    let disturbed: Vec<_> =
        faults.iter().map(|fault| (fault.from, fault.to + CALM)).chain(stalls).collect();
    let places = places(holds);
    let mut vacant = VacantPlaces::of(unserved);

    for (index, second) in holds.iter().enumerate() {
        let Some(&(since, ref node)) = places[index] else { continue };
        if saw_failover(holds, unserved, second, node) {
            continue;
        }
        let served_meanwhile =
            holds[..index].iter().rev().take_while(|first| granted(first) > since);
        for first in served_meanwhile {
            if first.queued.is_empty()
                || disturbed.iter().any(|(from, to)| *from < granted(first) && second.asked <= *to)
            {
                continue;
            }
            findings.in_order += 1;
            if since < first.asked
                && !has_swapped_with_newcomer(holds, first, since)
                && !vacant.puts_ahead(first, since)
            {
                findings.overtakings.push(format!(
                "process {} task {} asked at {} and was granted at {}, before process {} task {}, queued since {}",
                first.process,
                first.task,
                first.asked,
                granted(first),
                second.process,
                second.task,
                since,
            ));
            }
        }
    }
}

/// How long a fault may have effects after its end.
fn lingers(kind: Kind) -> Nanos {
    match kind {
        // The node is not reached within its first second, or its grants do not count yet.
        Kind::Crashed
        | Kind::Wiped
        | Kind::FlushedAll
        | Kind::Restored
        | Kind::Promoted
        | Kind::SteppedNode => GUARD + NOTICE,
        Kind::Slow | Kind::FlushedScripts | Kind::RotatedPassword | Kind::SteppedClock => 0,
        _ => NOTICE,
    }
}

/// Whether a fault keeps a node from voting at all.
fn keeps_from_voting(kind: Kind) -> bool {
    !matches!(kind, Kind::Slow | Kind::FlushedScripts | Kind::RotatedPassword)
}

/// The nodes that were not well at some moment between two.
fn unwell(faults: &[Fault], from: Nanos, to: Nanos) -> HashSet<usize> {
    let hit = faults.iter().filter(|fault| keeps_from_voting(fault.kind));
    let hit = hit.filter(|fault| fault.from <= to && from <= fault.to + lingers(fault.kind));
    hit.filter_map(node).collect()
}

/// Whether a renewed lock had to survive until `at`: for the last two TTLs the same majority was
/// well, and no client was stopped, since the keys of a stopped rival keep nodes from being free.
pub fn must_survive(faults: &[Fault], lists: Lists<'_>, at: Nanos) -> bool {
    let from = at.saturating_sub(2 * super::TTL.as_nanos() as Nanos);
    let stops_client = |fault: &Fault| node(fault).is_none() && fault.kind != Kind::SteppedClock;
    let is_disturbed =
        faults.iter().any(|fault| stops_client(fault) && fault.from <= at && from <= fault.to);
    !is_disturbed && is_quorum_without(lists, &unwell(faults, from, at))
}

/// Whether a node restarted before the holder could heal the lock that was lost `at` this time. The
/// lock may then have been on a bare quorum (`docs/safety.md`). A node that was away at the grant
/// is healed only by the first renewal.
pub fn met_early_restart(requests: &[Request], faults: &[Fault], at: Nanos) -> bool {
    let grants = requests.iter().filter(|request| request.key == "kept").map(granted);
    let Some(granted) = grants.filter(|granted| *granted <= at).max() else { return false };
    let were_all_well = unwell(faults, granted - STALL, granted + FIRST_HEAL).is_empty();
    let first_extension =
        if were_all_well { FIRST_HEAL } else { super::TTL.as_nanos() as Nanos / 3 };
    let exposed = granted - STALL..granted + first_extension + STALL;
    faults
        .iter()
        .any(|it| matches!(it.kind, Kind::Crashed | Kind::Wiped) && exposed.contains(&it.from))
}

/// The node that a fault hit.
fn node(fault: &Fault) -> Option<usize> {
    match fault.target {
        Target::Node(node) => Some(node),
        Target::Client(_) => None,
    }
}

fn availability(
    requests: &[Request],
    faults: &[Fault],
    lives: &Lives,
    lists: Lists<'_>,
    findings: &mut Findings,
) {
    let second = 1_000 * MS;
    for request in requests.iter().filter(|request| kind_of(&request.key) == "free") {
        let (from, to) = (request.asked, request.asked + second);
        let place = lives.place(request.process);
        let disturbed = faults.iter().any(|fault| {
            fault.target == Target::Client(place)
                && fault.from <= to
                && from <= fault.to + lingers(fault.kind)
        });
        let alive = lives
            .0
            .iter()
            .any(|life| life.1 == request.process && life.2 + 2 * second < from && to < life.3);
        let given_up = matches!(&request.end, End::Failed { why, .. } if why == "dropped");
        if disturbed || !alive || given_up || !is_quorum_without(lists, &unwell(faults, from, to)) {
            continue;
        }
        findings.available.0 += 1;
        if granted(request) > to {
            findings.available.1.push(request.clone());
        }
    }
}

/// The time from the moment at which a majority can vote again to each client's first grant of a
/// free lock.
fn healing(
    requests: &[Request],
    faults: &[Fault],
    lives: &Lives,
    lists: Lists<'_>,
    findings: &mut Findings,
) {
    // Faults after which a node remembers everything: it votes as soon as it answers.
    let passing = |kind| {
        matches!(kind, Kind::Frozen | Kind::BlackHole | Kind::Disconnected | Kind::LostReplies)
    };
    let places: HashSet<usize> = lives.0.iter().map(|life| life.0).collect();
    let mut ends: Vec<Nanos> =
        faults.iter().filter(|fault| passing(fault.kind)).map(|fault| fault.to).collect();
    ends.sort_unstable();
    ends.dedup_by(|later, earlier| *later - *earlier < 50 * MS);
    for healed in ends {
        let before =
            faults.iter().filter(|fault| keeps_from_voting(fault.kind) && passing(fault.kind));
        let away = before
            .filter(|fault| fault.from < healed && fault.to + 50 * MS > healed)
            .filter_map(node);
        let others = faults.iter().any(|fault| {
            !passing(fault.kind)
                && fault.from <= healed + 2_000 * MS
                && healed <= fault.to + lingers(fault.kind) + GUARD
        });
        let again =
            faults.iter().any(|fault| fault.from > healed && fault.from < healed + 2_000 * MS);
        if is_quorum_without(lists, &away.collect()) || others || again {
            continue;
        }
        for place in &places {
            let first = requests
                .iter()
                .filter(|request| {
                    kind_of(&request.key) == "free" && lives.place(request.process) == *place
                })
                .filter(|request| request.hold().is_some_and(|hold| hold.granted > healed))
                .min_by_key(|request| granted(request));
            findings
                .healing
                .extend(first.map(|request| (granted(request) - healed, request.clone())));
        }
    }
    findings.healing.sort_by_key(|(took, _)| *took);
}

/// The acquisitions per second while no fault has an effect: what this machine can do. `None`
/// without such a second.
pub fn calm_rate(requests: &[Request], faults: &[Fault], torture: Range<Nanos>) -> Option<f64> {
    let second = 1_000 * MS;
    let is_calm = |start: &Nanos| {
        faults
            .iter()
            .all(|fault| start + second <= fault.from || fault.to + GUARD + NOTICE <= *start)
    };
    // The clients start during the first second.
    let starts =
        (1..(torture.end - torture.start) / second).map(|index| torture.start + index * second);
    let calm: Vec<_> = starts.filter(is_calm).collect();
    let is_counted = |at: &Nanos| calm.iter().any(|start| (*start..start + second).contains(at));
    let grants = requests.iter().map(granted).filter(is_counted).count();
    (!calm.is_empty()).then(|| grants as f64 / calm.len() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One list with all nodes.
    const ALL: Lists<'_> = &[&[0, 1, 2, 3, 4]];

    fn held(asked: Nanos, granted: Nanos, ended: Nanos, token: u64) -> Request {
        let end = End::Held(Hold { granted, ended, token });
        Request {
            process: 1,
            task: 0,
            key: "line".to_owned(),
            asked,
            queued: vec![(asked + 1, "n1".to_owned())],
            end,
        }
    }

    fn found(requests: &[Request]) -> Findings {
        check(requests, &[], &Lives(vec![(0, 1, 0, Nanos::MAX)]), ALL)
    }

    /// Holds one after the other break no law.
    #[test]
    fn consecutive_holds_violate_no_invariant() {
        let asked = 10_000 * MS;
        let findings = found(&[
            held(asked, asked + 10, asked + 20, 7),
            held(asked + 5, asked + 20, asked + 30, 8),
        ]);
        assert_eq!(findings.broken(), [""; 0]);
        assert_eq!((findings.acquisitions, findings.in_order), (2, 1));
    }

    /// A hold that begins within another is found, also if a short hold lies between the two.
    #[test]
    fn overlapping_holds_are_detected() {
        assert_eq!(found(&[held(0, 10, 20, 0), held(0, 19, 30, 0)]).overlaps.len(), 1);
        assert_eq!(
            found(&[held(0, 10, 90, 0), held(0, 11, 12, 0), held(0, 80, 95, 0)]).overlaps.len(),
            2
        );
    }

    #[test]
    fn readers_may_overlap_only_with_readers() {
        let read = |granted, ended| Request { task: READER, ..held(0, granted, ended, 0) };
        assert_eq!(found(&[read(10, 90), read(11, 12)]).overlaps.len(), 0);
        assert_eq!(
            found(&[read(10, 90), read(11, 12), held(0, 80, 95, 0), read(94, 99)]).overlaps.len(),
            2
        );
    }

    /// A token that is equal or smaller than an earlier one is found, also if others came in
    /// between.
    #[test]
    fn decreasing_fencing_tokens_are_detected() {
        assert_eq!(found(&[held(0, 10, 20, 7), held(0, 30, 40, 7)]).inversions.len(), 1);
        assert_eq!(
            found(&[held(0, 10, 20, 7), held(0, 30, 40, 0), held(0, 50, 60, 6)]).inversions.len(),
            1
        );
    }

    #[test]
    fn overtaking_is_detected_only_within_one_queue() {
        let queued = |request, at: &[(Nanos, &str)]| Request {
            queued: at.iter().map(|(at, node)| (*at, node.to_string())).collect(),
            ..request
        };
        let overtakings = |late, early| {
            found(&[queued(held(20, 30, 40, 0), late), queued(held(10, 50, 60, 0), early)])
                .overtakings
                .len()
        };
        assert_eq!(overtakings(&[(21, "n1")], &[(11, "n1")]), 1);
        assert_eq!(overtakings(&[(21, "n1")], &[(22, "n1")]), 0, "either may have arrived first");
        assert_eq!(overtakings(&[], &[(11, "n1")]), 0, "a newcomer");
        assert_eq!(overtakings(&[(21, "n2")], &[(11, "n1")]), 0, "two queues");
        assert_eq!(overtakings(&[(21, "n1")], &[(11, "n1"), (45, "n2")]), 0, "a failover");

        let unserved = queued(Request { end: End::Open, ..held(25, 0, 0, 0) }, &[(26, "n2")]);
        let requests = [held(20, 30, 40, 0), held(10, 50, 60, 0), unserved];
        assert_eq!(found(&requests).overtakings.len(), 0, "a failover that no holder shows");
    }

    /// The first task's entry is delayed, so the second gets the client's older place.
    #[test]
    fn a_ceded_turn_is_no_overtaking_but_the_later_place_still_counts() {
        let request = |process, asked, queued: &[Nanos], granted| Request {
            process,
            queued: queued.iter().map(|at| (*at, "n1".to_owned())).collect(),
            ..held(asked, granted, granted + 1, 0)
        };
        let overtakings = |first_queued: &[Nanos], second_queued: &[Nanos], rival_asked| {
            let first = request(1, 10, first_queued, 50);
            let second = request(1, 11, second_queued, 90);
            let rival = request(2, rival_asked, &[rival_asked + 1], 80);
            found(&[first, second, rival]).overtakings.len()
        };

        assert_eq!(overtakings(&[30], &[12], 20), 0, "the rival is between the two places");
        assert_eq!(overtakings(&[30], &[12], 40), 1, "the rival is behind both places");
        assert_eq!(overtakings(&[12], &[13], 20), 1, "nothing was ceded");
        assert_eq!(overtakings(&[], &[12, 60], 20), 0, "the later place is confirmed afterwards");
        assert_eq!(overtakings(&[], &[12, 60], 70), 1, "the rival is behind that place too");
    }

    #[test]
    fn a_turn_can_be_ceded_to_a_task_that_noted_its_request_later() {
        let request = |process, asked, queued, granted| Request {
            process,
            queued: vec![(queued, "n1".to_owned())],
            ..held(asked, granted, granted + 1, 0)
        };
        let overtakings = |sibling_asked| {
            let paused = request(1, 10, 15, 90);
            let sibling = request(1, sibling_asked, 30, 50);
            found(&[paused, sibling, request(2, 20, 21, 80)]).overtakings.len()
        };

        assert_eq!(overtakings(11), 0, "the sibling may have begun first");
        assert_eq!(overtakings(16), 2, "it began later, so both have overtaken");
    }

    #[test]
    fn a_newcomer_that_finds_the_key_free_can_swap_with_a_task_of_its_client() {
        let task = |task, asked, queued: &[Nanos], granted| Request {
            process: 2,
            task,
            queued: queued.iter().map(|at| (*at, "n1".to_owned())).collect(),
            ..held(asked, granted, granted + 1, 0)
        };
        let overtakings =
            |first, second| found(&[first, held(10, 80, 81, 0), second]).overtakings.len();

        assert_eq!(overtakings(task(0, 20, &[22], 50), task(1, 21, &[], 90)), 0, "gets its lock");
        assert_eq!(overtakings(task(0, 20, &[22], 50), task(1, 21, &[23], 90)), 1, "both queued");
        assert_eq!(overtakings(task(0, 20, &[22], 50), task(1, 51, &[], 90)), 1, "came too late");

        assert_eq!(overtakings(task(0, 5, &[6], 50), task(1, 21, &[55], 60)), 0, "gets its place");
        assert_eq!(overtakings(task(0, 5, &[6], 50), task(1, 21, &[23], 60)), 1, "both queued");
    }

    #[test]
    fn a_place_that_was_given_up_puts_one_waiter_ahead() {
        let gave_up = |asked| Request {
            end: End::Failed { at: 45, why: "waited-for-holder".to_owned() },
            ..held(asked, 0, 0, 0)
        };
        let of = |process, request| Request { process, ..request };
        let (patient, late) = (held(20, 90, 91, 0), of(2, held(40, 50, 51, 0)));
        let overtakings = |others: &[Request]| {
            found(&[&[patient.clone(), late.clone()], others].concat()).overtakings.len()
        };

        assert_eq!(overtakings(&[]), 1);
        assert_eq!(overtakings(&[gave_up(10)]), 0);
        assert_eq!(overtakings(&[gave_up(30)]), 1, "that place was behind the overtaken one");
        assert_eq!(overtakings(&[gave_up(10), of(3, held(41, 60, 61, 0))]), 1, "it has one heir");
    }

    #[test]
    fn a_renewed_lock_must_survive_a_minority_only() {
        let frozen = |node| Fault {
            kind: Kind::Frozen,
            target: Target::Node(node),
            from: 0,
            to: 9_000 * MS,
        };
        let faults = [0, 1, 2].map(frozen);
        assert!(
            must_survive(&faults[..2], ALL, 10_000 * MS) && must_survive(&faults, ALL, 20_000 * MS)
        );
        assert!(!must_survive(&faults, ALL, 10_000 * MS));
    }

    #[test]
    fn a_hung_waiter_may_be_overtaken() {
        for (gap, expected) in [(STALL - 1, 1), (STALL, 0)] {
            let holds =
                [held(0, 5, 6, 0), held(20, gap + 5, gap + 6, 0), held(10, gap + 7, gap + 8, 0)];
            assert_eq!(found(&holds).overtakings.len(), expected);
        }
    }

    #[test]
    fn the_calm_rate_leaves_out_the_start_the_faults_and_their_effects() {
        let requests =
            [500, 1_100, 1_900, 2_100, 5_900, 6_100, 7_100].map(|at| held(0, at * MS, at * MS, 0));
        let faults = [Fault {
            kind: Kind::Frozen,
            target: Target::Node(0),
            from: 2_500 * MS,
            to: 2_600 * MS,
        }];
        assert_eq!(calm_rate(&requests, &faults, 0..7_000 * MS), Some(1.5));
        assert_eq!(calm_rate(&requests, &faults, 2_000 * MS..6_000 * MS), None);
    }

    /// A free lock that is not granted within a second while a quorum is well is counted; with a
    /// majority away it is not.
    #[test]
    fn a_late_grant_is_a_violation_only_while_a_quorum_is_healthy() {
        let asked = 10_000 * MS;
        let slow = Request {
            key: "free-1".to_owned(),
            ..held(asked, asked + 1_500 * MS, asked + 1_600 * MS, 0)
        };
        let lives = Lives(vec![(0, 1, 0, Nanos::MAX)]);
        let away = |node| Fault {
            kind: Kind::Frozen,
            target: Target::Node(node),
            from: asked,
            to: asked + 1_400 * MS,
        };
        let faults: Vec<_> = (0..3).map(away).collect();
        let requests = [slow];
        let late = |faults: &[Fault]| check(&requests, faults, &lives, ALL).available.1.len();
        assert_eq!((late(&[]), late(&faults[..2]), late(&faults)), (1, 1, 0));
        let findings = check(&requests, &faults, &lives, ALL);
        let healing: Vec<_> =
            findings.healing.iter().map(|(took, request)| (*took, request.asked)).collect();
        assert_eq!(healing, [(100 * MS, asked)]);
    }
}
