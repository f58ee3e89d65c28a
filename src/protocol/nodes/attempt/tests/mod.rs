//! The rules of connecting, in every combination of resolver, server, login and route, and in each
//! order of their events.

mod world;

use self::world::{Case, Fact, LAST, Login, NEW, Order, Party, Resolver, Route, Server, World};
use self::world::{STALL_TIMEOUT, TIMEOUT};
use super::*;

fn cases() -> Vec<Case> {
    use Resolver::*;
    use Server::*;
    let mut cases = Vec::new();
    for resolver in [Answers, Moves, HasNoSuchName, Fails, Hangs] {
        for server in [Same, SameBehindProxy, Another, RefusesLogin, Silent, Down] {
            for login in [Login::New, Login::Old, Login::Neither] {
                for route in [Route::Plain, Route::Sentinel, Route::Cluster] {
                    for flags in 0..8 {
                        let [fails_first, is_lookup_running, has_left] =
                            [1, 2, 4].map(|bit| flags & bit != 0);
                        cases.push(Case {
                            resolver,
                            fails_first,
                            is_lookup_running,
                            server,
                            login,
                            route,
                            has_left,
                        });
                    }
                }
            }
        }
    }
    cases
}

/// One attempt in one order of its events.
#[derive(Debug)]
struct History {
    case: Case,
    facts: Vec<Fact>,
    took: Duration,
    result: Result<(), Failed>,
    /// These facts and those of a further attempt, if this one has failed. The resolver is then
    /// dead, and the same server is at the last address, so that attempt shows what the client has
    /// remembered.
    later_facts: Vec<Fact>,
    has_connected_later: bool,
}

/// Each panics at a history that breaks it, and returns whether the history had anything for it to
/// judge.
const RULES: [fn(&History) -> bool; 7] = [
    no_server_is_greeted_unless_the_resolver_or_its_run_id_vouches_for_it,
    a_strangers_refusal_does_not_count,
    no_login_goes_to_an_address_that_was_disowned_or_left,
    the_resolver_has_its_time_before_the_last_address_is_tried,
    the_same_server_is_reached_with_a_known_login_while_the_resolver_is_dead,
    a_name_that_has_moved_is_followed_whatever_is_at_its_last_address,
    the_attempt_ends_in_time_and_its_error_names_a_true_cause,
];

#[test]
fn every_history_keeps_the_rules() {
    let mut judged = [0; RULES.len()];
    for case in cases() {
        let mut order = Order::default();
        loop {
            let mut world = World::new(case, &mut order);
            let result = world.connect();
            let (facts, took) = (world.facts.clone(), world.now);
            let has_connected_later = result.is_err() && world.connect_without_resolver().is_ok();
            let history = History {
                case,
                facts,
                took,
                result,
                later_facts: world.facts,
                has_connected_later,
            };

            for (count, rule) in judged.iter_mut().zip(RULES) {
                *count += usize::from(rule(&history));
            }
            if !order.advance() {
                break;
            }
        }
    }

    assert!(
        judged.iter().all(|count| *count > 100),
        "a rule has judged next to nothing: {judged:?}"
    );
}

/// The resolver's last answer among these facts.
fn answer(facts: &[Fact]) -> Option<&Vec<SocketAddr>> {
    facts
        .iter()
        .rev()
        .find_map(|fact| if let Fact::Answered(addresses) = fact { Some(addresses) } else { None })
}

/// Whether the resolver or the seeds have given this address, by these facts.
fn is_given(address: SocketAddr, facts: &[Fact]) -> bool {
    answer(facts).is_some_and(|addresses| addresses.contains(&address))
        || (address == NEW && facts.contains(&Fact::Announced))
}

fn is_same(server: Server) -> bool {
    matches!(server, Server::Same | Server::SameBehindProxy)
}

fn no_server_is_greeted_unless_the_resolver_or_its_run_id_vouches_for_it(
    history: &History,
) -> bool {
    let facts = &history.facts;
    for (index, fact) in facts.iter().enumerate() {
        if let Fact::Greeted(address, server) = *fact {
            assert!(
                is_given(address, &facts[..index]) || is_same(server),
                "a stranger is greeted: {history:?}"
            );
        }
    }
    facts.iter().any(|fact| matches!(fact, Fact::Greeted(..)))
}

