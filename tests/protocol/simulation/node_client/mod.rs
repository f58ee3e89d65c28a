//! What a node's task does, in every world: it carries the [`Judge`]'s actions and the server's
//! replies, counts doubts, and decides nothing.
//!
//! A world takes each action from [`NodeClient::poll`], lets a server execute it at once or after a
//! delay, and returns the [`Response`]. It also calls [`NodeClient::tick`], since the shipped task
//! has no other timer for its judge. Injected bugs falsify what the world carries.

mod writes;

use std::time::Duration;

use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::verdict::Verdict;
use redquorum::protocol::nodes::address_check::CheckResult;
use redquorum::protocol::nodes::judge::{
    Action, AddressCheck, Judge, Observation, Peers, ProbePlan, Rules,
};
use redquorum::protocol::nodes::ledger::{Birth, Cover, DatedCount, ScriptError};
use redquorum::protocol::nodes::restart::{Adoption, Evidence};

pub use self::writes::{Part, Request};

/// One client's task for one node.
#[derive(Debug)]
pub struct NodeClient {
    pub judge: Judge,
    cover: Cover<Request>,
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
        count: Increment,
        ledger: Option<LedgerTest>,
    },
    AddressChecked(CheckResult),
    Failed,
}

/// What has become of the probe counter.
#[derive(Clone, Copy, Debug)]
pub enum Increment {
    NotSent,
    Refused,
    Done(u64),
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
        Self::with_judge(Judge::new(rules))
    }

    /// The task that takes over after a change of nodes, or of the password.
    pub fn successor(&self) -> Self {
        Self::with_judge(self.judge.with_rules(*self.judge.rules()))
    }

    fn with_judge(judge: Judge) -> Self {
        Self {
            judge,
            cover: Cover::default(),
            doubts: 0,
            stage: Stage::Disconnected,
            running: None,
            asks_judge: false,
            actions: 0,
        }
    }

    pub fn connect(&mut self, now: Instant) {
        self.judge.handle_connected(now);
        self.cover = Cover::default();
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
                let went_back = match count {
                    Increment::NotSent => None,
                    Increment::Refused => self.judge.handle_count(None, now),
                    Increment::Done(count) => self.judge.handle_count(Some(count), now),
                };
                went_back.or(evicted)
            }
            Response::AddressChecked(result) => {
                self.judge.handle_address_check(result);
                None
            }
            Response::Failed => None,
        }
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
