//! What a node's task does, in every world: it carries the [`Judge`]'s actions and the server's
//! replies, counts doubts, and decides nothing.
//!
//! A world takes each action from [`NodeClient::poll`], lets a server execute it at once or after a
//! delay, and returns the [`Response`]. It also calls [`NodeClient::tick`], since the shipped task
//! has no other timer for its judge. Injected bugs falsify what the world carries.

use std::time::Duration;

use redquorum::node::store::{Recorded, Store};
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::{Operation, Reply};
use redquorum::protocol::lock::verdict::Verdict;
use redquorum::protocol::nodes::address_check::CheckResult;
use redquorum::protocol::nodes::judge::{
    Action, AddressCheck, Judge, Observation, Peers, Persistence, ProbePlan, Readings, Rules,
};
use redquorum::protocol::nodes::ledger::{
    self, Birth, Births, Call, Cover, DatedCount, EvictionCheck, EvictionReadings,
    EvictionSettings, Finding, HeldBack, Readback, ScriptError, ScriptReply,
};
use redquorum::protocol::nodes::restart::{Adoption, Evidence};

/// One client's task for one node.
#[derive(Debug)]
pub struct NodeClient {
    pub judge: Judge,
    doubts: u64,
    stage: Stage,
    running: Option<Running>,
    /// Whether something has just happened after which the shipped task asks its judge.
    asks_judge: bool,
    /// The number of the last action, by which a world tells its response from a stale one.
    pub actions: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Disconnected,
    Greeting,
    Handshake,
    Serving,
}

#[derive(Clone, Copy, Debug)]
struct Running {
    sent: Instant,
    doubts: u64,
    is_first: bool,
    plan: ProbePlan,
}

/// A server's response to an [`Action`].
#[derive(Clone, Copy, Debug)]
pub enum Response {
    /// All that the server could show. The client keeps what its probe has asked for.
    Observed(Observation),
    FollowedUp {
        count: Option<u64>,
        ledger: Option<LedgerTest>,
    },
    AddressChecked(CheckResult),
    Failed,
}

