//! One history: faults, their end, and the demand for recovery.

use std::time::Duration;

use redquorum::protocol::lock::fencing::FencingToken;
use redquorum::protocol::lock::message::{Key, Owner};
use redquorum::protocol::lock::{Instant, Ttl};
use redquorum::protocol::nodes::restart::Role;

use super::bugs::Bug;
use super::client::Client;
use super::coverage::Coverage;
use super::jobs::Period;
use super::server::{CROSS_SLOT, Disk, NO_PERMISSION, Server, Settings};
use crate::simulation::engine::draw::Draw;

pub const TTL: Duration = Duration::from_secs(10);
pub const LONG_TTL: Duration = Duration::from_secs(30);

const FAULTY_TIME: Duration = Duration::from_secs(400);

/// By then every wait of a client has ended. The longest is that for a replica which has left.
const RECOVERY_TIME: Duration = Duration::from_secs(135);

/// A client without `confirm` leaves a demoted server with a backoff, which has grown to 64 s once
/// the address moves. Without run IDs it then takes the successor for that server, whose replica
/// has left, so its two waits add up.
const LEAVING_TIME: Duration = Duration::from_secs(70);

/// A client that has the lock to itself gets it in this time.
const TURN: Duration = Duration::from_secs(24);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Violation {
    TwoHolders,
    JobRepeated,
    DeletedRecordReturned,
    NoRecovery,
    TokenFalls,
    EntryLeft,
    UnsafeGrant,
    WrongInspection,
    WrongAdvice,
}

/// The subject of a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Replicas,
    HiddenReplicas,
    Sentinel,
    Balancer,
    /// The address leads to one of two servers in turn, so that each check of it passes.
    Alternating,
    /// A server restarts with what its disk has kept, or with a backup.
    Restarts,
    /// The clients' connections outlast the server's restarts.
    Proxy,
    Permissions,
    /// The first client has a longer TTL than the others' restart delay.
    LongLocks,
    /// The address has `confirm=0`.
    Jobs,
    Cache,
}

pub struct World {
    pub kind: Kind,
    pub draw: Draw,
    pub now: Instant,
    pub key: Key,
    pub settings: Settings,
    /// Whether the address is a Sentinel's. A primary is then confirmed while a replica follows it.
    pub is_group: bool,
    pub servers: Vec<Server>,
    /// The servers to which a new connection may lead.
    pub route: Vec<usize>,
    /// When the address will come to lead to a promoted replica, and to which.
    pub moves: Option<(Instant, usize)>,
    pub clients: Vec<Client>,
    /// Per mille of a holder's steps that release the lock.
    pub release_chance: u64,
    /// The only client that asks for the lock, during the demand for recovery.
    pub turn: Option<usize>,
    /// Whether the faults have ended.
    pub has_healed: bool,
    pub last_token: Option<FencingToken>,
    /// When eviction was last turned on.
    pub evicts_since: Instant,
    /// When the server last lost anything, or got a new marker.
    pub changed_at: Instant,
    /// Until when a lost lock may be held that a new process would know nothing of.
    pub hidden_loss_until: Instant,
    pub period: Period,
    pub seen: Coverage,
    bug: Option<Bug>,
    ids: u64,
    story: Vec<String>,
}

const KINDS: [Kind; 15] = {
    use Kind::*;
    [
        Replicas,
        Replicas,
        HiddenReplicas,
        Sentinel,
        Balancer,
        Alternating,
        Restarts,
        Proxy,
        Permissions,
        LongLocks,
        Jobs,
        Jobs,
        Cache,
        Cache,
        Cache,
    ]
};

fn draw_settings(draw: &mut Draw, kind: Kind) -> Settings {
    let disk = match kind {
        Kind::Restarts => draw.pick(&Disk::ALL),
        Kind::Jobs => draw.pick(&[
            Disk::NoFile,
            Disk::Durable,
            Disk::Durable,
            Disk::SyncsEachSecond,
            Disk::SyncsEachSecond,
        ]),
        Kind::Cache => {
            draw.pick(&[Disk::NoFile, Disk::SyncsEachSecond, Disk::Durable, Disk::Durable])
        }
        _ => Disk::NoFile,
    };
    let is_cache = kind == Kind::Cache;
    Settings {
        hides_replicas: kind == Kind::HiddenReplicas,
        hides_run_id: kind != Kind::Sentinel && draw.chance(200),
        supports_confirm: draw.chance(800),
        has_writable_replicas: draw.chance(300),
        tracks_marker: draw.chance(700),
        keeps_marker: kind == Kind::Jobs && draw.chance(400),
        can_evict: (is_cache && draw.chance(700)) || (kind == Kind::Jobs && draw.chance(150)),
        keeps_policy: is_cache && draw.chance(400),
        hides_policy: is_cache && draw.chance(200),
        hides_evictions: is_cache && draw.chance(150),
        evicts_all_keys: draw.chance(500),
        script_error: draw.chance(200).then(|| draw.pick(&[CROSS_SLOT, NO_PERMISSION])),
        disk,
        ..Settings::default()
    }
}

