//! One torture run: servers, clients and the faults between them, drawn from a seed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process};

use super::checker::Lives;
use super::history::{Fault, Hold, Kind, Request, Target};
use super::nodes::{NODES, Nodes};
use super::reconfiguration::Changes;
use super::time::{Nanos, Time};
use super::{TTL, ms, passwords, probed_faults, settings};
use harness::{Miscount, Mode, Proxy, faketime, set_clock, with_clock_in};

pub const CLIENTS: usize = 4;

/// Wall clocks differ by less than the restart delay, even between two clients whose clocks were
/// stepped. With a larger difference, tokens need not rise after nodes forgot.
const STEP: i64 = 800;

/// A pause between two faults, in milliseconds, that outlasts all effects of the first.
const LONG_CALM: u64 = 8_000;

/// The results of a run.
pub struct RunRecord {
    pub faults: Vec<Fault>,
    pub lives: Lives,
    pub from: Nanos,
    /// Lock keys on the servers after all clients have closed.
    pub leftovers: Vec<String>,
    /// Clients that ended with an error or a panic.
    pub failed: Vec<String>,
    /// How many steps of a change of nodes all clients took.
    pub steps: Option<usize>,
    /// The memory of the client that is never killed, in bytes, for each second.
    pub memory: Vec<u64>,
}

impl RunRecord {
    /// How often there was a fault of this kind, and how many locks were held at the time.
    pub fn count(&self, kind: Kind, requests: &[Request]) -> (usize, usize) {
        let mut moments: Vec<Nanos> =
            self.faults.iter().filter(|fault| fault.kind == kind).map(|fault| fault.from).collect();
        let times = moments.len();
        moments.sort_unstable();
        moments.dedup();
        let during = |hold: &Hold| {
            let before = |moment| moments.partition_point(|at| *at < moment);
            before(hold.ended).saturating_sub(before(hold.granted))
        };
        (times, requests.iter().filter_map(Request::hold).map(during).sum())
    }
}

/// A run: servers, clients, and the proxies between them.
pub struct Torture {
    pub nodes: Nodes,
    /// One row of proxies for every second client: two clients may see the same node differently.
    pub proxies: [Vec<Proxy>; 2],
    pub folder: PathBuf,
    pub time: Time,
    pub clients: Vec<Client>,
    ended: Vec<(usize, u32, Nanos, Nanos)>,
    pub failed: Vec<String>,
    pub faults: Vec<Fault>,
    pub random: StdRng,
    /// Whether the clients change their nodes meanwhile.
    changing: bool,
    /// Kinds of faults that come next, the last one first.
    due: Vec<Kind>,
    /// When each durable node's directory was copied.
    pub copied: Vec<Option<Nanos>>,
    /// No client starts before this time. It could not notice the last fault, since it did not know
    /// the nodes before.
    pub newcomers_from: Nanos,
    /// How far the clients' wall clocks are ahead of this machine's, in seconds.
    pub wall: f64,
}

pub struct Client {
    pub child: Child,
    born: Nanos,
    /// How far its wall clock was stepped, in seconds.
    step: f64,
}

/// Executes a run of this length on these nodes. The faults of `first` come before all others. If
/// `changing`, the clients change their nodes meanwhile.
pub fn execute(
    nodes: Nodes,
    length: Duration,
    seed: u64,
    first: &[Kind],
    changing: bool,
    folder: &Path,
) -> RunRecord {
    let mut torture = Torture::new(nodes, folder, seed, changing);
    torture.wait_for_age();
    if torture.nodes.supports(Kind::RotatedPassword) {
        passwords::hand_out_first(folder);
    }
    let changes = changing.then(|| Changes::begin(folder));
    for place in 0..CLIENTS {
        torture.start(place);
    }
    let memory = watch_memory(torture.clients[0].child.id());
    let from = torture.time.now();
    let until = Instant::now() + length;
    // There is a calm time at the beginning, and at times later: order in the queue is promised
    // only then.
    thread::sleep(ms(1_000));
    if !changing {
        torture.begin_copies();
    }
    thread::sleep(ms(6_500));
    let mut first = first.iter().copied();
    let mut is_calm = first.len() == 0;
    let has_outages = !changing && plan(&torture.nodes, changing).contains(&Kind::Frozen);
    while (Instant::now() < until || first.len() > 0) && torture.all_clients_run() {
        let hit = match first.next() {
            Some(kind) => {
                torture.hit(kind).unwrap_or_else(|| panic!("{} was not possible", kind.name()))
            }
            // Chance alone hardly ever brings an outage whose end no other fault overlaps.
            None if is_calm && has_outages => torture.outage(),
            None => torture.squall(),
        };
        let calm = match torture.random.random_range(0..30) {
            0 if first.len() == 0 => LONG_CALM,
            // The time until a client has a lock again can be measured only if no other fault comes
            // in between.
            _ if hit > NODES / 2 => 2_500,
            _ => torture.random.random_range(50..600),
        };
        is_calm = calm == LONG_CALM;
        thread::sleep(ms(calm).min(until.saturating_duration_since(Instant::now())));
    }
    let steps = changes.map(Changes::end);
    RunRecord { steps, ..torture.end(from, memory) }
}

