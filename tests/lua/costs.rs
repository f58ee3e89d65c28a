//! What each operation costs a server: its own processor time for a call, in each version that is
//! here.
//!
//! `make bench PARTS=scripts` prints it. Commands come as from a busy client, some together. The
//! processor's time is measured and not the clock's, so other work on the machine changes little.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use harness::Server;
use redis::{Cmd, Connection, Pipeline, cmd};
use redquorum::protocol::lock::Ttl;
use redquorum::protocol::lock::fencing::{Carry, Fence, FencingToken, Retention};
use redquorum::protocol::lock::message::{Key, Operation};
use redquorum::testing::hooks::script_command;

use crate::history::{client, owner};

/// Keys for each figure, and how often all of it is measured. The first round warms up.
const KEYS: usize = 2_000;
const ROUNDS: usize = 9;

/// So many commands come together.
const TOGETHER: usize = 16;

/// The extensions in a full batch.
const BATCH: usize = 64;

/// What is done to a key.
type Deed = Box<dyn Fn(&Key) -> Deeds>;

enum Deeds {
    Command(Cmd),
    Script(Vec<Operation>),
}

/// One figure: what is measured, and what goes before.
struct Case {
    name: &'static str,
    before: Vec<Deed>,
    measured: Deed,
    /// Of so many keys it is about.
    keys: usize,
}

fn script(operation: impl Fn(Key) -> Operation + 'static) -> Deed {
    Box::new(move |key| Deeds::Script(vec![operation(key.clone())]))
}

fn command(make: impl Fn(&[u8]) -> Cmd + 'static) -> Deed {
    Box::new(move |key| Deeds::Command(make(key.as_bytes())))
}

fn set() -> Deed {
    command(|key| {
        let mut set = cmd("SET");
        set.arg(key).arg(&owner(1).to_hex()[..]).arg("NX").arg("PX").arg(30_000);
        set
    })
}

/// An advance to the time of a client that asks for the `number`-th time.
fn fenced(number: u8) -> Deed {
    let fence = Fence::Advance {
        candidate: 1_700_000_000_000_000 + u64::from(number),
        retention: retention(),
    };
    script(move |key| Operation::Claim {
        key,
        owner: owner(number),
        ttl: ttl(),
        fence: Some(fence),
    })
}

fn retention() -> Retention {
    Retention::new(Duration::from_secs(86_400))
}

fn ttl() -> Ttl {
    Ttl::unchecked(Duration::from_secs(30))
}

/// The names of those that are extended together.
fn company(key: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..BATCH).map(move |number| [key, format!(":{number}").as_bytes()].concat())
}

/// An owner of another client waits.
fn queue() -> Deed {
    let (polls, rename_from, score) = (true, None, None);
    let (owner, client) = (owner(2), client(2));
    script(move |key| Operation::Queue {
        key,
        owner,
        client,
        polls,
        rename_from,
        yields: false,
        score,
        hand_over: ttl(),
    })
}

fn hand_over() -> Deed {
    script(|key| Operation::HandOver { key, owner: owner(1), client: client(1), hand_over: ttl() })
}

fn release(asks: bool) -> Deed {
    script(move |key| Operation::Release { key, owner: owner(1), asks })
}

fn cases(server: &Server) -> Vec<Case> {
    let case = |name, before, measured| Case { name, before, measured, keys: 1 };
    let carry = Carry { token: FencingToken::new(1_700_000_000_000_009), retention: retention() };
    let delete = || command(|key| cmd("DEL").arg(key).to_owned());
    let mut cases =
        vec![case("`SET NX PX`, bare", vec![], set()), case("`DEL`, bare", vec![set()], delete())];
    let native = match server.version() {
        version if version.at_least((8, 4), (u32::MAX, 0)) => Some("DELEX"),
        version if version.at_least((u32::MAX, 0), (9, 0)) => Some("DELIFEQ"),
        _ => None,
    };
    if let Some(name) = native {
        let delete = command(move |key| {
            let mut delete = cmd(name);
            delete.arg(key).arg((name == "DELEX").then_some("IFEQ")).arg(&owner(1).to_hex()[..]);
            delete
        });
        cases.push(case("compare and delete, bare", vec![set()], delete));
        cases.push(case(
            "`EXISTS`, bare",
            vec![],
            command(|key| cmd("EXISTS").arg(key).to_owned()),
        ));
    }
    let claim = |who| {
        script(move |key| Operation::Claim { key, owner: owner(who), ttl: ttl(), fence: None })
    };
    let extend = move |carry| {
        script(move |key| Operation::Extend { key, owner: owner(1), ttl: ttl(), carry })
    };
    let set_all = command(|key| {
        let mut set = cmd("MSET");
        for name in company(key) {
            set.arg(name).arg(&owner(1).to_hex()[..]);
        }
        set
    });
    let extension =
        |name| Operation::Extend { key: Key::new(name), owner: owner(1), ttl: ttl(), carry: None };
    let extend_all: Deed =
        Box::new(move |key| Deeds::Script(company(key.as_bytes()).map(extension).collect()));
    cases.extend([
        case("release", vec![set()], release(false)),
        case("release that asks for waiters", vec![set()], release(true)),
        case("hand-over without a waiter", vec![set()], hand_over()),
        case("hand-over to a waiter", vec![set(), queue()], hand_over()),
        case("claim", vec![], claim(1)),
        case("claim of a held key", vec![set()], claim(2)),
        case("fenced claim of a new name", vec![], fenced(1)),
        case("fenced claim of a name met again", vec![fenced(1), delete()], fenced(2)),
        case(
            "raise",
            vec![fenced(1)],
            script(move |key| Operation::Raise { key, owner: owner(1), carry }),
        ),
        case("extension", vec![set()], extend(None)),
        case("extension with a token", vec![fenced(1)], extend(Some(carry))),
        Case { keys: BATCH, ..case("extension among 64", vec![set_all], extend_all) },
        case("entering the queue", vec![set()], queue()),
        case("a look in the queue", vec![set(), queue()], queue()),
        case("inspection", vec![set()], script(|key| Operation::Inspect { key })),
    ]);
    cases
}