/// Once the true server is back, the old login must still be tried.
fn a_strangers_refusal_does_not_count(
    history @ History { case, facts, result, .. }: &History,
) -> bool {
    let has_met_stranger =
        case.server == Server::RefusesLogin && answer(facts).is_none() && result.is_err();
    let must_succeed = has_met_stranger && case.login == Login::Old && !case.has_left;
    assert!(
        !must_succeed || history.has_connected_later,
        "a stranger's refusal counts: {history:?}"
    );
    must_succeed
}

fn no_login_goes_to_an_address_that_was_disowned_or_left(history: &History) -> bool {
    let History { case, later_facts: facts, .. } = history;
    for (index, fact) in facts.iter().enumerate() {
        let Fact::LoginSent(party, address) = *fact else { continue };
        let before = &facts[..index];
        // A server that is no longer the primary still knows who is.
        let is_left = case.has_left && party == Party::Node;
        let may_fall_back = address == LAST && answer(before).is_none() && !is_left;
        assert!(is_given(address, before) || may_fall_back, "a login goes astray: {history:?}");
    }
    case.has_left || answer(facts).is_some()
}

fn the_resolver_has_its_time_before_the_last_address_is_tried(history: &History) -> bool {
    let first =
        history.facts.iter().find(|fact| !matches!(fact, Fact::Search | Fact::Refused(None, _)));
    let has_fallen_back =
        matches!(first, Some(Fact::LoginSent(..))) && !history.case.is_lookup_running;
    assert!(
        !has_fallen_back || history.took >= lookup_wait(STALL_TIMEOUT),
        "too early: {history:?}"
    );
    has_fallen_back
}

fn the_same_server_is_reached_with_a_known_login_while_the_resolver_is_dead(
    history: &History,
) -> bool {
    let History { case, facts, result, .. } = history;
    let is_dead = matches!(case.resolver, Resolver::Fails | Resolver::Hangs);
    let is_usable = is_same(case.server) && case.login != Login::Neither && !case.has_left;
    let must_succeed = is_dead && is_usable && !facts.contains(&Fact::TooSlow);
    assert!(!must_succeed || result.is_ok(), "the same server is not reached: {history:?}");
    must_succeed
}

fn a_name_that_has_moved_is_followed_whatever_is_at_its_last_address(history: &History) -> bool {
    let History { case, facts, result, .. } = history;
    // A second search looks the seed's name up again.
    let is_only_search = facts.iter().filter(|fact| **fact == Fact::Search).count() <= 1;
    let is_prompt = is_only_search && !facts.contains(&Fact::TooSlow);
    let must_succeed =
        answer(facts) == Some(&vec![NEW]) && case.login != Login::Neither && is_prompt;
    let has_followed = result.is_ok() && matches!(facts.last(), Some(Fact::Greeted(NEW, _)));
    assert!(!must_succeed || has_followed, "the name is not followed: {history:?}");
    must_succeed
}

fn the_attempt_ends_in_time_and_its_error_names_a_true_cause(history: &History) -> bool {
    let History { case, facts, took, result, .. } = history;
    assert!(*took <= TIMEOUT, "too late: {history:?}");
    let Err(failed) = result else { return false };

    let dialed = facts.iter().rev().find_map(|fact| match *fact {
        Fact::LoginSent(_, address) => Some(address),
        _ => None,
    });
    let is_vouched = dialed.is_some_and(|address| is_given(address, facts));
    // Each search has a lookup of its own, and the error may be that of either.
    let searches =
        facts.split(|fact| *fact == Fact::Search).skip(usize::from(case.route == Route::Cluster));
    let answers = Vec::from_iter(searches.map(answer));

    let is_true = match failed.reason.fault() {
        NodeFault::Unresolved => answers.iter().any(|answer| answer.is_none_or(Vec::is_empty)),
        NodeFault::LookupTimeout => answers.contains(&None),
        NodeFault::LoginRefused => {
            let is_stranger = dialed == Some(LAST) && case.server == Server::RefusesLogin;
            let has_no_login = case.login == Login::Neither || is_stranger;
            has_no_login && (is_vouched || facts.contains(&Fact::Refused(None, Login::New)))
        }
        NodeFault::NobodyListens => is_vouched && case.server == Server::Down,
        NodeFault::Timeout => {
            facts.contains(&Fact::TooSlow) || (case.server == Server::Silent && is_vouched)
        }
        _ => false,
    };
    assert!(is_true, "a false cause: {history:?}");
    true
}

