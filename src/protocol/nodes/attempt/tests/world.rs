//! A resolver, servers and a clock in memory. They drive an [`Attempt`] as the node layer does, and
//! record what it did.
//!
//! Whenever several events could come next, an [`Order`] picks one.

use std::net::{IpAddr, Ipv4Addr};

use super::super::*;
use crate::protocol::fixtures::ms;

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The address of the client's last connection.
pub(super) const LAST: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 6379);

/// Where a name moves to, and where the seeds find a successor. A healthy server is there.
pub(super) const NEW: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2)), 6379);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Resolver {
    Answers,
    Moves,
    HasNoSuchName,
    Fails,
    Hangs,
}

/// What is at the last address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Server {
    Same,
    /// The same process, which knows neither RESP3 nor wake-ups.
    SameBehindProxy,
    Another,
    /// Another process, which knows none of the client's logins.
    RefusesLogin,
    Silent,
    Down,
}

/// The login that the client's own servers accept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Login {
    New,
    Old,
    Neither,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    Plain,
    /// Sentinels with the servers' password announce the name.
    Sentinel,
    /// The name is that of a seed, which names itself as the primary.
    Cluster,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) resolver: Resolver,
    /// Whether a lookup fails before the resolver does what the case says.
    pub(super) fails_first: bool,
    pub(super) is_lookup_running: bool,
    pub(super) server: Server,
    pub(super) login: Login,
    pub(super) route: Route,
    pub(super) has_left: bool,
}

/// One sequence of choices. [`Order::advance`] steps through all of them, depth first.
#[derive(Debug, Default)]
pub(super) struct Order {
    /// Each choice so far, and the number of its alternatives.
    choices: Vec<(usize, usize)>,
    next: usize,
}

impl Order {
    fn choose(&mut self, alternatives: usize) -> usize {
        if self.next == self.choices.len() {
            self.choices.push((0, alternatives));
        }
        self.next += 1;
        self.choices[self.next - 1].0
    }

    /// Returns `false` after the last order.
    pub(super) fn advance(&mut self) -> bool {
        self.next = 0;
        while let Some((choice, alternatives)) = self.choices.pop() {
            if choice + 1 < alternatives {
                self.choices.push((choice + 1, alternatives));
                return true;
            }
        }
        false
    }
}

/// Whose attempt it is. A seed has one of its own, with its own resolver and past.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Party {
    Node,
    Seed,
}

/// What has happened in the world, in order.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Fact {
    /// The node has begun to ask its cluster seed.
    Search,
    /// The resolver has given these addresses, or none.
    Answered(Vec<SocketAddr>),
    LookupFailed,
    /// The seeds have named the successor by its IP address.
    Announced,
    LoginSent(Party, SocketAddr),
    /// A server at this address, or else a seed, has refused this login.
    Refused(Option<SocketAddr>, Login),
    /// The node has begun its handshake with this server.
    Greeted(SocketAddr, Server),
    /// A timeout came first, although a reply was on its way.
    TooSlow,
}

pub(super) struct World<'a> {
    pub(super) case: Case,
    /// `None` if replies always come before timeouts.
    order: Option<&'a mut Order>,
    pub(super) now: Duration,
    pub(super) facts: Vec<Fact>,
    past: Past,
    seed_past: Past,
}

fn run_of(server: Server) -> Id {
    Id::of(if matches!(server, Server::Same | Server::SameBehindProxy) { b"ours" } else { b"else" })
}

fn error(fault: NodeFault) -> Failed {
    Failed::refused(ServerMessage::new(fault, "an error"))
}

impl<'a> World<'a> {
    /// A client whose connection to [`LAST`] has just ended, and whose provider has a new login.
    pub(super) fn new(case: Case, order: &'a mut Order) -> Self {
        let (mut past, mut seed_past) = (Past::default(), Past::default());
        let mut first = Attempt::new(&mut past, TIMEOUT, STALL_TIMEOUT, false);
        for event in [
            Event::Found("name".into(), Location::Unknown { is_lookup_running: false }),
            Event::Resolved(vec![LAST]),
            Event::Opened,
            Event::Connected(Some(LAST), Some(run_of(Server::Same))),
        ] {
            first.handle(event, Duration::ZERO).unwrap();
        }
        seed_past.last.handle_connected(LAST, Some(run_of(Server::Same)));
        if case.has_left {
            past.last.handle_left();
        }
        Self { case, order: Some(order), now: Duration::ZERO, facts: Vec::new(), past, seed_past }
    }

