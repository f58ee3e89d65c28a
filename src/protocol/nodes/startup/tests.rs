//! Three nodes of each kind connect in each order, with short and long gaps.

use super::*;
use crate::protocol::fixtures::{at, ms};
use crate::protocol::lock::NodeId;

/// How a node's first connection attempt ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Voter,
    /// Up, and in its restart delay.
    Young,
    /// A second address of another node's server.
    Double,
    /// A replica of a listed server. That shows once another node is up.
    Replica,
    /// As a Sentinel is.
    Misconfigured,
    Refused,
    Down,
}

use Kind::*;

/// A node's kind, and when its first attempt ends, in milliseconds.
type Node = (Kind, u64);

const NEVER: u64 = 1_000_000;

/// A time within each wait, and more within the shortest, for each order there.
const TIMES: [u64; 7] = [1, 2, 80, 300, 1_500, 5_000, 11_000];

/// In milliseconds: for votes, for a quorum, and for first attempts.
const LIMITS: [u64; 3] = [1_000, 3_000, 10_000];

fn startup() -> Startup {
    let [votes, quorum, first_attempts] = LIMITS.map(ms);
    Startup::new(at(0), Limits { quorum, first_attempts, votes })
}

fn snapshot(nodes: [Node; 3], now: Instant) -> Snapshot {
    let quorum = Quorum::of(3).unwrap();
    let has_ended = |id: &NodeId| at(nodes[id.index()].1) <= now;
    let ended: NodeSet = quorum.all().filter(has_ended).collect();
    let of = |kind| ended.filter(|id| nodes[id.index()].0 == kind).collect::<NodeSet>();
    let up = of(Voter) | of(Young) | of(Double) | of(Replica);
    Snapshot {
        quorum,
        up,
        connecting: quorum.all() - ended,
        unread: NodeSet::EMPTY,
        refused: of(Refused),
        misconfigured: of(Misconfigured),
        replicas: if up.len() > 1 { of(Replica) } else { NodeSet::EMPTY },
        doubles: of(Double),
        eligible: of(Voter) | of(Double),
    }
}

/// One start-up, driven to its end.
#[derive(Debug)]
struct Case {
    nodes: [Node; 3],
    result: Step,
    ended: Instant,
}

impl Case {
    fn run(nodes: [Node; 3]) -> Self {
        let mut startup = startup();
        let mut now = at(0);
        loop {
            let result = startup.next(&snapshot(nodes, now), now);
            let Step::WaitUntil(until) = result else { return Self { nodes, result, ended: now } };
            assert!(until > now, "it would spin: {nodes:?}");
            now = nodes
                .iter()
                .map(|(_, time)| at(*time))
                .filter(|time| *time > now)
                .fold(until, Ord::min);
        }
    }

    /// When a majority of the nodes has turned out to be of these kinds.
    fn majority_at(&self, kinds: &[Kind]) -> Instant {
        let mut times =
            self.nodes.map(|(kind, time)| if kinds.contains(&kind) { time } else { NEVER });
        times.sort_unstable();
        at(times[1])
    }

    fn last_at(&self) -> Instant {
        self.nodes.iter().map(|(_, time)| at(*time)).fold(at(0), Ord::max)
    }

    fn has(&self, kind: Kind) -> bool {
        self.nodes.iter().any(|node| node.0 == kind)
    }
}

/// Checks `rule` for each case that `applies` selects.
fn check(applies: impl Fn(&Case) -> bool, rule: impl Fn(&Case) -> bool) {
    static CASES: std::sync::LazyLock<Vec<Case>> = std::sync::LazyLock::new(|| {
        let kinds = [Voter, Young, Double, Replica, Misconfigured, Refused, Down];
        let mut nodes: Vec<Node> =
            kinds.iter().flat_map(|kind| TIMES.map(|time| (*kind, time))).collect();
        nodes.push((Down, NEVER));
        let mut cases = Vec::new();
        for &first in &nodes {
            for &second in &nodes {
                cases.extend(nodes.iter().map(|&third| Case::run([first, second, third])));
            }
        }
        cases
    });
    let mut selected = CASES.iter().filter(|case| applies(case)).peekable();
    assert!(selected.peek().is_some(), "the rule applies to no case");
    selected.for_each(|case| assert!(rule(case), "{case:?}"));
}

const USABLE: &[Kind] = &[Voter, Young];
const UNFIT: &[Kind] = &[Replica, Misconfigured];