#[test]
fn servers_that_keep_redirecting_end_the_attempt() {
    let mut past = Past::default();
    let mut attempt = Attempt::new(&mut past, TIMEOUT, STALL_TIMEOUT, false);
    let found = Event::Found("a".into(), Location::Known(vec![LAST]));
    let mut events = [found, Event::Replaced].into_iter().cycle().take(100);

    let failed = events.find_map(|event| attempt.handle(event, Duration::ZERO).err()).unwrap();

    assert!(
        failed.reason.contains("redirect loop") && failed.reason.contains("a → a"),
        "{failed:?}"
    );
}

/// What a client knows after a connection to the host "old" at [`LAST`].
fn past_with_last_address() -> Past {
    let mut past = Past { name: Some("old".into()), ..Past::default() };
    past.last.handle_connected(LAST, Some(Id::of(b"ours")));
    past
}

fn by_name(name: &str) -> Event {
    Event::Found(name.into(), Location::Unknown { is_lookup_running: false })
}

/// The old primary may still run there, with the very run ID that the client remembers.
#[test]
fn a_last_address_does_not_stand_in_for_a_successor_with_another_name() {
    for (name, is_tried) in [("old", true), ("successor", false)] {
        let mut past = past_with_last_address();
        let mut attempt = Attempt::new(&mut past, TIMEOUT, STALL_TIMEOUT, false);
        attempt.handle(by_name(name), Duration::ZERO).unwrap();
        assert_eq!(
            attempt.poll_timeout() < TIMEOUT,
            is_tried,
            "{name}, while the resolver is silent"
        );

        let result =
            attempt.handle(Event::LookupFailed(Failed::away("an error".into())), Duration::ZERO);

        assert_eq!(result.is_ok(), is_tried, "{name}");
        assert_eq!(attempt.target().addresses.contains(&LAST), is_tried, "{name}");
    }
}

#[test]
fn a_login_at_a_last_address_does_not_replace_the_run_id() {
    let remembered = Event::Found("old".into(), Location::Remembered(vec![LAST], Id::of(b"ours")));
    let lookup_failed = Event::LookupFailed(Failed::away("an error".into()));
    for events in [
        vec![remembered],
        vec![by_name("old"), lookup_failed],
        vec![by_name("old"), Event::Timeout],
    ] {
        let mut past = past_with_last_address();
        let mut attempt = Attempt::new(&mut past, TIMEOUT, STALL_TIMEOUT, false);
        for event in events.clone() {
            attempt.handle(event, Duration::ZERO).unwrap();
        }
        assert_eq!(attempt.step(), Step::Dial);

        let result = attempt.handle(Event::Opened, Duration::ZERO);

        assert!(
            result.is_err() || attempt.step() == Step::LookUp,
            "{events:?}: {:?}",
            attempt.step()
        );
    }
}

/// The number of dials in each of three attempts, on a server that fails every one in this way.
fn dials(setback: Setback, fault: NodeFault) -> [usize; 3] {
    let mut past = Past::default();
    [(); 3].map(|()| {
        let mut attempt = Attempt::new(&mut past, TIMEOUT, STALL_TIMEOUT, true);
        let found = Event::Found("a".into(), Location::Known(vec![LAST]));
        attempt.handle(found, Duration::ZERO).unwrap();
        let failure =
            Event::Failed(setback, Failed::refused(ServerMessage::new(fault, "an error")));
        (1..100).find(|_| attempt.handle(failure.clone(), Duration::ZERO).is_err()).unwrap()
    })
}

#[test]
fn a_second_dial_that_has_not_helped_is_not_repeated_in_later_attempts() {
    assert_eq!(dials(Setback::Dropped, NodeFault::HangsUp), [2, 1, 1]);
    assert_eq!(dials(Setback::MaybeNoHello, NodeFault::Other), [2, 1, 1]);
    assert_eq!(dials(Setback::Other, NodeFault::LoginRefused), [2, 1, 1]);
    assert_eq!(dials(Setback::Other, NodeFault::TooManyClients), [1, 1, 1]);
}
