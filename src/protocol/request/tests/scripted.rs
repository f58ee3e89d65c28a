//! A host with three nodes, whose replies the test chooses.

use std::collections::BTreeMap;

use super::*;
use crate::protocol::load::admission::Admission;
use crate::protocol::load::delay::Delay;
use crate::protocol::lock::message::{Auxiliary, CallId, ClientId, ConnectionId};
use crate::protocol::lock::verdict::Verdict;
use crate::protocol::nodes::rank::Ranks;
use crate::protocol::waiting::cohort::Cohorts;
use crate::protocol::waiting::possible_waiters::Clue;
use crate::protocol::waiting::waiter::ToSend;

const CONNECTION: ConnectionId = ConnectionId(1);

/// The score that the nodes give to each queue entry.
pub const SCORE: u64 = 7;

#[derive(Clone, Debug)]
pub struct Call {
    /// The lease that made the call; `None` for the waiter.
    lease: Option<usize>,
    id: CallId,
    pub node: NodeId,
    pub operation: Operation,
}

pub struct Client {
    pub now: Instant,
    /// The keys that another client holds, and the queues in which a waiter has to wait.
    pub taken: Vec<&'static str>,
    pub contended: Vec<&'static str>,
    /// The keys that rank node 2 first. All others rank node 0 and then node 1.
    pub on_last_node: Vec<&'static str>,
    pub has_queues: bool,
    pub hears_wake_ups: bool,
    pub attempts_in_flight: u32,
    pub owners_left: u8,
    pub suspect: NodeSet,
    pub disconnected: NodeSet,
    pub eligibility: Eligibility,
    pub keeps_evicting: bool,
    /// By how much a restart delay is longer for the keys that are `taken`.
    pub long_lock_excess: Duration,
    pub slowest: RoundTrip,
    pub cohorts: Cohorts,
    pub listening: Option<Owner>,
    pub leases: BTreeMap<usize, Lease>,
    /// The calls that await their replies.
    pub calls: Vec<Call>,
    pub probed: Vec<Key>,
    pub observed: Vec<&'static str>,
}

impl Client {
    /// A client of healthy nodes on which another client holds the keys `taken`.
    pub fn new(taken: &[&'static str]) -> Self {
        Self {
            now: at(0),
            taken: taken.to_vec(),
            contended: Vec::new(),
            on_last_node: Vec::new(),
            has_queues: true,
            hears_wake_ups: true,
            attempts_in_flight: 0,
            owners_left: 100,
            suspect: NodeSet::EMPTY,
            disconnected: NodeSet::EMPTY,
            eligibility: Eligibility::COUNTS,
            keeps_evicting: false,
            long_lock_excess: Duration::ZERO,
            slowest: RoundTrip::default(),
            cohorts: Cohorts::new(ClientId::default()),
            listening: None,
            leases: BTreeMap::new(),
            calls: Vec::new(),
            probed: Vec::new(),
            observed: Vec::new(),
        }
    }

    pub fn start(mut self, spec: Spec) -> Run {
        Run {
            request: Request::start(AdmissionState::None, spec, self.now, &mut self),
            client: self,
        }
    }

    fn usual_reply(&self, operation: &Operation) -> Reply {
        let holder = Holder { value: HolderValue::Owner(owner(127)), remaining: Some(ms(60_000)) };
        match (operation, is_among(operation.key(), &self.taken)) {
            (Operation::Queue { .. }, true) => Reply::Queued(Box::new(Position {
                before: 0,
                ahead: None,
                score: SCORE,
                entered: false,
                time: self.now.as_nanos() / 1_000_000,
                holder: Some(holder),
                unfinished: false,
                was_in_use: false,
            })),
            (Operation::Queue { .. }, false) => Reply::Reserved,
            (_, true) => Reply::Held(holder),
            (_, false) => Reply::Granted,
        }
    }
}

fn is_among(key: &Key, names: &[&str]) -> bool {
    names.iter().any(|name| key == name)
}

impl NodeStates for Client {
    fn is_usable(&self, node: NodeId) -> bool {
        !self.suspect.contains(node)
    }

    fn is_suspect(&self, node: NodeId) -> bool {
        self.suspect.contains(node)
    }
}

impl Host for Client {
    fn now(&self) -> Instant {
        self.now
    }

    fn random(&mut self) -> u64 {
        0
    }

    fn new_owner(&mut self, kind: OwnerKind) -> Option<Owner> {
        self.owners_left = self.owners_left.checked_sub(1)?;
        Some(kind.owner([self.owners_left + 1; 16]))
    }

