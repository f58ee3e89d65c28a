//! Step-by-step tests of one waiter.

use super::claims::FIRST_RETRY;
use super::replies::{FAILOVER_GRACE, UNFINISHED_POLL_PAUSE};
use super::*;
use crate::protocol::fixtures::{at, owner};
use crate::protocol::lock::Quorum;
use crate::protocol::lock::message::Holder;
use crate::protocol::lock::message::HolderValue;
use crate::protocol::lock::round::Round;
use crate::protocol::nodes::rank::{NodeName, rank};
use crate::protocol::waiting::signal::{Signal, Signals};

const C1: ConnectionId = ConnectionId(1);
const C2: ConnectionId = ConnectionId(2);

/// A claim that failed because one holder has the other nodes.
fn held_by_one() -> ClaimFailure {
    ClaimFailure {
        best: true,
        refused: true,
        holder: true,
        remaining: None,
        endless: false,
        foreign: false,
    }
}

/// A waiter on three nodes whose first poll, with owner 1, is ready to be sent to the best-ranked
/// node.
fn asking() -> Waiter {
    let names = [Some(NodeName::of(b"a")), Some(NodeName::of(b"b")), Some(NodeName::of(b"c"))];
    let settings = WaiterSettings {
        client: ClientId::from_bytes([9; 16]),
        hand_over: Ttl::unchecked(Duration::from_millis(500)),
        reply_timeout: Duration::from_millis(200),
        drift: Drift::default(),
    };
    let ranks = rank(b"k", &names, Quorum::of(3).unwrap());
    let mut waiter = Waiter::new(Key::new(*b"k"), ranks, settings, 7);
    waiter.supply(owner(1), false, true, at(0));
    waiter
}