/// The result of the ledger's script without a lock, and the server's record of its evictions.
#[derive(Clone, Copy, Debug)]
pub struct LedgerTest(pub Result<Birth, ScriptError<'static>>, pub Option<DatedCount>);

/// The peers of a node whose client knows that it has been used.
pub struct UsedBefore;

impl Peers for UsedBefore {
    fn shares_server(&self) -> bool {
        false
    }

    fn adoption(&mut self, _now: Instant) -> Adoption {
        Adoption::Renew
    }
}

impl NodeClient {
    pub fn new(rules: Rules) -> Self {
        let judge = Judge::new(rules);
        Self {
            judge,
            doubts: 0,
            stage: Stage::Disconnected,
            running: None,
            asks_judge: false,
            actions: 0,
        }
    }

    pub fn connect(&mut self, now: Instant) {
        self.judge.handle_connected(now);
        (self.stage, self.running) = (Stage::Greeting, None);
    }

    pub fn disconnect(&mut self) {
        (self.stage, self.running) = (Stage::Disconnected, None);
    }

    /// Suspends the node's vote until a later probe.
    pub fn doubt(&mut self) {
        self.doubts += 1;
    }

    pub fn is_doubted(&self) -> bool {
        self.doubts != self.judge.judgement().checked_doubts
    }

    pub fn verdict(&self, now: Instant) -> Verdict {
        self.judge.judgement().verdict(self.doubts, now)
    }

    /// Whether the action with this number still awaits its response.
    pub fn awaits(&self, action: u64) -> bool {
        self.running.is_some() && self.actions == action
    }

    pub fn before_requests(&mut self, now: Instant) {
        if self.judge.handle_requests(self.verdict(now), self.running.is_some(), now) {
            self.running = None;
        }
        self.asks_judge |= self.judge.is_probe_due(now);
    }

    pub fn request_probe(&mut self, now: Instant) {
        self.judge.request_probe();
        self.asks_judge |= self.judge.is_probe_due(now);
    }

    pub fn tick(&mut self) {
        self.asks_judge = true;
    }

    /// Whether no tick can lead to an action until something else happens. A world may skip those.
    pub fn is_dormant(&self, now: Instant) -> bool {
        let (mut judge, much_later) = (self.judge, now.after(Duration::from_secs(86_400)));
        let is_idle = self.stage == Stage::Serving && self.running.is_none();
        !is_idle || judge.poll_action(&mut UsedBefore, much_later).is_none()
    }

    /// The next action, unless one is running.
    pub fn poll(&mut self, peers: &mut impl Peers, now: Instant) -> Option<Action> {
        if self.stage == Stage::Serving && self.is_doubted() {
            self.request_probe(now);
        }
        let asks_judge = std::mem::take(&mut self.asks_judge);
        if self.running.is_some() {
            return None;
        }

        let is_first = self.stage == Stage::Greeting;
        let action = match self.stage {
            Stage::Disconnected => return None,
            Stage::Greeting => {
                self.stage = Stage::Handshake;
                Action::Probe
            }
            Stage::Handshake => self.judge.poll_action(peers, now).or_else(|| self.serve(now))?,
            Stage::Serving if asks_judge => self.judge.poll_action(peers, now)?,
            Stage::Serving => return None,
        };
        let plan = self.judge.probe_plan(is_first, peers);
        self.running = Some(Running { sent: now, doubts: self.doubts, is_first, plan });
        self.actions += 1;
        Some(action)
    }

    /// Ends the handshake, with a check of the address if the judge wants one before any use.
    fn serve(&mut self, now: Instant) -> Option<Action> {
        self.stage = Stage::Serving;
        self.judge.handle_connected(now);
        (self.judge.address_check() == AddressCheck::BeforeUse).then_some(Action::CheckAddress)
    }

    /// Ends the running action. If that postpones the node's vote, returns the reason.
    pub fn handle_response(&mut self, response: Response, now: Instant) -> Option<Evidence> {
        let running = self.running.take()?;
        self.asks_judge = matches!(response, Response::Observed(_) | Response::AddressChecked(_));
        match response {
            Response::Observed(seen) => self.judge.handle_probe(&running.observation(seen, now)),
            Response::FollowedUp { count, ledger } => {
                let evicted = ledger.and_then(|LedgerTest(result, dated)| {
                    self.judge.handle_ledger_test(result, dated, now)
                });
                count.and_then(|count| self.judge.handle_count(Some(count), now)).or(evicted)
            }
            Response::AddressChecked(result) => {
                self.judge.handle_address_check(result);
                None
            }
            Response::Failed => None,
        }
    }

    /// What to read behind a write with this one operation.
    pub fn readback(&self, operation: &Operation) -> Readback {
        self.judge.readback().behind([operation])
    }

    /// Applies the readings behind a write, and then weighs its reply.
    pub fn handle_write(&mut self, write: Write, readings: &Readings, now: Instant) -> WriteResult {
        let demand = self.judge.handle_readings(readings, now);
        self.doubts += u64::from(demand.doubts);

        let mut cover = Cover::default();
        let operation = std::iter::once(&write.request().operation);
        if cover.handle_readings(&readings.evictions, operation) {
            self.request_probe(now);
        }
        let needed = self.judge.readback();
        let reply = match write {
            Write::New(mut request, reply) => cover.handle_reply(needed, &mut request, reply),
            Write::Cover(held) => cover.handle_held_back(needed, held).map(|(_, reply)| reply),
        };
        let next = cover.take_held_back().next().map(Write::Cover);
        WriteResult { reply, next, leaves: demand.leaves, cause: demand.cause }
    }

    /// For how long the ledger keeps this client's tokens.
    pub fn token_retention(&self) -> Duration {
        ledger::token_retention(self.judge.rules().delay.map(|delay| delay.min_age()))
    }
}

impl Running {
    fn observation(self, mut seen: Observation, received: Instant) -> Observation {
        let Self { sent, doubts, is_first, plan } = self;
        let reading = &mut seen.reading;
        (reading.sent, reading.received) = (sent, received);
        reading.probe_count.take_if(|_| !plan.watches_data);
        reading.has_served.take_if(|_| !is_first);
        reading.evicted_keys.take_if(|_| !plan.reads_evictions);
        reading.ledger.take_if(|_| !plan.reads_births);
        seen.pass_age.take_if(|_| !plan.reads_pass);
        Observation { is_first, doubts, ..seen }
    }
}

/// One operation, as the client's [`Cover`] sees it.
#[derive(Clone, Debug)]
pub struct Request {
    pub operation: Operation,
    pub may_repeat: bool,
    pub ends_valid_lock: bool,
}

impl Call for Request {
    fn operation(&self) -> Option<&Operation> {
        Some(&self.operation)
    }

    fn may_repeat(&self) -> bool {
        self.may_repeat
    }

    fn ends_valid_lock(&self) -> bool {
        self.ends_valid_lock
    }

    fn take(&mut self) -> Self {
        self.clone()
    }
}

/// What a write's readings have to cover.
#[derive(Debug)]
pub enum Write {
    /// Its own request, with the server's reply.
    New(Request, Reply),
    /// A reply that was held back. The write has only the readings.
    Cover(HeldBack<Request>),
}

impl Write {
    pub fn request(&self) -> &Request {
        match self {
            Self::New(request, _) => request,
            Self::Cover(held) => &held.call,
        }
    }
}

pub struct WriteResult {
    /// The reply as it counts; `None` if it waits for `next`.
    pub reply: Option<Reply>,
    pub next: Option<Write>,
    /// Whether the connection must end, so that the reply does not count.
    pub leaves: bool,
    pub cause: Option<Evidence>,
}

pub fn eviction_settings(can_evict: bool) -> EvictionSettings {
    let policy = if can_evict { "volatile-lru" } else { "noeviction" };
    EvictionSettings::new(Some(policy), Some(1 << 30))
}

/// The settings of a server that syncs every write, or of one that does so once a second.
pub fn persistence(is_durable: bool) -> Persistence {
    Persistence {
        has_append_only_file: true,
        syncs_always: is_durable,
        syncs_in_rewrite: true,
        replay_errors: Some(0),
        ..Persistence::default()
    }
}

/// The part of a server that the readings for evictions concern.
pub struct EvictingServer<'a> {
    pub store: &'a mut Store,
    /// The run under which it keeps its ledger.
    pub run: u64,
    pub evicted_keys: u64,
    pub now: Instant,
}

impl EvictingServer<'_> {
    /// Executes a check behind an operation.
    pub fn read(
        self,
        check: EvictionCheck,
        operation: &Operation,
        token_retention: Duration,
    ) -> EvictionReadings {
        let Self { store, run, evicted_keys, now } = self;
        if check != EvictionCheck::Ledger {
            let births = store.birth(run, now).map_or(Births::Absent, |_| Births::Found);
            return EvictionReadings::Watch { check, births, evicted_keys: Some(evicted_keys) };
        }

        let Recorded { removed, birth, findings } =
            store.record(run, operation, token_retention, now);
        let script = birth.map(|birth| ScriptReply { birth, findings });
        EvictionReadings::Ledger { script, removed: removed.into_iter().collect() }
    }
}

/// For an injected bug: the finding of the same step that lets any reply count.
pub fn without_conflict(finding: &Finding) -> Finding {
    match finding {
        Finding::Token { .. } => Finding::Token { before: 0, now: u64::MAX },
        _ => Finding::NoConflict,
    }
}