struct Meter {
    server: Server,
    connection: Connection,
    digests: BTreeMap<Vec<u8>, String>,
}

impl Meter {
    fn command(&mut self, deed: Deeds) -> Cmd {
        let words = match deed {
            Deeds::Command(command) => return command,
            Deeds::Script(operations) => script_command(&operations),
        };
        let digest = self.digests.entry(words[1].clone()).or_insert_with(|| {
            let load = cmd("SCRIPT").arg("LOAD").arg(&words[1]).query(&mut self.connection);
            load.expect("scripts are Lua")
        });
        let mut command = cmd("EVALSHA");
        command.arg(&*digest);
        for word in &words[2..] {
            command.arg(&word[..]);
        }
        command
    }

    /// The processor time that the server takes for this with each key, in microseconds.
    fn run(&mut self, deed: &Deed, keys: &[Key]) -> f64 {
        let commands: Vec<_> = keys.iter().map(|key| self.command(deed(key))).collect();
        let before = self.processor_time();
        for some in commands.chunks(TOGETHER) {
            let mut together = Pipeline::new();
            for command in some {
                together.add_command(command.clone());
            }
            together.exec(&mut self.connection).expect("an answer to each");
        }
        self.processor_time() - before
    }

    fn processor_time(&self) -> f64 {
        let seconds =
            |field| self.server.info("cpu", field).and_then(|text| text.parse::<f64>().ok());
        let used = ["used_cpu_user", "used_cpu_sys"]
            .map(|field| seconds(field).expect("a number of seconds"));
        used.iter().sum::<f64>() * 1e6
    }

    /// The figure of a case for one key: the median of the rounds.
    fn measure(&mut self, case: &Case) -> f64 {
        let count = KEYS / case.keys;
        let mut rounds: Vec<f64> = (0..=ROUNDS)
            .map(|round| {
                let keys: Vec<_> = (0..count)
                    .map(|key| Key::new(format!("bench:{round}:{key}").into_bytes()))
                    .collect();
                for deed in &case.before {
                    self.run(deed, &keys);
                }
                let took = self.run(&case.measured, &keys) / (count * case.keys) as f64;
                cmd("FLUSHALL").exec(&mut self.connection).expect("an empty server");
                took
            })
            .skip(1)
            .collect();
        rounds.sort_by(f64::total_cmp);
        rounds[ROUNDS / 2]
    }
}

/// The server programs that are here, by line. Without the list of `scripts/servers.sh matrix`, the
/// usual one.
fn programs() -> Vec<(String, PathBuf)> {
    let list = std::fs::read_to_string(harness::top().join("target/servers/matrix.txt"))
        .unwrap_or_default();
    let lines = list.lines().filter_map(|line| line.split_once(' '));
    let programs: Vec<_> = lines.map(|(name, path)| (name.to_owned(), path.into())).collect();
    if programs.is_empty() {
        vec![("server".to_owned(), harness::server_binary())]
    } else {
        programs
    }
}

#[test]
#[ignore = "measures: make bench PARTS=scripts"]
fn operation_costs_are_measured_on_the_server() {
    let programs = programs();
    let mut names = Vec::new();
    let mut rows = BTreeMap::<&str, Vec<String>>::new();
    for (column, (_, program)) in programs.iter().enumerate() {
        let server = Server::builder().binary(program).start();
        let connection =
            redis::Client::open(server.unix_url()).expect("an address").get_connection();
        let cases = cases(&server);
        let mut meter = Meter {
            server,
            connection: connection.expect("a connection"),
            digests: BTreeMap::new(),
        };
        for case in &cases {
            if !names.contains(&case.name) {
                names.push(case.name);
            }
            let row = rows.entry(case.name).or_default();
            row.resize(column, String::new());
            row.push(format!("{:.1}", meter.measure(case)));
        }
    }
    println!("Processor time of a server for one call, in microseconds\n");
    println!(
        "| operation | {} |",
        programs.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" | ")
    );
    println!("| --- |{}", " --- |".repeat(programs.len()));
    for name in names {
        let mut row = rows.remove(name).unwrap_or_default();
        row.resize(programs.len(), String::new());
        println!("| {name} | {} |", row.join(" | "));
    }
}