/// A waiter that got the reservation at 1 ms, and is about to claim.
fn voted() -> Waiter {
    let mut waiter = asking();
    let (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
    waiter.handle_reply(call, C1, Reply::Reserved, at(1));
    waiter
}

/// Takes all sends, admits each on this connection, and returns their call IDs and operations.
fn drain(waiter: &mut Waiter, connection: ConnectionId, now: Instant) -> Vec<(CallId, Operation)> {
    let mut sent = Vec::new();
    while let Some(send) = waiter.poll_send() {
        waiter.handle_sent(send.call, Ok(connection), now);
        sent.push((send.call, send.operation));
    }
    sent
}

/// If the waiter wants to claim the key now, returns whether that claim retries refusing nodes.
fn claimed(waiter: &mut Waiter) -> Option<bool> {
    let Some(Event::Claim(vote)) = waiter.poll_event() else { return None };
    assert_eq!((vote.node, vote.doubt), (waiter.node(), waiter.doubt()));
    Some(vote.retries_refusals)
}

/// Rule 2: after a failed claim, a new owner takes over the queue entry and the reservation. The
/// old owner is never set again. If the connection is unchanged, the old owner needs no release on
/// the queue node.
#[test]
fn a_waiter_uses_a_new_owner_after_a_failed_claim() {
    let mut waiter = voted();
    assert_eq!(claimed(&mut waiter), Some(true));

    waiter.claim_failed(waiter.doubt(), held_by_one(), at(3));
    assert!(waiter.wants_owner());
    waiter.supply(owner(2), false, true, at(3));
    let (call, operation) = drain(&mut waiter, C1, at(3)).remove(0);
    let Operation::Queue { owner: sent, rename_from, .. } = operation else {
        panic!("{operation:?}")
    };
    assert_eq!((sent, rename_from), (owner(2), Some(owner(1))));

    waiter.handle_reply(call, C1, Reply::Reserved, at(4));
    assert!(drain(&mut waiter, C1, at(4)).is_empty(), "the old owner needs no release");
    let due = waiter.poll_timeout().unwrap();
    waiter.handle_timeout(due);
    assert_eq!(claimed(&mut waiter), Some(false));
}

/// Fails the waiter's claims until it yields, and returns their number and the call that yields.
fn claims_until_it_yields(waiter: &mut Waiter, failure: ClaimFailure) -> Option<(u8, CallId)> {
    (1..=20).find_map(|claims| {
        claimed(waiter)?;
        waiter.claim_failed(waiter.doubt(), failure, at(3));
        waiter.supply(owner(claims + 1), false, true, at(3));
        let (call, operation) = drain(waiter, C1, at(3)).pop()?;
        if let Operation::Queue { yields: true, rename_from, score, .. } = operation {
            assert_eq!(
                (rename_from, score),
                (Some(owner(claims)), Some(1)),
                "only the holder is before it"
            );
            return Some((claims, call));
        }
        waiter.handle_reply(call, C1, Reply::Reserved, at(4));
        waiter.handle_timeout(waiter.poll_timeout()?);
        None
    })
}

/// A reservation keeps the holder from restoring its key on the queue node. So after its second
/// failed claim, the waiter leaves the key free for three round trips.
#[test]
fn a_waiter_yields_to_a_holder_that_stays() {
    let mut waiter = voted();
    let (claims, call) = claims_until_it_yields(&mut waiter, held_by_one()).expect("it yields");
    assert_eq!(claims, 2);

    let position = Position {
        before: 0,
        ahead: None,
        score: 0,
        entered: true,
        time: 0,
        holder: None,
        unfinished: false,
        was_in_use: false,
    };
    waiter.node.had_entry = true;
    waiter.handle_reply(call, C1, Reply::Queued(Box::new(position.clone())), at(103));
    assert_eq!(waiter.poll_event(), Some(Event::Queued { position, dropped: false }));
    assert_eq!(waiter.poll_timeout(), Some(at(403)));
    waiter.handle_timeout(at(403));
    let (call, operation) = drain(&mut waiter, C1, at(403)).remove(0);
    assert!(matches!(operation, Operation::Queue { yields: false, .. }));
    waiter.handle_reply(call, C1, Reply::Reserved, at(503));
    assert_eq!(claimed(&mut waiter), Some(false), "no release is under way, so refusals are final");

    let pauses =
        [0, 200].map(|millis| waiter.yield_pause(Duration::from_millis(millis)).as_millis());
    assert_eq!(pauses, [2, 500], "at least the backoff, and at most a reservation");
}

#[test]
fn a_waiter_keeps_its_reservation_if_no_holder_can_use_the_key() {
    let expiring = ClaimFailure { remaining: Some(Duration::from_millis(500)), ..held_by_one() };
    let endless = ClaimFailure { endless: true, ..held_by_one() };
    for failure in
        [expiring, endless, ClaimFailure { holder: false, refused: false, ..held_by_one() }]
    {
        assert_eq!(claims_until_it_yields(&mut voted(), failure), None, "{failure:?}");
    }
}

/// Another library's release sends no wake-up, so no pause exceeds the poll interval for such a
/// holder.
#[test]
fn a_waiter_retries_often_while_the_holder_is_foreign() {
    let mut waiter = voted();
    let mut round = Round::new(Quorum::of(3).unwrap(), at(0));
    round.record(
        NodeId::new(0),
        Reply::Held(held_for(9_000, HolderValue::read(b"other")).unwrap()),
        at(1),
    );
    assert!(waiter.claim_failure(&round).foreign);

    let failure = ClaimFailure { foreign: true, ..held_by_one() };
    let (_, call) = claims_until_it_yields(&mut waiter, failure).expect("it yields");
    waiter.handle_reply(call, C1, Reply::Queued(Box::new(position(0, None))), at(300));
    assert_eq!(waiter.poll_timeout(), Some(at(400)));
    waiter.failed_claims.count = 20;
    assert_eq!(waiter.retry_pause(), FOREIGN_HOLDER_POLL_INTERVAL);
}

/// If the client handles a poll's timeout late, it may not have read the reply yet. It waits once
/// more instead of failing over.
#[test]
fn a_timeout_that_is_handled_late_causes_no_failover() {
    let mut waiter = asking();
    drain(&mut waiter, C1, at(0));

    waiter.handle_timeout(at(250));
    assert!(!waiter.wants_owner());
    assert!(drain(&mut waiter, C1, at(250)).is_empty());
    assert_eq!(waiter.poll_timeout(), Some(at(450)));

    waiter.handle_timeout(at(460));
    assert!(waiter.wants_owner(), "the client was in time, and the node was silent");
}

/// A waiter that takes over the polling for its client sends a due poll at once, because the poll
/// shows that the client is alive.
#[test]
fn a_waiter_that_takes_over_polling_sends_a_due_poll_at_once() {
    for polls in [false, true] {
        let mut waiter = asking();
        waiter.set_polls(polls);
        let (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
        waiter.handle_reply(
            call,
            C1,
            Reply::Queued(Box::new(Position {
                before: 3,
                ahead: None,
                score: 7,
                entered: true,
                time: 0,
                holder: None,
                unfinished: false,
                was_in_use: false,
            })),
            at(1),
        );
        waiter.set_leads(false, at(1));
        assert_eq!(waiter.poll_timeout(), None);

        let mut signals = Signals::default();
        signals.add(crate::protocol::waiting::signal::Signal::Leads(Some(at(90))));
        waiter.handle_signals(&signals, at(100));

        assert_eq!(waiter.poll_timeout(), Some(at(100)));
    }
}

/// The pauses between failed claims grow, but never exceed half the reservation's TTL.
#[test]
fn the_first_waiter_retries_its_claim_while_its_reservation_lasts() {
    for hand_over in [100, 500] {
        let mut waiter = asking();
        waiter.settings.hand_over = Ttl::unchecked(Duration::from_millis(hand_over));
        let (mut call, _) = drain(&mut waiter, C1, at(0)).remove(0);
        waiter.handle_reply(call, C1, Reply::Reserved, at(0));
        let mut longest = 0;
        for round in 2..20 {
            let now = at(u64::from(round) * 1_000);
            waiter.claim_failed(waiter.doubt(), held_by_one(), now);
            waiter.supply(owner(round), false, true, now);
            (call, _) = drain(&mut waiter, C1, now).remove(0);
            waiter.handle_reply(call, C1, Reply::Reserved, now);
            let due = waiter.poll_timeout().unwrap();
            longest = longest.max(due.since(now).as_millis() as u64);
            waiter.handle_timeout(due);
        }
        assert_eq!(longest, hand_over / 2);
    }
}

/// Rule 4: if the queue entry moves to a new owner on another connection, the old owner is released
/// with a cleanup.
#[test]
fn changing_the_owner_on_another_connection_releases_the_old_owner() {
    let mut waiter = voted();
    waiter.claim_failed(waiter.doubt(), held_by_one(), at(3));
    waiter.supply(owner(2), false, true, at(3));
    let (call, _) = drain(&mut waiter, C2, at(3)).remove(0);

    waiter.handle_reply(call, C2, Reply::Reserved, at(4));

    let send = waiter.poll_send().expect("a release");
    assert_eq!(send.operation.owner(), Some(owner(1)));
    assert!(send.operation.releases() && send.cleanup.is_some());
}

/// If the queue node is silent, the waiter releases any entry that it may have there, and moves to
/// the next node in the ranking.
#[test]
fn a_waiter_fails_over_from_a_silent_queue_node() {
    let mut waiter = asking();
    let first = waiter.node();
    drain(&mut waiter, C1, at(0));

    waiter.handle_timeout(at(200));

    let (_, operation) = drain(&mut waiter, C1, at(200)).remove(0);
    assert!(operation.releases() && operation.owner() == Some(owner(1)));
    assert!(waiter.wants_owner() && waiter.node() != first);
    waiter.supply(owner(2), false, true, at(200));
    drain(&mut waiter, C1, at(200));
    waiter.handle_timeout(at(400));
    drain(&mut waiter, C1, at(400));
    assert!(matches!(waiter.poll_event(), Some(Event::Unable(_))), "there is no third");
}

/// Giving up sends one release, except during a claim, which the lease undoes.
#[test]
fn a_waiter_that_gives_up_sends_one_release() {
    let mut waiter = asking();
    let (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
    let position = Position {
        before: 3,
        ahead: None,
        score: 77,
        entered: true,
        time: 0,
        holder: None,
        unfinished: false,
        was_in_use: false,
    };
    waiter.handle_reply(call, C1, Reply::Queued(Box::new(position)), at(1));
    waiter.give_up();
    assert_eq!(drain(&mut waiter, C1, at(2)).len(), 1);
    waiter.give_up();
    assert!(waiter.poll_send().is_none());

    let mut claiming = asking();
    drain(&mut claiming, C1, at(0));
    claiming.handle_wake();
    claiming.give_up();
    assert!(claiming.poll_send().is_none());
}

/// If the first waiter's claims keep failing although nobody seems to hold the lock, it eventually
/// gives up its reservation but keeps its position. The choice is random, so the first waiters of
/// two queues cannot block each other forever.
#[test]
fn repeated_split_votes_make_a_waiter_give_up_its_reservation() {
    for refused in [true, false] {
        let mut waiter = asking();
        let (mut call, _) = drain(&mut waiter, C1, at(0)).remove(0);
        waiter.handle_reply(call, C1, Reply::Reserved, at(0));
        let claim_failure = ClaimFailure { holder: false, refused, ..held_by_one() };
        let mut kept = 0;
        let given_back = loop {
            let now = at(1_000 * (u64::from(kept) + 1));
            waiter.claim_failed(waiter.doubt(), claim_failure, now);
            if !waiter.wants_owner() {
                break drain(&mut waiter, C1, now);
            }
            kept += 1;
            waiter.supply(owner(kept + 1), false, true, now);
            (call, _) = drain(&mut waiter, C1, now).remove(0);
            waiter.handle_reply(call, C1, Reply::Reserved, now);
            waiter.handle_timeout(waiter.poll_timeout().unwrap());
        };

        assert!((7..40).contains(&kept), "{kept}");
        let hands_over = matches!(given_back[0].1, Operation::HandOver { .. });
        assert_eq!(hands_over, !refused, "no client in the way: the next may reach more nodes");
        let back = waiter.poll_timeout().unwrap();
        waiter.handle_timeout(back);
        let left = drain(&mut waiter, C1, back);
        assert_eq!(left.len(), usize::from(refused), "it has left the queue for good: {left:?}");
        assert!(waiter.wants_owner());
    }
}

fn position(before: u32, holder: Option<Holder>) -> Position {
    Position {
        before,
        ahead: None,
        score: 7,
        entered: false,
        time: 0,
        holder,
        unfinished: false,
        was_in_use: false,
    }
}

fn held_for(millis: u64, value: HolderValue) -> Option<Holder> {
    Some(Holder { value, remaining: Some(Duration::from_millis(millis)) })
}

/// A waiter that has been queued on the best node since 1 ms.
fn queued_waiter(polls: bool, position: Position) -> Waiter {
    let mut waiter = asking();
    waiter.set_polls(polls);
    let (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
    waiter.handle_reply(call, C1, Reply::Queued(Box::new(position)), at(1));
    waiter
}

/// A waiter that has been queued on the second-ranked node since 500 ms, because the best-ranked
/// node is silent.
fn at_the_second() -> Waiter {
    let mut waiter = asking();
    drain(&mut waiter, C1, at(0));
    waiter.handle_timeout(at(200));
    waiter.supply(owner(2), false, true, at(500));
    let calls = drain(&mut waiter, C1, at(500));
    let (call, _) = calls.into_iter().find(|(_, operation)| !operation.releases()).expect("a look");
    waiter.handle_reply(call, C1, Reply::Queued(Box::new(position(0, None))), at(501));
    waiter.poll_event();
    waiter
}

/// Whether the waiter sends exactly one poll now.
fn asks(waiter: &mut Waiter) -> bool {
    let sent = drain(waiter, C1, at(900));
    assert!(
        sent.len() <= 1 && sent.iter().all(|(_, operation)| operation.name() == "queue"),
        "{sent:?}"
    );
    !sent.is_empty()
}

/// A node that connects after the wait began may rank best. The waiter moves there after its next
/// poll.
#[test]
fn nodes_that_connect_later_are_ranked() {
    let names = [Some(NodeName::of(b"a")), Some(NodeName::of(b"b")), Some(NodeName::of(b"c"))];
    let quorum = Quorum::of(3).unwrap();
    let ranks = rank(b"k", &names, quorum);
    let best = ranks.as_slice()[0];
    let mut known = names;
    known[best.index()] = None;
    let mut waiter = queued_waiter(false, position(0, None));
    waiter.poll_event();
    waiter.node.ranks = rank(b"k", &known, quorum);
    waiter.node.rank = 0;
    assert!(
        waiter.node() != best && !waiter.wants_back(at(60_000)),
        "as far as it knows, it is at the best"
    );

    waiter.rank_anew(ranks);

    assert!(waiter.node() != best && waiter.wants_back(at(60_000)));
    waiter.handle_usable(best, at(60_000));
    assert!(waiter.wants_owner() && waiter.node() == best);
}

/// A waiter that does not poll for its client learns of a new ranking only when its claim fails. If
/// the new top-ranked node replied to that claim, the waiter must move there instead of keeping its
/// reservation forever.
#[test]
fn a_waiter_uses_the_current_node_ranking_after_a_failed_claim() {
    let names: Vec<_> = (0..3u8).map(|node| Some(NodeName::of(&[node]))).collect();
    let ranks = rank(b"k", &names, Quorum::of(3).unwrap());
    let [best, second] = [ranks.as_slice()[0], ranks.as_slice()[1]];
    let mut waiter = queued_waiter(false, position(0, None));
    waiter.poll_event();
    waiter.node.ranks = Ranks::default().and(second).and(best);
    waiter.node.rank = 0;
    waiter.handle_wake();
    assert!(matches!(waiter.poll_event(), Some(Event::Claim(vote)) if vote.node == second));
    let mut round = Round::new(Quorum::of(3).unwrap(), at(0));
    round.record(best, Reply::Granted, at(1));
    assert!(waiter.claim_failure(&round).best);

    waiter.rank_anew(ranks);

    assert!(!waiter.claim_failure(&round).best);
}

/// If a node drops out of the top ranks because its marker changed, releases no longer check it for
/// waiters. So its waiters move to the top-ranked node.
#[test]
fn a_waiter_leaves_a_node_that_drops_out_of_the_top_ranks() {
    let names: Vec<_> = (0..3u8).map(|node| Some(NodeName::of(&[node]))).collect();
    let quorum = Quorum::of(3).unwrap();
    let ranks = rank(b"k", &names, quorum);
    let worst = quorum.all().find(|node| !ranks.as_slice().contains(node)).unwrap();
    let mut waiter = queued_waiter(false, position(0, None));
    waiter.poll_event();
    waiter.node.ranks = Ranks::default().and(worst);
    waiter.node.rank = 0;

    waiter.rank_anew(ranks);

    assert_eq!((waiter.node(), waiter.better()), (worst, ranks.set()));
    assert!(waiter.wants_back(at(60_000)));
}

/// A waiter polls once a second. Without wake-ups, the n-th waiter polls every n × 50 ms. The first
/// two waiters also poll 1 ms after the key expires. If another library holds the key, the first
/// waiter polls every 100 ms.
#[test]
fn the_poll_interval_depends_on_the_queue_position_and_the_holder() {
    let ours = || HolderValue::Owner(owner(8));
    let other = || HolderValue::Foreign((*b"x").into());
    let poll_interval = (1_010, 1_050);

    for (polls, before, holder, (least, most)) in [
        (false, 0, None, poll_interval),
        (false, 5, held_for(300, ours()), poll_interval),
        (false, 0, held_for(300, ours()), (301, 301)),
        (false, 1, held_for(300, ours()), (301, 301)),
        (false, 0, held_for(9_000, ours()), poll_interval),
        (false, 0, held_for(9_000, other()), (100, 100)),
        (false, 0, held_for(40, other()), (41, 41)),
        (false, 1, held_for(9_000, other()), poll_interval),
        (false, u32::MAX, held_for(300, ours()), poll_interval),
        (true, u32::MAX, None, (1_000, 1_000)),
        (true, 0, None, (50, 50)),
        (true, 3, None, (200, 200)),
        (true, 19, None, (1_000, 1_000)),
        (true, 500, None, (1_000, 1_000)),
    ] {
        let waiter = queued_waiter(polls, position(before, holder.clone()));
        let pause = waiter.poll_timeout().expect("a look").since(at(1)).as_millis() as u64;
        assert!(
            (least..=most).contains(&pause),
            "polls {polls}, {before} before, {holder:?}: {pause} ms"
        );
    }
}

/// A key without a TTL on the queue node may exist only there, so that the lock is really free. The
/// first waiter therefore claims once a second without a reservation, and keeps its position.
#[test]
fn the_first_waiter_keeps_claiming_while_the_key_has_no_ttl() {
    let endless = |before| Position {
        holder: Some(Holder { value: HolderValue::Owner(owner(8)), remaining: None }),
        ..position(before, None)
    };
    let poll = |waiter: &mut Waiter, position: Position, now: Instant| {
        waiter.handle_timeout(now);
        let (call, _) = drain(waiter, C1, now).remove(0);
        waiter.handle_reply(call, C1, Reply::Queued(Box::new(position)), now);
    };

    let mut waiter = queued_waiter(false, endless(0));
    assert_eq!(waiter.poll_timeout(), Some(at(1_001)));
    poll(&mut waiter, endless(0), at(1_001));
    assert_eq!(claimed(&mut waiter), Some(false));

    for round in 1..4 {
        let now = at(1_001 * round + 5);
        waiter.claim_failed(Doubt::default(), ClaimFailure { endless: true, ..held_by_one() }, now);
        assert!(waiter.wants_owner() && !waiter.needs_pacing(), "its entry goes along");
        waiter.supply(owner(round as u8 + 1), false, true, now);
        let (call, _) = drain(&mut waiter, C1, now).remove(0);
        waiter.handle_reply(call, C1, Reply::Queued(Box::new(endless(0))), now);

        let look_at = waiter.poll_timeout().expect("a look");
        assert!(look_at <= at(1_001 * (round + 1)), "{look_at:?}");
        poll(&mut waiter, endless(0), at(1_001 * (round + 1)));
        assert_eq!(claimed(&mut waiter), Some(false));
    }

    for position in
        [endless(1), position(0, held_for(9_000, HolderValue::Owner(owner(8)))), position(0, None)]
    {
        let mut waiter = queued_waiter(false, endless(0));
        poll(&mut waiter, position.clone(), at(1_051));
        assert_eq!(claimed(&mut waiter), None, "{position:?}");
        poll(&mut waiter, endless(0), at(2_101));
        assert_eq!(claimed(&mut waiter), None, "only since then");
    }
}

/// The first claim after a wake-up starts with plain sets, whose replies never show a TTL. Only a
/// later claim can tell that a key has none.
#[test]
fn a_refused_set_does_not_show_a_key_without_a_ttl() {
    let mut round = Round::new(Quorum::of(3).unwrap(), at(1));
    for node in 0..3 {
        let holder = Holder { value: HolderValue::Owner(owner(8)), remaining: None };
        round.record(NodeId::new(node), Reply::Held(holder), at(2));
    }
    let mut waiter = voted();
    assert_eq!(claimed(&mut waiter), Some(true));
    waiter.claim_failed(waiter.doubt(), waiter.claim_failure(&round), at(2));
    assert_eq!(waiter.retry_pause(), FIRST_RETRY);

    waiter.supply(owner(2), false, true, at(2));
    let (call, _) = drain(&mut waiter, C1, at(2)).remove(0);
    waiter.handle_reply(call, C1, Reply::Reserved, at(3));
    waiter.handle_timeout(at(4));
    assert_eq!(claimed(&mut waiter), Some(false));
    waiter.claim_failed(waiter.doubt(), waiter.claim_failure(&round), at(5));
    assert_eq!(waiter.retry_pause(), STRAY_CLAIM_INTERVAL);
}

/// While other nodes have a key without a TTL, the first waiter keeps its reservation between
/// claims. Otherwise the next waiter would start claiming too.
#[test]
fn the_reservation_is_kept_while_a_key_has_no_ttl() {
    let mut waiter = voted();
    assert!(claimed(&mut waiter).is_some());
    for round in 0..4 {
        let now = at(100 + 1_000 * round);
        waiter.claim_failed(waiter.doubt(), ClaimFailure { endless: true, ..held_by_one() }, now);
        assert!(waiter.wants_owner() && !waiter.needs_pacing(), "its entry goes along");
        waiter.supply(owner(round as u8 + 2), false, true, now);
        let (call, operation) = drain(&mut waiter, C1, now).remove(0);
        let Operation::Queue { hand_over, .. } = operation else { panic!("{operation:?}") };
        assert!(
            hand_over.duration() >= Duration::from_secs(2),
            "the vote outlives the pause: {hand_over:?}"
        );
        waiter.handle_reply(call, C1, Reply::Reserved, now);
        assert_eq!(waiter.poll_timeout(), Some(at(1_100 + 1_000 * round)));
        waiter.handle_timeout(at(1_100 + 1_000 * round));
        assert_eq!(claimed(&mut waiter), Some(false));
    }

    waiter.claim_failed(waiter.doubt(), held_by_one(), at(5_000));
    waiter.supply(owner(9), false, true, at(5_000));
    let (call, _) = drain(&mut waiter, C1, at(5_000)).remove(0);
    waiter.handle_reply(call, C1, Reply::Reserved, at(5_000));
    assert!(waiter.poll_timeout() <= Some(at(5_250)), "a holder with an end is asked for as usual");
}

/// The reply to a poll can arrive between the wake-up and the claim. The claim's record of
/// unanswered writes must include that reply.
#[test]
fn a_poll_answered_between_wake_up_and_claim_counts_as_answered() {
    for answered in [false, true] {
        let mut waiter = asking();
        let (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
        waiter.handle_signals(&Signals { woken: true, ..Signals::default() }, at(1));
        if answered {
            waiter.handle_reply(call, C1, Reply::Queued(Box::new(position(0, None))), at(2));
        }
        let Some(Event::Claim(vote)) = waiter.poll_event() else { panic!("no claim") };
        assert_eq!(vote.doubt.is_answered(), answered);
    }
}

/// Of a client's waiters for a key, only the one that polls for all has a poll timer. A new waiter
/// assumes that role until it is told otherwise.
#[test]
fn only_the_waiter_that_polls_for_its_client_has_a_timer() {
    let mut waiter = queued_waiter(false, position(3, None));
    assert!(waiter.leads() && waiter.poll_timeout().is_some());
    waiter.set_leads(false, at(1));
    assert!(!waiter.leads() && waiter.poll_timeout().is_none());
    waiter.set_leads(true, at(2));
    assert_eq!((waiter.leads(), waiter.poll_timeout()), (true, Some(at(2))));
}

/// A poll that could not skip all dead entries is repeated soon, but after at least a millisecond.
#[test]
fn a_poll_that_did_not_skip_all_dead_entries_is_repeated_soon() {
    for polls in [false, true] {
        let waiter = queued_waiter(polls, Position { unfinished: true, ..position(3, None) });
        let pause = waiter.poll_timeout().expect("a look").since(at(1));
        assert!((UNFINISHED_POLL_PAUSE..=2 * UNFINISHED_POLL_PAUSE).contains(&pause), "{pause:?}");
    }
}

/// Rule 10: no reply makes a waiter panic, or poll more than once a millisecond.
#[test]
fn no_poll_reply_causes_a_panic_or_a_busy_loop() {
    let numbers = [0, 1, 2, u64::from(u32::MAX) - 1, u64::from(u32::MAX), u64::MAX - 1, u64::MAX];
    let lives = [Duration::ZERO, Duration::from_nanos(1), Duration::MAX];
    let holders = lives
        .map(|left| Some(Holder { value: HolderValue::Owner(owner(8)), remaining: Some(left) }));
    let holders = [None, Some(Holder::UNNAMED)].into_iter().chain(holders);

    for holder in holders {
        for (before, score) in
            numbers.iter().flat_map(|before| numbers.map(|score| (*before, score)))
        {
            for polls in [false, true] {
                for entered in [false, true] {
                    let mut waiter = asking();
                    waiter.set_polls(polls);
                    let mut now = at(1);
                    for _ in 0..3 {
                        let before = before as u32;
                        let unfinished = holder.is_none() && entered;
                        let position = Position {
                            before,
                            ahead: None,
                            score,
                            entered,
                            time: score,
                            holder: holder.clone(),
                            unfinished,
                            was_in_use: false,
                        };

                        let (call, _) = drain(&mut waiter, C1, now).remove(0);
                        waiter.handle_reply(
                            call,
                            C1,
                            Reply::Queued(Box::new(position.clone())),
                            now,
                        );

                        assert!(
                            matches!(waiter.poll_event(), Some(Event::Queued { .. })),
                            "{position:?}"
                        );
                        let due = waiter.poll_timeout().expect("a look");
                        let pause = due.since(now);
                        assert!(
                            pause >= Duration::from_millis(1) && pause <= POLL_INTERVAL,
                            "{position:?}: {pause:?}"
                        );

                        now = due;
                        waiter.handle_timeout(now);
                    }
                }
            }
        }
    }
}

/// A newly created queue entry is reported as having been dropped only if the waiter already had an
/// entry before.
#[test]
fn a_recreated_queue_entry_is_reported_as_dropped() {
    let mut waiter = asking();
    for (entered, dropped) in [(true, false), (false, false), (true, true)] {
        let (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
        let position = Position { entered, ..position(1, None) };
        waiter.handle_reply(call, C1, Reply::Queued(Box::new(position.clone())), at(1));
        assert_eq!(waiter.poll_event(), Some(Event::Queued { position, dropped }));
        waiter.handle_nudge(at(2));
    }
}

#[test]
fn a_waiter_retries_a_higher_ranked_node_after_two_seconds() {
    let best = queued_waiter(false, position(0, None));
    assert!(best.better().is_empty() && !best.wants_back(at(60_000)));

    let second = at_the_second();
    assert_eq!(second.node(), best.node.ranks.as_slice()[1]);
    assert_eq!(second.better().min(), Some(best.node()));
    assert!(!second.wants_back(at(2_499)) && second.wants_back(at(2_500)));
}

/// When a node is usable again, waiters on lower-ranked nodes move there. Of the waiters already
/// queued on it, only the one that polls for its client reacts, with a poll.
#[test]
fn a_waiter_moves_to_a_recovered_node_only_if_it_ranks_higher() {
    let ranks = asking().node.ranks;
    let [best, own] = ranks.as_slice() else { panic!("two of three may keep a queue") };

    let mut waiter = at_the_second();
    waiter.handle_usable(*best, at(900));
    assert!(waiter.wants_owner() && waiter.node() == *best);
    assert!(
        drain(&mut waiter, C1, at(900)).iter().all(|(_, operation)| operation.releases()),
        "it leaves"
    );

    for leads in [true, false] {
        let mut waiter = at_the_second();
        waiter.set_leads(leads, at(5_000));
        waiter.handle_usable(*own, at(900));
        assert_eq!(asks(&mut waiter), leads);
    }

    let mut waiter = queued_waiter(false, position(0, None));
    waiter.handle_usable(*own, at(900));
    assert!(!asks(&mut waiter) && !waiter.wants_owner(), "a worse one");
    waiter.handle_nudge(at(900));
    assert!(asks(&mut waiter), "a nudge is worth a look");
}

#[test]
fn an_early_timer_sends_no_poll() {
    let mut waiter = queued_waiter(true, position(0, None));
    waiter.handle_timeout(at(50));
    assert!(!asks(&mut waiter));
    waiter.handle_timeout(at(51));
    assert!(asks(&mut waiter));
}

/// After one unanswered poll, the waiter retries the node after a grace period. After a second one,
/// it moves to the next node.
#[test]
fn a_waiter_fails_over_only_after_two_unanswered_polls() {
    let mut waiter = queued_waiter(true, position(0, None));
    waiter.handle_timeout(at(51));
    assert!(asks(&mut waiter));
    waiter.handle_timeout(at(251));
    assert_eq!(waiter.poll_timeout(), Some(at(251).after(FAILOVER_GRACE)));
    assert!(!waiter.wants_owner());

    waiter.handle_timeout(at(251).after(FAILOVER_GRACE));
    assert!(asks(&mut waiter));
    waiter.handle_timeout(at(900));
    assert!(waiter.wants_owner());
    assert_eq!(waiter.node(), waiter.node.ranks.as_slice()[1]);
}

/// A temporary refusal by the queue node is treated like a timeout. A permanent refusal is reported
/// to the caller.
#[test]
fn a_temporary_refusal_causes_failover_and_a_permanent_one_is_reported() {
    let refusals = [
        Reply::Refused("BUSY".into()),
        Reply::Unknown(Unknown::Error("MISCONF in a script".into())),
        Reply::Unknown(Unknown::Garbled("what".into())),
        Reply::Granted,
    ];
    for refusal in refusals {
        let mut waiter = queued_waiter(true, position(0, None));
        for now in [51, 452] {
            waiter.handle_timeout(at(now));
            let (call, _) = drain(&mut waiter, C1, at(now)).remove(0);
            waiter.handle_reply(call, C1, refusal.clone(), at(now));
        }
        assert_eq!(waiter.node(), waiter.node.ranks.as_slice()[1], "{refusal:?}");

        drain(&mut waiter, C1, at(452));
        waiter.supply(owner(2), false, true, at(453));
        let sent = waiter.poll_send().expect("it enters").operation;
        assert!(
            matches!(sent, Operation::Queue { score: Some(7), .. }),
            "with its position: {sent:?}"
        );
    }

    for refusal in [Reply::Forbidden("NOPERM".into()), Reply::QueueFull] {
        let mut waiter = queued_waiter(true, position(0, None));
        waiter.handle_timeout(at(51));
        let (call, _) = drain(&mut waiter, C1, at(51)).remove(0);
        waiter.handle_reply(call, C1, refusal.clone(), at(52));
        assert_eq!(waiter.poll_event(), Some(Event::Unable(refusal)));
    }
}

/// A waiter sends nothing until the rate limiter lets it enter a queue, on its current node or on
/// another.
#[test]
fn a_rate_limited_waiter_sends_nothing_until_it_is_signalled() {
    let entering = || {
        let mut waiter = at_the_second();
        let best = waiter.node.ranks.as_slice()[0];
        waiter.handle_usable(best, at(900));
        drain(&mut waiter, C1, at(900));
        assert!(waiter.wants_owner() && waiter.needs_pacing());
        waiter.supply(owner(3), false, false, at(900));
        assert!(!asks(&mut waiter) && !waiter.needs_pacing());
        waiter
    };
    let enter = |waiter: &mut Waiter, node| {
        let mut signals = Signals::default();
        signals.add(Signal::Enter(node));
        waiter.handle_signals(&signals, at(1_000));
    };
    let mut waiter = entering();
    let [best, second] = *waiter.node.ranks.as_slice() else {
        panic!("two of three may keep a queue")
    };
    enter(&mut waiter, best);
    assert!(asks(&mut waiter));

    let mut waiter = entering();
    enter(&mut waiter, second);
    assert!(waiter.wants_owner() && !waiter.needs_pacing() && waiter.node() == second);
    waiter.supply(owner(4), false, false, at(1_000));
    assert!(asks(&mut waiter), "its turn has come already");

    let mut waiter = entering();
    assert_eq!(waiter.poll_timeout(), None);
    waiter.handle_timeout(at(60_000));
    assert!(!asks(&mut waiter), "it waits for its turn, however slow the crowd is");

    let mut waiter = entering();
    waiter.give_up();
    assert!(drain(&mut waiter, C1, at(950)).is_empty(), "there is nothing to leave");
}

#[test]
fn a_waiter_ignores_a_signal_to_move_to_the_node_it_is_queued_on() {
    let mut waiter = queued_waiter(false, position(1, None));
    let mut signals = Signals::default();
    signals.add(Signal::Enter(waiter.node()));
    waiter.handle_signals(&signals, at(900));
    assert!(!waiter.wants_owner() && !asks(&mut waiter));
}

/// `ToSend::leaves` is set for the release of the waiter's current owner, and not for a poll.
#[test]
fn a_waiter_that_gives_up_marks_its_release_as_leaving_the_queue() {
    let mut waiter = asking();
    assert!(waiter.poll_send().is_some_and(|poll| !poll.leaves));
    waiter.handle_sent(CallId(1), Ok(C1), at(0));
    waiter.give_up();
    assert!(waiter.poll_send().is_some_and(|release| release.leaves));
}

/// A waiter leaves a node with a stopped clock immediately, unless that node is the last in the
/// ranking.
#[test]
fn a_waiter_leaves_a_node_with_a_stopped_clock_unless_it_is_the_last() {
    let useless = |waiter: &mut Waiter, node| {
        let mut signals = Signals::default();
        signals.add(Signal::Useless(node));
        waiter.handle_signals(&signals, at(600));
    };
    let mut waiter = queued_waiter(false, position(0, None));
    let [best, second] = *waiter.node.ranks.as_slice() else {
        panic!("two of three may keep a queue")
    };
    useless(&mut waiter, second);
    assert!(!waiter.wants_owner(), "another one");
    useless(&mut waiter, best);
    assert!(waiter.wants_owner() && waiter.node() == second);
    let mut waiter = at_the_second();
    useless(&mut waiter, second);
    assert!(!waiter.wants_owner());
}

#[test]
fn a_poll_has_the_latest_reply_timeout() {
    let mut waiter = queued_waiter(true, position(0, None));
    let adapted = Duration::from_millis(600);
    waiter.set_reply_timeout(adapted);
    waiter.handle_timeout(at(51));
    drain(&mut waiter, C1, at(51));
    assert_eq!(waiter.poll_timeout(), Some(at(651)));
}

/// If a node's send backlog is full, the waiter polls that node again after an eighth of the poll
/// interval.
#[test]
fn a_poll_is_retried_soon_after_a_full_backlog() {
    let mut waiter = queued_waiter(true, position(0, None));
    waiter.handle_timeout(at(51));
    let send = waiter.poll_send().expect("a look");
    waiter.handle_sent(send.call, Err(NotSent::Backlog), at(60));
    let pause = waiter.poll_timeout().expect("a look").since(at(60)).as_millis();
    assert!((126..=131).contains(&pause), "{pause} ms");
    assert!(waiter.doubt().is_answered(), "nothing was sent");
}

#[test]
fn an_entry_that_met_a_full_backlog_is_paced_again() {
    let mut waiter = asking();
    let send = waiter.poll_send().expect("an entry");
    waiter.handle_sent(send.call, Err(NotSent::Backlog), at(0));
    waiter.handle_timeout(at(132));
    assert!(waiter.poll_send().is_none() && waiter.needs_pacing());
}

#[test]
fn replies_for_a_waiters_previous_owners_are_ignored() {
    let mut waiter = asking();
    let (early, _) = drain(&mut waiter, C1, at(0)).remove(0);
    waiter.handle_timeout(at(200));
    waiter.supply(owner(2), false, true, at(300));
    let calls = drain(&mut waiter, C1, at(300));
    waiter.handle_reply(early, C1, Reply::Reserved, at(301));
    assert_eq!(waiter.poll_event(), None);
    assert!(!waiter.doubt().is_answered(), "{calls:?}");

    // A late `handle_sent` for a previous owner's call is ignored too.
    let before = waiter.doubt();
    waiter.handle_sent(early, Ok(C2), at(302));
    assert_eq!(waiter.doubt(), before);
}

/// The summary of a failed claim says whether a higher-ranked node replied, whether any node
/// refused, and whether one holder may have a majority. It also has the shortest remaining TTL.
#[test]
fn a_claim_failure_reports_refusals_holder_and_better_ranked_nodes() {
    let mut round = Round::new(Quorum::of(3).unwrap(), at(0));
    let waiter = at_the_second();
    let best = waiter.node.ranks.as_slice()[0];
    let free = ClaimFailure {
        best: true,
        refused: false,
        holder: false,
        remaining: None,
        endless: false,
        foreign: false,
    };
    assert_eq!(waiter.claim_failure(&round), free);

    let holder = held_for(70, HolderValue::Owner(owner(8))).expect("a holder");
    round.record(best, Reply::Held(holder), at(1));
    let refused = ClaimFailure {
        best: false,
        refused: true,
        holder: true,
        remaining: Some(Duration::from_millis(70)),
        endless: false,
        foreign: false,
    };
    assert_eq!(waiter.claim_failure(&round), refused);
    let first = queued_waiter(false, position(0, None));
    assert!(first.claim_failure(&round).best, "no node is better than the best");
}

/// A waiter that gives up its reservation re-enters after its retry pause, plus up to 40 ms of
/// jitter.
#[test]
fn a_waiter_backs_off_after_giving_up_its_reservation() {
    let mut waiter = voted();
    let claim_failure = ClaimFailure { best: false, ..held_by_one() };
    waiter.claim_failed(waiter.doubt(), claim_failure, at(10));
    let aside = waiter.poll_timeout().expect("a pause").since(at(10));
    assert!(
        aside >= waiter.retry_pause() && aside < waiter.retry_pause() + Duration::from_millis(40),
        "{aside:?}"
    );
}

/// The retry pause after `failures` failed claims. `left` is the holder's remaining TTL in the last
/// of them, in milliseconds.
fn paused(failures: u8, left: Option<u64>) -> Duration {
    let mut waiter = asking();
    waiter.settings.hand_over = Ttl::unchecked(Duration::from_secs(60));
    let (mut call, _) = drain(&mut waiter, C1, at(0)).remove(0);
    waiter.handle_reply(call, C1, Reply::Reserved, at(0));
    for failure in 1..=failures {
        let remaining = left.filter(|_| failure == failures).map(Duration::from_millis);
        waiter.claim_failed(waiter.doubt(), ClaimFailure { remaining, ..held_by_one() }, at(0));
        waiter.supply(owner(failure + 1), false, true, at(0));
        (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
        waiter.handle_reply(call, C1, Reply::Reserved, at(0));
        if failure < failures {
            waiter.handle_timeout(waiter.poll_timeout().expect("a pause"));
        }
    }
    waiter.poll_timeout().expect("a pause").since(at(0))
}

/// The pause between failed claims doubles, but is shortened so that it does not exceed the
/// holder's remaining TTL.
#[test]
fn claim_backoff_does_not_exceed_the_holders_remaining_ttl() {
    let first = paused(1, None);
    assert_eq!(first, FIRST_RETRY);
    assert_eq!((paused(2, None), paused(4, None)), (first * 2, first * 8));
    let two = first.as_millis() as u64 * 2;
    let first_millis = first.as_millis() as u64;
    assert_eq!(paused(4, Some(two)), first * 2, "as long as the key lives is not longer");
    assert_eq!(paused(4, Some(two - 1)), first);
    assert_eq!(paused(4, Some(0)), first);
    assert_eq!(paused(4, Some(first_millis * 100)), first * 8);
    assert_eq!(paused(1, Some(0)), first);
}

#[test]
fn jitter_varies_within_its_limit() {
    let mut waiter = asking();
    let drawn: Vec<_> = (0..100).map(|_| waiter.draw(40)).collect();
    assert!(drawn.iter().all(|number| *number < 40));
    let kinds: std::collections::BTreeSet<_> = drawn.iter().collect();
    assert!(kinds.len() > 30, "{drawn:?}");
    let odd = drawn.iter().filter(|number| *number % 2 == 1).count();
    assert!((30..=70).contains(&odd), "a choice of two is one: {odd}");
}

/// Rule 3: if the command that moves a queue entry to a new owner gets no reply, both owners are
/// released with cleanups.
#[test]
fn an_unanswered_change_of_owner_releases_both_owners() {
    let mut waiter = voted();
    waiter.claim_failed(waiter.doubt(), held_by_one(), at(3));
    waiter.supply(owner(2), false, true, at(3));
    drain(&mut waiter, C1, at(3));

    waiter.handle_timeout(at(203));

    let mut released = Vec::new();
    while let Some(send) = waiter.poll_send() {
        assert!(send.operation.releases() && send.cleanup.is_some(), "{send:?}");
        released.extend(send.operation.owner());
    }
    assert_eq!(released, [owner(1), owner(2)]);
}

/// The claim would use an owner that the failed claim has released (rule 2).
#[test]
fn a_wake_up_after_a_failed_claim_starts_no_claim() {
    let mut waiter = voted();
    waiter.claim_failed(waiter.doubt(), held_by_one(), at(3));
    waiter.handle_wake();
    assert_eq!((claimed(&mut waiter), waiter.wants_owner()), (None, true));
}

/// If a reply and a wake-up arrive in one read, the wake-up can reach the waiter first.
#[test]
fn a_wake_up_that_precedes_the_reply_to_a_yield_starts_a_claim() {
    let mut waiter = voted();
    let (claims, _) = claims_until_it_yields(&mut waiter, held_by_one()).expect("it yields");
    waiter.handle_wake();

    let sent = drain(&mut waiter, C1, at(4));
    assert_eq!(claimed(&mut waiter), Some(true));
    let [(_, release)] = &sent[..] else { panic!("{sent:?}") };
    assert!(release.releases() && release.owner() == Some(owner(claims)), "{release:?}");
}

/// An offer removes the waiter's entry, so only its score keeps it ahead of those that arrive
/// during the claim.
#[test]
fn a_waiter_that_is_offered_a_slot_on_arrival_keeps_its_position_after_a_failed_claim() {
    let mut waiter = asking();
    let (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
    waiter.handle_reply(call, C1, Reply::Offered { slot: 0, score: Some(77) }, at(1));

    for (next, reply) in [(2, Reply::Offered { slot: 0, score: None }), (3, Reply::QueueFull)] {
        waiter.claim_failed(waiter.doubt(), held_by_one(), at(2));
        waiter.supply(owner(next), false, true, at(2));
        let (call, operation) = drain(&mut waiter, C1, at(2)).remove(0);
        assert!(matches!(operation, Operation::Queue { score: Some(77), .. }), "{operation:?}");
        waiter.handle_reply(call, C1, reply, at(2));
    }
}

/// A release looks for waiters only on the best node, so a waiter must not stop at the second.
#[test]
fn a_waiter_moves_to_the_best_of_several_usable_nodes() {
    for number in 0..20 {
        let names: Vec<_> = (0..5).map(|node| Some(NodeName::of(&[number, node]))).collect();
        let ranks = rank(b"k", &names, Quorum::of(5).unwrap());
        let mut waiter = Waiter {
            node: QueueNode { ranks, rank: 2, ..asking().node },
            state: State::Queued { poll: at(1_000) },
            ..asking()
        };
        let mut signals = Signals::default();
        ranks.set().for_each(|node| signals.add(Signal::Usable(node)));

        waiter.handle_signals(&signals, at(10));

        assert_eq!(waiter.node(), ranks.as_slice()[0], "{ranks:?}");
    }
}

#[test]
fn a_waiter_donates_its_turn_only_if_a_long_queue_has_moved_too_fast() {
    for (before, leaves_at, leads, donates) in
        [(4, 89, true, true), (4, 90, true, false), (3, 11, true, false), (4, 89, false, false)]
    {
        let mut waiter = asking();
        let (call, _) = drain(&mut waiter, C1, at(0)).remove(0);
        let position = Position {
            before,
            ahead: None,
            score: 7,
            entered: true,
            time: 0,
            holder: None,
            unfinished: false,
            was_in_use: false,
        };
        waiter.handle_reply(call, C1, Reply::Queued(Box::new(position)), at(10));
        waiter.set_leads(leads, at(1_000));

        waiter.donate_turn(at(leaves_at));
        waiter.donate_turn(at(leaves_at));
        assert_eq!(
            drain(&mut waiter, C1, at(leaves_at)).len(),
            usize::from(donates),
            "{before} ahead, at {leaves_at}"
        );
    }
}
