//! The server processes of a run, with a spare one that takes the place of another, and the faults
//! of these processes.
//!
//! Each has a clock of its own, if libfaketime is installed and the server starts with it. The
//! clock shows the true time, plus the error of its node's clock.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use super::history::Kind;
use super::nodes::NODES;
use super::{ms, passwords};
use harness::{Poller, Server, ServerSet, faketime, set_clock};

/// This number of servers keep every write: the first ones. The spare does as well.
pub const DURABLE: usize = 2;

/// The file in which a server would save its data. Only a replica uses it.
const DUMP: &str = "blocked";

/// See the module.
pub struct Servers {
    nodes: Vec<Slot>,
    spare: Slot,
    /// The time that the clock of every client has missed.
    missed: Duration,
    /// A copy of each durable node's directory.
    copies: Vec<PathBuf>,
    clocks: bool,
    _folder: TempDir,
}

/// A server, the file that moves its clock, and that clock's offset in seconds.
struct Slot {
    server: Server,
    clock: PathBuf,
    offset: f64,
}

impl Servers {
    /// Starts all of them.
    pub fn start() -> Self {
        let folder = TempDir::with_prefix("redquorum-torture-").expect("a folder");
        let clock = |slot: usize| folder.path().join(format!("clock{slot}"));
        (0..=NODES).for_each(|slot| set_clock(&clock(slot), 0.0));
        let library = faketime().filter(|library| {
            let tried = Server::builder().clock_in(library, clock(0)).try_start();
            if tried.is_err() {
                println!(
                    "left out: this server does not start with libfaketime, so no clock of a server is moved"
                );
            }
            tried.is_ok()
        });
        let build = |slot: usize| {
            let server =
                Server::builder().args(["--dbfilename", DUMP]).args(passwords::server_arguments());
            let server = server.args([
                "--auto-aof-rewrite-min-size",
                "16mb",
                "--repl-diskless-sync-delay",
                "0",
            ]);
            let server = match &library {
                Some(library) => server.clock_in(library, clock(slot)),
                None => server,
            };
            if slot < DURABLE || slot == NODES { server.aof() } else { server }
        };
        let servers = ServerSet::start_with(NODES + 1, build).into_servers().into_iter();
        let mut nodes: Vec<_> = servers
            .enumerate()
            .map(|(slot, server)| Slot { server, clock: clock(slot), offset: 0.0 })
            .collect();
        let spare = nodes.pop().expect("the spare one");
        let copies = (0..DURABLE).map(|node| folder.path().join(format!("copy{node}"))).collect();
        Self {
            nodes,
            spare,
            missed: Duration::ZERO,
            copies,
            clocks: library.is_some(),
            _folder: folder,
        }
    }