    fn client(&self) -> ClientId {
        ClientId::default()
    }

    fn hears_wake_ups(&self, _: NodeId) -> bool {
        self.hears_wake_ups
    }

    fn delay_end_for(&self, key: &Key, end: Instant) -> Instant {
        let is_taken = self.taken.iter().any(|name| name.as_bytes() == key.as_bytes());
        if is_taken { end.after(self.long_lock_excess) } else { end }
    }

    fn verdict(&self, node: NodeId) -> Option<Verdict> {
        let verdict = Verdict {
            evicts_until: if self.keeps_evicting { Instant::FAR_FUTURE } else { at(0) },
            ..self.eligibility.into()
        };
        (!self.disconnected.contains(node)).then_some(verdict)
    }

    fn delay(&self, _: NodeId) -> Option<Delay> {
        Some(Delay::default())
    }

    fn quorum_delay(&self) -> Option<Delay> {
        None
    }

    fn avoided_nodes(&self) -> crate::protocol::lock::NodeSet {
        Default::default()
    }

    fn admission<T>(&mut self, change: impl FnOnce(&mut Admission) -> T) -> T {
        change(&mut Admission::default())
    }

    fn slowest(&self) -> RoundTrip {
        self.slowest
    }

    fn ranks(&self, key: &Key) -> Option<Ranks> {
        let nodes = if is_among(key, &self.on_last_node) { [2, 0] } else { [0, 1] };
        self.has_queues
            .then(|| nodes.map(NodeId::new).into_iter().fold(Ranks::default(), Ranks::and))
    }

    fn is_contended(&self, key: &Key) -> bool {
        is_among(key, &self.contended)
    }

    fn possible_waiters(&self, _: &Key, _: NodeId) -> Option<Clue> {
        None
    }

    fn attempts_in_flight(&self, _: &Key) -> u32 {
        self.attempts_in_flight
    }

    fn fenced_lease_options(&mut self) -> Options {
        Options { near: true, ..Options::default() }
    }

    fn start_lease(&mut self, index: usize, lease: Lease, _: Option<&Key>) {
        self.drop_lease(index);
        self.leases.insert(index, lease);
        self.update_lease(index, |_| ());
    }

    fn lease(&self, index: usize) -> Option<&Lease> {
        self.leases.get(&index)
    }

    fn update_lease<T>(&mut self, index: usize, change: impl FnOnce(&mut Lease) -> T) -> Option<T> {
        let lease = self.leases.get_mut(&index)?;
        let result = change(lease);
        while let Some(send) = lease.poll_send() {
            lease.handle_sent(send.node, send.call, Ok(CONNECTION), self.now);
            self.calls.push(Call {
                lease: Some(index),
                id: send.call,
                node: send.node,
                operation: send.operation,
            });
        }
        Some(result)
    }

    fn drop_lease(&mut self, index: usize) {
        let now = self.now;
        self.update_lease(index, |lease| lease.abandon(now));
        self.leases.remove(&index);
    }

    fn listen(&mut self, owner: Owner, key: &Key, _: NodeId) {
        self.listening = Some(owner);
        self.cohorts.listen(owner, key.clone());
    }

    fn stop_listening(&mut self) {
        self.listening = None;
    }

    fn send(&mut self, send: ToSend) -> Result<ConnectionId, NotSent> {
        if self.is_suspect(send.node) {
            return Err(NotSent::Suspect);
        }
        self.calls.push(Call {
            lease: None,
            id: send.call,
            node: send.node,
            operation: send.operation,
        });
        Ok(CONNECTION)
    }

    fn cohorts<T>(&mut self, change: impl FnOnce(&mut Cohorts) -> T) -> T {
        change(&mut self.cohorts)
    }

    fn query(&mut self, _: NodeSet, operation: Operation) {
        self.probed = match operation {
            Operation::Auxiliary { request: Auxiliary::Probe(keys), .. } => keys.to_vec(),
            other => vec![other.key().clone()],
        };
    }

    fn handle_event(&mut self, event: RequestEvent<'_>) {
        self.observed.push(match event {
            RequestEvent::QueueEntered(_) => "entered",
            RequestEvent::Queued { .. } => "queued",
            RequestEvent::QueueUnavailable(..) => "unavailable",
            RequestEvent::StoodAside(_) => "stood aside",
            RequestEvent::QueueLeft => "left",
            RequestEvent::Availability(_) => "availability",
        });
    }
}

/// A request with its client.
pub struct Run {
    pub request: Request,
    pub client: Client,
}

impl Run {
    /// The calls in flight other than releases, such as `set a`. A round's calls to several nodes
    /// appear once.
    pub fn asked(&self) -> Vec<String> {
        self.calls(false, |operation| format!("{} {}", operation.name(), operation.key()))
    }