    /// Runs one of the node's attempts.
    pub(super) fn connect(&mut self) -> Result<(), Failed> {
        self.now = Duration::ZERO;
        let mut past = std::mem::take(&mut self.past);
        let result = self.drive(&mut Attempt::new(&mut past, TIMEOUT, STALL_TIMEOUT, true));
        self.past = past;
        result
    }

    /// Runs a further attempt, in which the resolver is dead and the same server is at the last
    /// address.
    pub(super) fn connect_without_resolver(&mut self) -> Result<(), Failed> {
        self.case.resolver = Resolver::Fails;
        self.case.server = Server::Same;
        self.order = None;
        self.connect()
    }

    fn pick<T>(&mut self, mut alternatives: Vec<T>) -> T {
        let index = self.order.as_mut().map_or(0, |order| order.choose(alternatives.len()));
        alternatives.swap_remove(index)
    }

    fn drive(&mut self, attempt: &mut Attempt<'_>) -> Result<(), Failed> {
        let mut progress_at = Duration::ZERO;
        for _ in 0..100 {
            let login = if attempt.refusal().is_some() { Login::Old } else { Login::New };
            let event = if attempt.step() == Step::Find {
                self.find(login)
            } else {
                self.next_event(
                    Party::Node,
                    attempt,
                    login,
                    Duration::ZERO,
                    progress_at + STALL_TIMEOUT,
                )
            };

            if !matches!(
                event,
                Event::Timeout | Event::LookupFailed(_) | Event::Failed(Setback::Unreachable, _)
            ) {
                progress_at = self.now;
            }

            let is_connected = matches!(event, Event::Connected(..));
            let is_over = matches!(event, Event::Stalled(_)) || self.now >= TIMEOUT;
            attempt.handle(event, self.now)?;
            assert!(!is_over, "the attempt outlasts its time: {:?}, {:?}", self.case, self.facts);
            if is_connected {
                return Ok(());
            }
        }
        panic!("the attempt does not end: {:?}, {:?}", self.case, self.facts);
    }

    fn find(&mut self, login: Login) -> Event {
        let by_name = Event::Found(
            "name".into(),
            Location::Unknown { is_lookup_running: self.case.is_lookup_running },
        );

        match self.case.route {
            _ if self.facts.last() == Some(&Fact::Announced) => {
                Event::Found("successor".into(), Location::Known(vec![NEW]))
            }
            Route::Sentinel if login != self.case.login => {
                self.facts.push(Fact::Refused(None, login));
                Event::Failed(Setback::Other, error(NodeFault::LoginRefused))
            }
            Route::Plain | Route::Sentinel => by_name,
            Route::Cluster => {
                self.facts.push(Fact::Search);
                let mut past = std::mem::take(&mut self.seed_past);
                let asked = self.ask_seed(&mut past, by_name, login);
                self.seed_past = past;
                match asked {
                    Ok(location) => Event::Found("name".into(), location),
                    Err(failed) => Event::Failed(Setback::Other, failed),
                }
            }
        }
    }

    /// A seed that the resolver has led to only checks the login. The node's own dial then meets
    /// the case's server.
    fn ask_seed(
        &mut self,
        past: &mut Past,
        mut event: Event,
        login: Login,
    ) -> Result<Location, Failed> {
        let started = self.now;
        let mut attempt = Attempt::new(past, STALL_TIMEOUT, STALL_TIMEOUT, false);
        for _ in 0..100 {
            attempt.handle(event, self.now - started)?;
            let addresses = attempt.target().addresses.clone();
            let is_vouched = !attempt.target().requires_run_id();
            match attempt.step() {
                Step::Dial if is_vouched && login != self.case.login => {
                    self.facts.push(Fact::Refused(None, login));
                    return Err(error(NodeFault::LoginRefused));
                }
                Step::Dial if is_vouched => return Ok(Location::Known(addresses)),
                Step::Greet => return Ok(Location::Remembered(addresses, run_of(Server::Same))),
                _ => event = self.next_event(Party::Seed, &attempt, login, started, Duration::MAX),
            }
        }
        panic!("the seed's attempt does not end: {:?}, {:?}", self.case, self.facts);
    }