    /// Whether this fault is possible with these servers.
    pub fn supports(&self, kind: Kind) -> bool {
        match kind {
            Kind::Disconnected => false,
            Kind::SteppedNode | Kind::StoodStill => self.clocks,
            _ => true,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Server> {
        self.nodes.iter().map(|slot| &slot.server)
    }

    /// The id of the run of the server in this slot.
    pub fn run(&self, node: usize) -> String {
        self.nodes[node].server.info("server", "run_id").expect("a run")
    }

    /// Copies the data of a durable node. If the node has just lost its data, waits until a client
    /// has marked it again.
    pub fn back_up(&self, node: usize) {
        let server = &self.nodes[node].server;
        assert!(
            Poller::new(ms(15_000)).block_until(|| server.exists(MARKER)),
            "no client has written the node's marker"
        );
        server.back_up(&self.copies[node]);
    }

    /// Puts that copy back.
    pub fn restore(&self, node: usize) {
        let server = &self.nodes[node].server;
        server.restore(&self.copies[node]);
        assert!(server.exists(MARKER), "the copy has the marker of a node");
    }

    /// Makes the spare server a replica of a node, and waits until it has all data. Returns whether
    /// it has.
    pub fn replicate(&self, node: usize) -> bool {
        let (primary, replica) = (&self.nodes[node].server, &self.spare.server);
        self.set_offset(&self.spare, self.nodes[node].offset);
        replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
        let in_step = || {
            let is = |section, field, value: &str| {
                replica.info(section, field).is_some_and(|found| found.starts_with(value))
            };
            is("replication", "master_link_status", "up")
                && is("persistence", "aof_rewrite_in_progress", "0")
                && is("persistence", "aof_rewrite_scheduled", "0")
                && is("persistence", "aof_last_bgrewrite_status", "ok")
                && replica.get(MARKER) == primary.get(MARKER)
        };
        if !Poller::new(ms(20_000)).block_until(in_step) {
            replica.command(&["REPLICAOF", "NO", "ONE"]);
            return false;
        }
        // The replica received its data in a file, which must not be there at its next start.
        let _ = fs::remove_file(dump(replica));
        true
    }

    /// Promotes the replica. The primary does not learn of it, and the replica lacks all that the
    /// primary writes from now on.
    pub fn promote(&self) {
        self.spare.server.command(&["REPLICAOF", "NO", "ONE"]);
    }

    /// The promoted server takes the node's place, and the old server is gone at once.
    pub fn change_places(&mut self, node: usize) -> &Server {
        let slot = &mut self.nodes[node];
        std::mem::swap(&mut slot.server, &mut self.spare.server);
        std::mem::swap(&mut slot.clock, &mut self.spare.clock);
        self.spare.server.kill9();
        &slot.server
    }

    /// The replaced server starts again as the spare one, and is empty.
    pub fn renew_spare(&self) {
        self.spare.server.wipe();
    }

    /// Gives a node's clock this offset, in seconds.
    pub fn set_clock(&mut self, node: usize, offset: f64) {
        self.nodes[node].offset = offset;
        self.set_offset(&self.nodes[node], offset);
        self.until_shown(node);
    }

    /// Moves all servers' clocks on by this time, while the clients' clocks stand still.
    pub fn advance(&mut self, by: Duration) {
        self.missed += by;
        self.nodes.iter().chain([&self.spare]).for_each(|slot| self.set_offset(slot, slot.offset));
        (0..NODES).for_each(|node| self.until_shown(node));
    }

    /// Servers may read their clock only at times.
    fn until_shown(&self, node: usize) {
        let wanted = self.missed.as_secs_f64() + self.nodes[node].offset;
        assert!(
            Poller::new(ms(5_000)).block_until(|| (self.ahead(node) - wanted).abs() < 1.0),
            "the clock of a server is ahead by {} s instead of {wanted} s",
            self.ahead(node)
        );
    }

    fn set_offset(&self, slot: &Slot, offset: f64) {
        set_clock(&slot.clock, self.missed.as_secs_f64() + offset);
    }

    /// How far a server's clock is ahead of this machine's, in seconds.
    fn ahead(&self, node: usize) -> f64 {
        let shown: (u64, u64) =
            redis::from_redis_value(self.nodes[node].server.command(&["TIME"])).expect("a time");
        let now =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
        shown.0 as f64 + shown.1 as f64 / 1e6 - now.as_secs_f64()
    }

    /// Begins the fault on a node.
    pub fn begin(&self, kind: Kind, node: usize) {
        begin(kind, &self.nodes[node].server);
    }

    /// Ends the fault.
    pub fn finish(&self, kind: Kind, node: usize) {
        finish(kind, &self.nodes[node].server);
    }
}

/// The key that names a node and dates its memory.
const MARKER: &str = "locks:redquorum:node";

fn begin(kind: Kind, server: &Server) {
    match kind {
        Kind::Frozen => server.freeze(),
        Kind::Crashed => server.kill9(),
        Kind::Wiped => server.wipe(),
        Kind::FullMemory => drop(server.command(&["CONFIG", "SET", "maxmemory", "1"])),
        Kind::FailedSave => {
            // A folder has the name of the file, so that the server cannot write it.
            fs::create_dir_all(dump(server)).expect("a folder");
            server.command(&["CONFIG", "SET", "save", "3600 1"]);
            drop(server.try_command(&["BGSAVE"]));
            saved(server);
        }
        Kind::FlushedScripts => drop(server.command(&["SCRIPT", "FLUSH"])),
        _ => {}
    }
}

fn finish(kind: Kind, server: &Server) {
    match kind {
        Kind::Frozen => server.thaw(),
        Kind::Crashed => server.restart(),
        Kind::FullMemory => drop(server.command(&["CONFIG", "SET", "maxmemory", "0"])),
        Kind::FailedSave => {
            server.command(&["CONFIG", "SET", "save", ""]);
            saved(server);
            // A server that starts would try to read the folder.
            fs::remove_dir(dump(server)).expect("the folder was there");
        }
        _ => {}
    }
}

/// Waits until no save is under way.
fn saved(server: &Server) {
    let is_idle =
        || server.info("persistence", "rdb_bgsave_in_progress").is_none_or(|saves| saves == "0");
    assert!(
        Poller::new(ms(60_000)).block_until(is_idle),
        "the server's background save does not end"
    );
}

/// The file that a server would save to.
fn dump(server: &Server) -> PathBuf {
    let folder = server.command(&["CONFIG", "GET", "dir"]);
    let folder: HashMap<String, String> = redis::from_redis_value(folder).expect("a folder");
    Path::new(&folder["dir"]).join(DUMP)
}