    /// The keys whose releases are in flight.
    pub fn released(&self) -> Vec<String> {
        self.calls(true, |operation| operation.key().to_string())
    }

    fn calls(&self, releases: bool, text: impl Fn(&Operation) -> String) -> Vec<String> {
        let operations = self.client.calls.iter().map(|call| &call.operation);
        let mut calls: Vec<_> =
            operations.filter(|it| it.releases() == releases).map(text).collect();
        calls.dedup();
        calls
    }

    pub fn last_call(&self) -> &Call {
        self.client.calls.last().unwrap()
    }

    /// Delivers the replies that `script` chooses for the calls in flight. The other calls stay in
    /// flight.
    pub fn reply(&mut self, script: impl Fn(&Call, Reply) -> Option<Reply>) {
        let mut replies = Vec::new();
        for call in std::mem::take(&mut self.client.calls) {
            match script(&call, self.client.usual_reply(&call.operation)) {
                Some(reply) => replies.push((call, reply)),
                None => self.client.calls.push(call),
            }
        }

        for (Call { lease, id, node, operation }, reply) in replies {
            let Client { now, eligibility, .. } = self.client;
            let creates = operation.creates();
            let answer = Answer {
                node,
                call: id,
                connection: CONNECTION,
                creates,
                reply,
                eligibility,
                read: now,
            };
            match lease {
                None => self.request.handle_queue([answer], None, &mut self.client),
                Some(index) if self.client.lease(index).map(Lease::owner) == operation.owner() => {
                    self.drive(index, |lease| lease.handle_answer(answer, now));
                }
                Some(_) => {}
            }
        }
    }

    fn drive(&mut self, index: usize, change: impl FnOnce(&mut Lease)) {
        self.client.update_lease(index, change);
        let event = self.client.update_lease(index, Lease::poll_event).flatten();
        self.request.handle_lease(index, event, &mut self.client);
    }

    /// Gives each call in flight the usual reply.
    pub fn round_trip(&mut self) {
        self.reply(|_, usual| Some(usual));
    }

    /// Gives each call in flight this reply.
    pub fn reply_all(&mut self, reply: &Reply) {
        self.reply(|_, _| Some(reply.clone()));
    }

    /// Gives the usual replies until no call is in flight.
    pub fn settle(&mut self) {
        for _ in 0..20 {
            self.round_trip();
        }
        assert!(self.client.calls.is_empty(), "endless calls: {:?}", self.client.calls);
    }

    pub fn timeout(&self) -> Option<Instant> {
        self.request.poll_timeout(&self.client)
    }

    /// Sets the clock and fires the request's timer.
    pub fn tick(&mut self, now: Instant) {
        self.client.now = now;
        self.request.handle_timeout(&mut self.client);
    }

    /// Runs until `millis`, with nodes that reply at once.
    pub fn run_until(&mut self, millis: u64) {
        for _ in 0..100 {
            self.settle();
            let Some(due) = self.timeout().filter(|due| *due <= at(millis)) else {
                self.client.now = at(millis);
                return;
            };
            self.tick(due.max(self.client.now));
        }
        panic!("endless timeouts at {:?}", self.client.now);
    }

    pub fn signal(&mut self, signal: Signal) {
        let mut signals = Signals::default();
        signals.add(signal);
        self.request.handle_queue([], Some(&signals), &mut self.client);
    }

    /// The other client releases its keys, and the queue node wakes the waiter.
    pub fn hand_over(&mut self) {
        self.client.taken.clear();
        self.signal(Signal::Woken);
    }

    /// Replies to the probe of a semaphore's slots.
    pub fn report_slots(&mut self, taken: &[bool]) {
        assert_eq!(std::mem::take(&mut self.client.probed).len(), taken.len());
        self.request
            .handle_query(&vec![Reply::Data(Data::Taken(taken.into())); 3], &mut self.client);
    }

    pub fn is_acquired(&mut self) -> bool {
        self.request.poll_outcome() == Some(Outcome::Acquired)
    }

    /// The lease that failed, why, and how long the request reports having waited.
    pub fn failure(&mut self) -> Option<(usize, Failure, Option<Duration>)> {
        match self.request.poll_outcome()? {
            Outcome::Failed { index, end } => Some((index, end.last.failure, end.waited)),
            Outcome::Acquired => panic!("acquired"),
        }
    }
}