impl Torture {
    fn new(nodes: Nodes, folder: &Path, seed: u64, changing: bool) -> Self {
        let proxies = [nodes.proxies(), nodes.proxies()];
        let random = StdRng::seed_from_u64(seed);
        let (clients, ended, failed, faults, due, copied, newcomers_from, wall) =
            Default::default();
        let (folder, time) = (folder.to_owned(), Time::of(folder));
        Self {
            nodes,
            proxies,
            folder,
            time,
            clients,
            ended,
            failed,
            faults,
            random,
            changing,
            due,
            copied,
            newcomers_from,
            wall,
        }
    }

    fn wait_for_age(&self) {
        let are_old = || self.nodes.are_older_than(TTL);
        harness::eventually_blocking(Duration::from_secs(60), "the nodes are old enough", are_old);
    }

    /// Starts a client in its place, for the first time or again.
    fn start(&mut self, place: usize) {
        let urls: Vec<_> = self.proxies[place % 2].iter().map(Proxy::url).collect();
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command
            .args(["--exact", "child_process_runs_a_torture_client", "--ignored", "--nocapture"])
            .stdout(Stdio::null());
        command
            .env("REDQUORUM_CHILD_NODES", urls.join(","))
            .env("REDQUORUM_CHILD_FOLDER", &self.folder);
        command.env("REDQUORUM_CHILD_PLACE", place.to_string());
        let errors = File::options()
            .append(true)
            .create(true)
            .open(self.folder.join("errors"))
            .expect("a file");
        command.stderr(errors);
        if let Some(library) = faketime() {
            let clock = self.clock(place);
            set_clock(&clock, self.wall);
            with_clock_in(&mut command, &library, &clock);
        }
        let child = command.spawn().expect("a client");
        let client = Client { child, born: self.time.now(), step: 0.0 };
        if place < self.clients.len() {
            self.clients[place] = client;
        } else {
            self.clients.push(client);
        }
    }

    /// A client that has exited by itself ends the run, before a [`Kind::Killed`] fault replaces it
    /// and hides that.
    fn all_clients_run(&mut self) -> bool {
        let exited =
            self.clients.iter_mut().find_map(|client| client.child.try_wait().expect("a client"));
        // `end` reports every other status.
        if exited.is_some_and(|status| status.success()) {
            self.failed.push("a client exited before the run was over".to_owned());
        }
        exited.is_none()
    }

    fn clock(&self, place: usize) -> PathBuf {
        self.folder.join(format!("clock{place}"))
    }

    /// Sets every client's wall clock to the time that it should show.
    pub fn show_wall(&self) {
        for (place, client) in self.clients.iter().enumerate() {
            set_clock(&self.clock(place), self.wall + client.step);
        }
    }

    /// Makes one or more faults at a time, and ends them. Returns how many.
    fn squall(&mut self) -> usize {
        let mut put_off = Vec::new();
        loop {
            // Each kind comes once before any comes again.
            if self.due.is_empty() {
                self.due = plan(&self.nodes, self.changing);
                self.due.shuffle(&mut self.random);
            }
            let kind = self.due.pop().expect("some kind");
            if let Some(hit) = self.hit(kind) {
                self.due.append(&mut put_off);
                return hit;
            }
            put_off.push(kind);
        }
    }

    /// Nodes in random order: in most cases a minority, at times a majority. After a majority was
    /// away, work must go on at once.
    pub fn some_nodes(&mut self) -> Vec<usize> {
        let mut places: Vec<usize> = (0..NODES).collect();
        places.shuffle(&mut self.random);
        let many = match self.random.random_range(0..10) {
            0..6 => 1,
            6..9 => 2,
            _ => self.random.random_range(NODES / 2 + 1..=NODES),
        };
        places.truncate(many);
        places
    }