impl World {
    pub fn new(seed: u64, bug: Option<Bug>) -> Self {
        use Kind::*;
        let mut draw = Draw::new(seed);
        let kind = draw.pick(&KINDS);
        let settings = draw_settings(&mut draw, kind);
        let mut period = Period::default();
        period.max_attempts = draw.pick(&[None, Some(1)]);

        let mut server = Server::new(0, Instant::default());
        server.replicas = match kind {
            Sentinel => draw.pick(&[2, 3]),
            Replicas => draw.pick(&[0, 0, 1]),
            _ => 0,
        };
        let client = |index| {
            let ttl = if kind == LongLocks && index == 0 { LONG_TTL } else { TTL };
            Client::new(Ttl::unchecked(ttl), kind)
        };
        Self {
            kind,
            now: Instant::default().after(Duration::from_secs(86_400)),
            key: Key::new(*b"k"),
            settings,
            is_group: kind == Sentinel,
            servers: vec![server],
            route: vec![0],
            moves: None,
            clients: (0..3).map(client).collect(),
            release_chance: draw.pick(&[5, 30, 200]),
            turn: None,
            has_healed: false,
            last_token: None,
            evicts_since: Instant::default(),
            changed_at: Instant::default(),
            hidden_loss_until: Instant::default(),
            period,
            seen: Coverage::default(),
            bug,
            ids: 0,
            story: vec![format!("{kind:?}, {settings:?}")],
            draw,
        }
    }

    pub fn run(&mut self) -> Result<(), Violation> {
        let fault_chance = self.draw.pick(&[5, 20, 60]);
        self.pass(FAULTY_TIME, fault_chance)?;
        self.heal();
        if self.settings.hides_run_id && self.has_client_on_demoted_server() {
            self.pass(LEAVING_TIME, 0)?;
        }
        self.pass(RECOVERY_TIME, 0)?;
        self.demand_recovery()
    }

    /// Lets the clients take steps in a random order, and checks the lock after each.
    fn pass(&mut self, time: Duration, fault_chance: u64) -> Result<(), Violation> {
        let end = self.now.after(time);
        while self.now < end {
            self.now = self.now.after(Duration::from_millis(self.draw.below(300)));
            if let Some((_, server)) = self.moves.take_if(|(at, _)| *at <= self.now) {
                self.note(format!("the address leads to s{server}"));
                self.route = vec![server];
            }
            if self.draw.chance(fault_chance) {
                self.strike();
            }
            // A cache stays full after everything else has healed.
            if self.turn.is_some()
                && self.settings.can_evict
                && self.settings.script_error.is_none()
            {
                self.servers[self.route[0]].evicted_keys += 1;
            }

            let index = self.draw.below(self.clients.len() as u64) as usize;
            self.step(index)?;
            if self.kind == Kind::Jobs {
                (0..self.clients.len()).for_each(|index| self.write_back(index));
            }
            if self.clients.iter().filter(|client| client.holds(self.now)).count() > 1 {
                return Err(Violation::TwoHolders);
            }
        }
        Ok(())
    }

    /// Ends every cause for which a new process would be refused. The clients keep running.
    fn heal(&mut self) {
        self.note("everything heals".to_owned());
        self.has_healed = true;
        let primary = self.moves.take().map_or(self.route[0], |(_, successor)| successor);
        // A former primary may keep running, unless it has hidden from its clients that it is one.
        for server in (0..self.servers.len()).filter(|server| *server != primary) {
            if !matches!(self.kind, Kind::Replicas | Kind::Balancer) {
                self.stop(server);
            }
        }
        self.route = vec![primary];
        self.servers[primary].replicas = if self.is_group { 2 } else { 0 };

        self.settings.hides_replicas = false;
        self.settings.forbids_marker = false;
        self.settings.forbids_time = false;
        if self.draw.chance(300) {
            self.settings.script_error = None;
        }
        self.clients.iter_mut().for_each(|client| client.paused_until = self.now);
    }

    fn has_client_on_demoted_server(&self) -> bool {
        let mut servers = self.clients.iter().filter_map(|client| client.server);
        servers.any(|server| self.servers[server].role == Role::Replica)
    }

    /// Each running client gets the lock, and so does a new one.
    fn demand_recovery(&mut self) -> Result<(), Violation> {
        self.release_chance = 1_000;
        self.clients.push(Client::new(Ttl::unchecked(TTL), self.kind));
        // Nobody has the turn, so that all locks end.
        self.turn = Some(self.clients.len());
        self.pass(LONG_TTL, 0)?;

        for index in 0..self.clients.len() {
            self.turn = Some(index);
            let before = self.clients[index].grants;
            self.pass(TURN, 0)?;
            if self.clients[index].grants == before {
                self.note(format!("c{index} is not served: {:?}", self.clients[index].task));
                return Err(Violation::NoRecovery);
            }
        }
        Ok(())
    }

    pub fn wants_lock(&self, index: usize) -> bool {
        self.turn.is_none_or(|turn| turn == index)
    }

    pub fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub fn new_number(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    pub fn new_owner(&mut self) -> Owner {
        Owner::from_bytes(u128::from(self.new_number()).to_le_bytes())
    }

    /// A step that repeats one of the last few would push the cause out of the story.
    pub fn note(&mut self, step: String) {
        if self.story.iter().rev().take(3).any(|earlier| earlier.ends_with(&step)) {
            return;
        }
        self.story.push(format!("{:>9} ms  {step}", self.now.as_nanos() / 1_000_000 - 86_400_000));
    }

    /// The settings, and the last steps.
    pub fn story(&self) -> String {
        let first = self.story.len().saturating_sub(40).max(1);
        format!("{}\n{}", self.story[0], self.story[first..].join("\n"))
    }
}
