//! Every vote, in every order, with the timeout at every point: checks what a round decides, and
//! when.
//!
//! Trying all cases is cheaper than random ones: four outcomes and the timeout make 4⁵ × 6! = 737
//! 280 rounds of five nodes. The expected verdict is not computed by counting votes, as the round
//! does. Instead the test tries all possible results of the missing replies.

use std::time::Duration;

use redquorum::protocol::lock::message::{Holder, Reply, Unknown};
use redquorum::protocol::lock::round::{Round, Tally};
use redquorum::protocol::lock::{Instant, NodeId, NodeSet, Quorum};

/// The outcomes that a round must tell apart: yes, no with a holder, another no, and unknown.
const OUTCOMES: usize = 4;

fn reply(outcome: usize) -> Reply {
    match outcome {
        0 => Reply::Granted,
        1 => Reply::Held(Holder::UNNAMED),
        2 => Reply::Refused("OOM".into()),
        _ => Reply::Unknown(Unknown::Timeout(Duration::ZERO)),
    }
}

/// What is known of one node's vote at some point of a round.
#[derive(Clone, Copy, PartialEq)]
enum VoteState {
    Yes,
    NotYes,
    Open,
}

/// The definition: a round is reached when every way the open votes could turn out has a majority
/// of yes in each list, out of reach when none has, and pending in between.
fn verdict_by_definition(known: &[VoteState], lists: &[&[usize]]) -> Tally {
    let has_majority = |case: usize| {
        let yes = |node: &&usize| match known[**node] {
            VoteState::Yes => true,
            VoteState::NotYes => false,
            VoteState::Open => case & (1 << **node) != 0,
        };
        lists.iter().all(|list| 2 * list.iter().filter(yes).count() > list.len())
    };
    let cases = 0..1_usize << known.len();
    if cases.clone().all(has_majority) {
        Tally::Reached
    } else if !cases.clone().any(has_majority) {
        Tally::OutOfReach
    } else {
        Tally::Pending
    }
}

/// The verdict by definition for every combination of votes, indexed by the nodes' states as base-3
/// digits.
fn verdicts(nodes: usize, lists: &[&[usize]]) -> Vec<Tally> {
    let states = [VoteState::Yes, VoteState::NotYes, VoteState::Open];
    (0..3_usize.pow(nodes as u32))
        .map(|code| {
            let known: Vec<_> =
                (0..nodes).map(|node| states[code / 3_usize.pow(node as u32) % 3]).collect();
            verdict_by_definition(&known, lists)
        })
        .collect()
}

fn look_up(verdicts: &[Tally], known: &[VoteState]) -> Tally {
    verdicts[known.iter().rev().fold(0, |code, known| code * 3 + *known as usize)]
}

/// Every order of `count` arrivals, by exchange (Heap's algorithm).
fn for_each_order(count: usize, mut visit: impl FnMut(&[usize])) {
    fn exchange(length: usize, order: &mut [usize], visit: &mut impl FnMut(&[usize])) {
        if length <= 1 {
            return visit(order);
        }
        for place in 0..length {
            exchange(length - 1, order, visit);
            order.swap(if length.is_multiple_of(2) { place } else { 0 }, length - 1);
        }
    }
    let mut order: Vec<usize> = (0..count).collect();
    exchange(count, &mut order, &mut visit);
}

/// The effect of an arrival. The number `nodes` is the timeout, after which a silent node is not a
/// yes. A node replies once.
fn learn(known: &mut [VoteState], votes: &[usize], arrival: usize) {
    match known.get_mut(arrival) {
        Some(open @ VoteState::Open) => {
            *open = if votes[arrival] == 0 { VoteState::Yes } else { VoteState::NotYes }
        }
        Some(_) => {}
        None => known
            .iter_mut()
            .filter(|known| **known == VoteState::Open)
            .for_each(|open| *open = VoteState::NotYes),
    }
}

/// Plays one round: the replies, and the timeout, in this order.
fn play(quorum: Quorum, verdicts: &[Tally], votes: &[usize], order: &[usize]) {
    let nodes = votes.len();
    let mut round = Round::new(quorum, Instant::default());
    let mut known = [VoteState::Open; 5];
    let mut expected = Tally::Pending;
    let mut deferrable = 0;

    for arrival in order.iter().copied() {
        deferrable = round.deferrable_votes().unwrap_or(0).max(deferrable);
        let brought = match votes.get(arrival) {
            Some(outcome) => {
                round.record(NodeId::new(arrival), reply(*outcome), Instant::default())
            }
            None => round.expire(Instant::default()),
        };

        assert!(
            !brought || deferrable == 0 || arrival == nodes,
            "slept through: {votes:?}, order {order:?}"
        );
        deferrable = deferrable.saturating_sub(1);
        learn(&mut known[..nodes], votes, arrival);
        let before = expected;
        if before == Tally::Pending {
            expected = look_up(verdicts, &known[..nodes]);
        }
        assert_eq!(round.tally(), expected, "votes {votes:?}, order {order:?}, at {arrival}");
        assert_eq!(brought, expected != before, "votes {votes:?}, order {order:?}, at {arrival}");
    }
    assert_ne!(
        round.tally(),
        Tally::Pending,
        "undecided in the end: votes {votes:?}, order {order:?}"
    );
}

/// Plays every combination of votes in every order; returns how many rounds that were.
fn play_all(nodes: usize, quorum: Quorum, lists: &[&[usize]]) -> usize {
    let verdicts = verdicts(nodes, lists);
    let mut played = 0;
    for_each_order(nodes + 1, |order| {
        for code in 0..OUTCOMES.pow(nodes as u32) {
            let mut votes = [0; 5];
            for (node, vote) in votes.iter_mut().enumerate() {
                *vote = code / OUTCOMES.pow(node as u32) % OUTCOMES;
            }
            play(quorum, &verdicts, &votes[..nodes], order);
            played += 1;
        }
    });
    played
}

/// Rules 5 and 6: a round is decided as soon as no missing reply can change the result, never
/// later, and never twice. Unknown is never a yes.
#[test]
fn every_round_is_decided_at_the_earliest_moment() {
    let all = [0, 1, 2, 3, 4];
    let play_one_list =
        |nodes: usize| play_all(nodes, Quorum::of(nodes).expect("some nodes"), &[&all[..nodes]]);
    let played: Vec<usize> = (1..=5).map(play_one_list).collect();

    assert_eq!(played, [8, 96, 1_536, 30_720, 737_280]);
}

/// The same for every pair of lists with up to four nodes in total: a majority of each decides, and
/// a node in both is asked once and counts in each.
#[test]
fn rounds_during_a_reconfiguration_are_decided_at_the_earliest_moment() {
    let mut played = 0;
    for nodes in 1..=4 {
        let all = (1 << nodes) - 1;
        let pairs = (1..=all).flat_map(|one| (one..=all).map(move |other| (one, other)));
        for (one, other) in pairs.filter(|(one, other)| one | other == all) {
            let list =
                |bits: usize| (0..nodes).filter(|node| bits & (1 << node) != 0).collect::<Vec<_>>();
            let set = |list: &[usize]| list.iter().copied().map(NodeId::new).collect::<NodeSet>();
            let (one, other) = (list(one), list(other));
            let quorum = Quorum::joint(set(&one), set(&other)).expect("two lists");
            played += play_all(nodes, quorum, &[&one, &other]);
        }
    }

    assert_eq!(played, 8 + 4 * 96 + 13 * 1_536 + 40 * 30_720);
}