    /// Makes a fault of this kind on one or more targets at a time, and ends it. Returns the number
    /// of targets. `None` if it is not possible now.
    fn hit(&mut self, kind: Kind) -> Option<usize> {
        match kind {
            _ if Kind::NOTICED.contains(&kind) => return self.hit_noticed(kind),
            Kind::Killed if self.time.now() < self.newcomers_from => return None,
            Kind::RotatedPassword => return Some(self.rotate_password()),
            _ => {}
        }
        let places = self.some_nodes();
        Some(self.hit_places(kind, places))
    }

    /// Freezes a majority of the nodes for a while. Returns how many.
    fn outage(&mut self) -> usize {
        let first = self.random.random_range(0..NODES);
        self.hit_places(Kind::Frozen, (0..=NODES / 2).map(|step| (first + step) % NODES).collect())
    }

    fn hit_places(&mut self, kind: Kind, places: Vec<usize>) -> usize {
        let length = ms(self.random.random_range(50..1_500));
        let hit = match kind {
            Kind::Paused => vec![Target::Client(self.random.random_range(0..CLIENTS))],
            // The first client is never killed, since its memory is watched.
            Kind::Killed => vec![Target::Client(self.random.random_range(1..CLIENTS))],
            Kind::SteppedClock => vec![Target::Client(self.random.random_range(0..CLIENTS))],
            _ => places.into_iter().map(Target::Node).collect(),
        };
        let begun: Vec<(Target, Nanos)> = hit
            .into_iter()
            .map(|target| {
                let from = self.time.now();
                self.begin(kind, target);
                (target, from)
            })
            .collect();
        if !matches!(
            kind,
            Kind::Wiped | Kind::Reset | Kind::FlushedScripts | Kind::Killed | Kind::SteppedClock
        ) {
            // A paused client has to sleep beyond its validity at times.
            thread::sleep(if kind == Kind::Paused { 2 * length } else { length });
        }
        let many = begun.len();
        for (target, from) in begun {
            self.finish(kind, target);
            let to = self.time.now();
            self.faults.push(Fault { kind, target, from, to });
        }
        many
    }

    /// Both proxies of a node, or only one of them: then half of the clients see the fault.
    fn links(&mut self, node: usize) -> Vec<&Proxy> {
        let rows: &[usize] = [&[0, 1][..], &[0], &[1]][self.random.random_range(0..3)];
        rows.iter().map(|row| &self.proxies[*row][node]).collect()
    }

    fn begin(&mut self, kind: Kind, target: Target) {
        match target {
            Target::Client(place) => self.begin_client(kind, place),
            Target::Node(node) => self.begin_node(kind, node),
        }
    }

    fn begin_client(&mut self, kind: Kind, place: usize) {
        match kind {
            Kind::Paused => signal(&self.clients[place].child, Signal::STOP),
            Kind::Killed => {
                let client = &mut self.clients[place];
                client.child.kill().expect("a client is killed");
                client.child.wait().expect("a client has ended");
                self.ended.push((place, client.child.id(), client.born, self.time.now()));
                self.start(place);
            }
            _ => {
                self.clients[place].step = self.random.random_range(-STEP..=STEP) as f64 / 1_000.0;
                self.show_wall();
            }
        }
    }

    fn begin_node(&mut self, kind: Kind, node: usize) {
        let delay = ms(self.random.random_range(1..20));
        match kind {
            Kind::BlackHole => self.links(node).into_iter().for_each(Proxy::black_hole),
            Kind::LostReplies => {
                self.links(node).into_iter().for_each(|link| link.replies(Mode::Hold))
            }
            Kind::MiscountedReply => {
                let miscount = if self.random.random() { Miscount::Omit } else { Miscount::Repeat };
                let after = self.random.random_range(0..8);
                self.links(node).into_iter().for_each(|link| link.miscount(miscount, after));
            }
            Kind::Reset => self.links(node).into_iter().for_each(Proxy::reset),
            Kind::Slow => {
                self.links(node).into_iter().for_each(|link| link.requests(Mode::Delay(delay)))
            }
            _ => {}
        }
        self.nodes.begin(kind, node);
    }