    /// Lets one of the resolver, the step, the seeds and the timers come first.
    fn next_event(
        &mut self,
        party: Party,
        attempt: &Attempt<'_>,
        login: Login,
        started: Duration,
        stalls_at: Duration,
    ) -> Event {
        let due = started + attempt.poll_timeout();
        let mut events = Vec::from_iter(
            self.resolver_reply(attempt).into_iter().chain(self.perform(party, attempt, login)),
        );
        if due.min(stalls_at) <= self.now + ms(10) {
            events.clear();
        }

        let is_fallback_due =
            attempt.step() == Step::LookUp && due < stalls_at.min(started + STALL_TIMEOUT);
        let slowness = (!events.is_empty() && !is_fallback_due).then_some(Fact::TooSlow);
        events.push((
            if due <= stalls_at { Event::Timeout } else { Event::Stalled(STALL_TIMEOUT) },
            slowness,
        ));
        if self.case.route == Route::Sentinel && !self.facts.contains(&Fact::Announced) {
            events.push((Event::Replaced, Some(Fact::Announced)));
        }

        let (event, fact) = self.pick(events);
        self.facts.extend(fact);
        self.now = match event {
            Event::Timeout | Event::Stalled(_) => due.min(stalls_at).max(self.now),
            _ => self.now + ms(10),
        };
        if matches!(event, Event::LookupFailed(_)) {
            self.case.fails_first = false;
        }
        event
    }

    fn resolver_reply(&self, attempt: &Attempt<'_>) -> Option<(Event, Option<Fact>)> {
        let answer = |addresses: Vec<_>| {
            (Event::Resolved(addresses.clone()), Some(Fact::Answered(addresses)))
        };
        let failure = (Event::LookupFailed(error(NodeFault::Unresolved)), Some(Fact::LookupFailed));
        let is_waiting = attempt.step() == Step::LookUp;
        match self.case.resolver {
            _ if !attempt.awaits_resolver() => None,
            _ if self.case.fails_first && is_waiting => Some(failure),
            Resolver::Answers => Some(answer(vec![LAST])),
            Resolver::Moves => Some(answer(vec![NEW])),
            Resolver::HasNoSuchName => Some((
                Event::NoSuchName(error(NodeFault::Unresolved)),
                Some(Fact::Answered(Vec::new())),
            )),
            Resolver::Fails => is_waiting.then_some(failure),
            Resolver::Hangs => None,
        }
    }

    /// Begins a dial or a handshake, and returns the event with which it would end.
    fn perform(
        &mut self,
        party: Party,
        attempt: &Attempt<'_>,
        login: Login,
    ) -> Option<(Event, Option<Fact>)> {
        let target = attempt.target();
        let address = *target.addresses.first().filter(|_| attempt.step() != Step::LookUp)?;
        let mut server = if address == LAST { self.case.server } else { Server::Same };
        // The address may change hands between the seed's connection and the node's.
        if party == Party::Seed && server == Server::Another {
            server = self.pick(vec![Server::Another, Server::Same]);
        }

        let failed = |setback, fault| Event::Failed(setback, error(fault));
        if attempt.step() == Step::Greet {
            self.facts.push(Fact::Greeted(address, server));
            if server == Server::SameBehindProxy && target.wakeup_error.is_none() {
                return Some((failed(Setback::NoWakeups, NodeFault::Other), None));
            }
            return Some((Event::Connected(Some(address), Some(run_of(server))), None));
        }

        self.facts.push(Fact::LoginSent(party, address));
        let is_refused = server == Server::RefusesLogin
            || (server != Server::Another && login != self.case.login);
        let event = match server {
            Server::Silent => return None,
            Server::Down => failed(Setback::Unreachable, NodeFault::NobodyListens),
            Server::SameBehindProxy if target.hello_error.is_none() => {
                failed(Setback::NoHello, NodeFault::UnknownCommand)
            }
            _ if is_refused => {
                return Some((
                    failed(Setback::Other, NodeFault::LoginRefused),
                    Some(Fact::Refused(Some(address), login)),
                ));
            }
            _ if !target.requires_run_id() => Event::Opened,
            _ => Event::Sighted(vec![(address, Sighting::Identified(run_of(server)))]),
        };
        Some((event, None))
    }
}