#[test]
fn three_nodes_in_any_order_get_the_right_result_in_time() {
    let [votes, quorum, first_attempts] = LIMITS.map(at);
    let grace_after = |time: Instant| time.after(GRACE_FOR_THE_REST).max(at(0).after(TIME_FOR_ALL));
    let looks_wrong = |case: &Case| case.has(Replica) || case.has(Misconfigured);

    // Each start-up ends in time. Only a list that looks wrong gets time for advice.
    check(|case| !looks_wrong(case), |case| case.ended <= grace_after(first_attempts));
    check(|_| true, |case| case.ended <= grace_after(first_attempts).after(GRACE_FOR_ADVICE));

    // Only a quorum of distinct servers starts a client, and only an unfit majority is called
    // unfit.
    check(
        |case| case.result == Step::Ready,
        |case| case.majority_at(&[Voter, Young, Replica]) <= case.ended,
    );
    check(|case| case.result == Step::Unfit, |case| case.majority_at(UNFIT) <= case.ended);

    // A quorum of first attempts that end in time starts the client, without waiting once all have
    // ended.
    check(
        |case| case.majority_at(USABLE) <= first_attempts,
        |case| case.result == Step::Ready && case.ended <= case.last_at(),
    );

    // The third node is awaited briefly, and costs no more if it hangs.
    check(
        |case| {
            case.majority_at(&[Voter])
                <= first_attempts.min(case.majority_at(&[Voter, Young, Replica]))
        },
        |case| case.ended == grace_after(case.majority_at(&[Voter])).min(case.last_at()),
    );

    // It is awaited for longer if its vote is needed.
    check(
        |case| case.has(Young) && case.majority_at(&[Voter]) <= votes,
        |case| case.ended >= case.majority_at(&[Voter]),
    );
    check(
        |case| case.majority_at(USABLE) <= votes && !looks_wrong(case),
        |case| case.ended <= votes,
    );

    // Nodes that are down may come up, so they get the whole time, but no more.
    check(
        |case| case.majority_at(&[Down]) <= quorum && !looks_wrong(case),
        |case| case.result == Step::NoQuorum(quorum.since(at(0))),
    );

    // Waiting helps neither against a refused login, nor if all addresses are up and lead to too
    // few servers.
    check(
        |case| case.majority_at(&[Refused]) <= quorum && !looks_wrong(case),
        |case| {
            case.result != Step::Ready && case.ended <= grace_after(case.majority_at(&[Refused]))
        },
    );
    check(
        |case| case.has(Voter) && case.majority_at(&[Double]) <= quorum && case.last_at() <= quorum,
        |case| case.result != Step::Ready && case.ended <= case.last_at(),
    );

    // The members of a group, or its Sentinels, are rejected. The advice includes a member that
    // connects late, but a hung one does not hold it up.
    let is_group = |case: &Case| {
        case.majority_at(&[Replica]) <= quorum && case.has(Voter)
            || case.majority_at(&[Misconfigured]) <= quorum
                && case.nodes.iter().all(|node| node.0 == Misconfigured)
    };
    let advice_due =
        |case: &Case| case.majority_at(&[Voter, Replica, Misconfigured]).after(GRACE_FOR_ADVICE);
    check(
        |case| is_group(case) && case.last_at() <= advice_due(case),
        |case| case.result == Step::Unfit && case.ended == case.last_at(),
    );
    check(
        |case| case.majority_at(&[Replica]) <= quorum,
        |case| {
            case.ended
                <= grace_after(case.majority_at(&[Replica])).max(votes).after(GRACE_FOR_ADVICE)
        },
    );
}

#[test]
fn a_quorum_that_breaks_while_the_third_node_is_awaited_still_starts_the_client() {
    let mut startup = startup();
    let [whole, broken] =
        [Voter, Down].map(|kind| snapshot([(Voter, 1), (kind, 1), (Down, NEVER)], at(1)));

    assert_eq!(startup.next(&whole, at(1)), Step::WaitUntil(at(0).after(TIME_FOR_ALL)));
    assert_eq!(startup.next(&broken, at(LIMITS[0])), Step::Ready);
}

#[test]
fn a_first_attempt_that_succeeds_just_after_the_deadline_completes_the_quorum() {
    let late = LIMITS[2] + 1;

    let case = Case::run([(Voter, 1), (Voter, late), (Down, 1)]);

    assert_eq!((case.result, case.ended.since(at(0))), (Step::Ready, ms(late)));
}

#[test]
fn a_node_that_has_replied_gets_a_second_more_to_show_its_lists() {
    let silent = snapshot([(Voter, 1), (Voter, 1), (Voter, NEVER)], at(1));
    let unread = Snapshot { unread: silent.connecting, ..silent };
    let steps = |later: [(Snapshot, u64); 2]| {
        let mut startup = startup();
        assert_eq!(startup.next(&silent, at(1)), Step::WaitUntil(at(100)));
        later.map(|(nodes, now)| startup.next(&nodes, at(now)))
    };

    let waits = Step::WaitUntil(at(1_100));
    assert_eq!(steps([(unread, 100), (unread, 1_100)]), [waits, Step::Ready]);
    assert_eq!(steps([(unread, 100), (silent, 300)]), [waits, Step::Ready]);
    assert_eq!(steps([(silent, 99), (silent, 100)])[1], Step::Ready);
}

/// A handshake shows a double before it ends. Giving up then would report a node that is slow.
#[test]
fn a_double_gets_the_time_of_a_first_attempt() {
    let [.., first_attempts] = LIMITS;
    let nodes = [(Voter, 1), (Double, 5_000), (Down, 1)];
    let mut early = snapshot(nodes, at(300));
    early.doubles = early.connecting;
    let mut startup = startup();

    assert_eq!(startup.next(&early, at(300)), Step::WaitUntil(at(first_attempts)));
    assert_eq!(startup.next(&snapshot(nodes, at(5_000)), at(5_000)), Step::NoQuorum(ms(5_000)));
}