    fn finish(&mut self, kind: Kind, target: Target) {
        match (kind, target) {
            (Kind::Paused, Target::Client(place)) => {
                signal(&self.clients[place].child, Signal::CONT)
            }
            (
                Kind::BlackHole | Kind::LostReplies | Kind::MiscountedReply | Kind::Slow,
                Target::Node(node),
            ) => {
                self.proxies.iter().for_each(|row| row[node].pass());
            }
            (_, Target::Node(node)) => self.nodes.finish(kind, node),
            _ => {}
        }
    }

    /// All clients finish and close. After that no key may be left.
    fn end(mut self, from: Nanos, memory: MemoryWatch) -> RunRecord {
        thread::sleep(ms(500));
        File::create(self.folder.join("over")).expect("a file");
        for (place, mut client) in self.clients.drain(..).enumerate() {
            let deadline = Instant::now() + Duration::from_secs(60);
            let status = loop {
                match client.child.try_wait().expect("a client") {
                    Some(status) => break Some(status),
                    None if Instant::now() > deadline => break None,
                    None => thread::sleep(ms(10)),
                }
            };
            match status {
                Some(status) if status.success() => {}
                Some(status) => self.failed.push(format!("client {place} ended with {status}")),
                None => {
                    let _ = client.child.kill();
                    let _ = client.child.wait();
                    self.failed.push(format!("client {place} did not end within a minute"));
                }
            }
            self.ended.push((place, client.child.id(), client.born, self.time.now()));
        }
        // The keys of killed clients end with their TTL, on a clock that may have been set back
        // since.
        let deadline = Instant::now() + 2 * TTL + probed_faults::FARTHEST;
        let leftovers = loop {
            let left = self.nodes.lock_keys();
            if left.is_empty() || Instant::now() > deadline {
                break left;
            }
            thread::sleep(ms(20));
        };
        let errors = fs::read_to_string(self.folder.join("errors")).unwrap_or_default();
        self.failed
            .extend(errors.lines().filter(|line| line.contains("panicked")).map(str::to_owned));
        RunRecord {
            faults: std::mem::take(&mut self.faults),
            lives: Lives(std::mem::take(&mut self.ended)),
            from,
            leftovers,
            steps: None,
            failed: std::mem::take(&mut self.failed),
            memory: memory.stop(),
        }
    }
}

impl Drop for Torture {
    fn drop(&mut self) {
        for client in &mut self.clients {
            let _ = client.child.kill();
            let _ = client.child.wait();
        }
    }
}

/// All kinds of faults that are possible with these nodes, or the kinds that the environment names.
/// Clients whose nodes change do not know all nodes all the time. So faults that they would have to
/// notice are left out.
pub fn plan(nodes: &Nodes, changing: bool) -> Vec<Kind> {
    let named = |name: &str| {
        let kind = Kind::ALL.into_iter().find(|kind| format!("{kind:?}") == name);
        kind.unwrap_or_else(|| {
            panic!("REDQUORUM_TORTURE_KINDS: {name:?} is none of {:?}", Kind::ALL)
        })
    };
    let is_possible = |kind: &Kind| {
        nodes.supports(*kind)
            && !(changing && Kind::NOTICED.contains(kind))
            && (*kind != Kind::SteppedClock || faketime().is_some())
    };
    let Some(names) = settings::text("KINDS") else {
        return Kind::ALL.into_iter().filter(is_possible).collect();
    };
    let asked: Vec<_> = names.split(',').map(named).collect();
    for kind in &asked {
        assert!(is_possible(kind), "REDQUORUM_TORTURE_KINDS: {kind:?} is not possible in this run");
    }
    asked
}

pub fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).expect("a client is there");
}

/// Looks at a process's memory every second.
struct MemoryWatch(Arc<AtomicBool>, Arc<Mutex<Vec<u64>>>, thread::JoinHandle<()>);

fn watch_memory(process: u32) -> MemoryWatch {
    let (over, seen) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Vec::new())));
    let (stop, notes) = (over.clone(), seen.clone());
    let watching = thread::spawn(move || {
        while !stop.load(Ordering::Relaxed) {
            notes.lock().expect("a list").extend(harness::resident_bytes(process));
            thread::sleep(ms(1_000));
        }
    });
    MemoryWatch(over, seen, watching)
}

impl MemoryWatch {
    fn stop(self) -> Vec<u64> {
        self.0.store(true, Ordering::Relaxed);
        self.2.join().expect("no panic");
        std::mem::take(&mut self.1.lock().expect("a list"))
    }
}
