//! Stored data of every format opens.
//!
//! The first release of each format has left a sample in `released/formats/`: its keys, `LockParts`
//! and configuration file after a fixed scenario.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::{Group, Server, eventually_blocking};
use regex::Regex;
use serde_json::Value;
use tempfile::TempDir;

use crate::caches::{cache, evict};
use crate::keys::{Key, Snapshot};
use crate::releases::{CURRENT, FIRST, PREVIOUS, SECOND, THIRD, formats, is_since, previous_name};
use crate::{Running, program, redquorum, stdout};

const KEYS: &str = "keys.jsonl";
/// What is left on a second server, which has evicted the locks.
const CACHE_KEYS: &str = "cache-keys.jsonl";
const CONFIG: &str = "config.toml";
/// The library's `LockParts` of the fenced lock `job`, which has no prefix.
const LOCK_PARTS: &str = "lock-parts.json";
/// The CLI's file for the lock `saved`.
const PARTS_FILE: &str = "parts-file.json";

const TIMEOUT: Duration = Duration::from_secs(60);

/// The scenario's configuration file.
const SETTINGS: &str = r#"nodes = ["NODE"]
prefix = "app:"
ttl = "1h"
wait = "1m"
connect-timeout = "1m"
reply-timeout = "10s"
retry-delay = ["5ms", "90ms"]
probe-interval = "10s"
"#;

/// A job's script that succeeds, and leaves work behind.
const LEFTOVER_SCRIPT: &str = "(sleep 60; true) &";

/// The scenario's calls that end, each with its exit code.
const CALLS: [(&str, i32); 8] = [
    ("run --fenced counted -- true", 0),
    ("acquire saved --parts parts-file.json", 0),
    ("acquire revoked --parts revoked.json", 0),
    ("revoke revoked", 0),
    ("run --once monday --retention 1d daily -- true", 0),
    ("run --once tuesday --retention 1d --attempts 1 daily -- false", 1),
    ("run --once 1 --max-hold 5s closed -- sh leftover.sh", 124),
    ("run --schedule @yearly --zone UTC yearly -- true", 0),
];

/// The scenario's holders and waiters, each with a key that shows it.
const RUNS: [(&str, &str); 7] = [
    ("plain", "app:plain"),
    ("plain", "app:{app:plain}:redquorum:line"),
    ("--reason why described", "app:{app:described}:redquorum:holder"),
    ("--shared read", "app:{app:read}:redquorum:readers"),
    ("--writer written", "app:written"),
    ("--permits 1 pool", "app:pool:slot:0"),
    ("--permits 1 pool", "app:{app:pool:redquorum:permits}:redquorum:line"),
];

/// A server, and a folder with a configuration file for it.
struct Site {
    /// First, so that the clients end before their server.
    running: Vec<Running>,
    server: Server,
    folder: TempDir,
}

impl Site {
    /// `config` has `NODE` in place of the server's address.
    fn new(server: Server, config: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        // Its marker is the harness's own.
        server.command(&["DEL", "locks:redquorum:node"]);
        fs::write(folder.path().join(CONFIG), config.replace("NODE", &server.url()))
            .expect("written");
        Self { running: Vec::new(), server, folder }
    }

    fn cli(&self, version: &str, arguments: &str) -> Command {
        let mut command = redquorum(version);
        command.current_dir(&self.folder).args(["--config", CONFIG]).args(arguments.split(' '));
        command
    }

    #[track_caller]
    fn call(&self, version: &str, arguments: &str, code: i32) {
        let output = self.cli(version, arguments).output().expect("the CLI starts");
        assert_eq!(output.status.code(), Some(code), "{version} {arguments}: {output:?}");
    }

    /// Runs `client.rs` with the `LockParts` of this folder, and returns the fencing token.
    fn client(&self, version: &str, command: &str) -> u64 {
        let mut client = Command::new(program(version, "compat-client"));
        client.current_dir(&self.folder).args([&self.server.url(), command, "fenced", LOCK_PARTS]);
        stdout(&mut client).trim().parse().expect("a token")
    }

    fn status(&self, key: &str) -> Value {
        let status = stdout(&mut self.cli(CURRENT, &format!("--json status {key}")));
        serde_json::from_str(&status).expect("JSON")
    }

    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).expect("a file")
    }

    /// Lets the previous release play the scenario.
    fn play(&mut self) {
        fs::write(self.folder.path().join("leftover.sh"), LEFTOVER_SCRIPT).expect("written");
        for (arguments, code) in CALLS {
            self.call(PREVIOUS, &format!("--no-restart-delay {arguments}"), code);
        }
        for (arguments, key) in RUNS {
            self.start_run(arguments, key);
        }
        self.client(PREVIOUS, "export");
    }

    /// Starts a holder or waiter of the previous release, and waits for the key that shows it.
    fn start_run(&mut self, arguments: &str, key: &str) {
        let mut run =
            self.cli(PREVIOUS, &format!("--no-restart-delay run --wait 10m {arguments} -- cat"));
        self.running.push(Running(
            run.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().expect("started"),
        ));
        eventually_blocking(TIMEOUT, key, || self.server.exists(key));
    }
}

/// What a cache keeps of a holder, a revoked holder, a reader and a token of the previous release:
/// its ledger.
fn evicted_cache() -> Snapshot {
    let mut site = Site::new(cache(), SETTINGS);
    evict(&site.server);
    site.call(PREVIOUS, "--no-restart-delay run --fenced counted -- true", 0);
    site.call(PREVIOUS, "--no-restart-delay acquire saved --parts saved.json", 0);
    site.call(PREVIOUS, "--no-restart-delay acquire revoked --parts revoked.json", 0);
    site.call(PREVIOUS, "--no-restart-delay revoke revoked", 0);
    site.start_run("--shared read", "app:{app:read}:redquorum:readers");

    // A reader that noticed the eviction would remove its entry.
    site.running.clear();
    evict(&site.server);
    Snapshot::take(&site.server)
}

/// The term record that the previous release writes to the primary of a group.
fn term_record() -> Key {
    let group = Group::start(3, 1);
    let mut run = redquorum(PREVIOUS);
    stdout(
        run.env("REDQUORUM_NODES", group.url()).args(["run", "--ttl", "3s", "job", "--", "true"]),
    );
    Key::read(&group[0], "redquorum:term").expect("a term record")
}

/// The files of a sample, from the previous release.
fn sample() -> [(&'static str, String); 5] {
    let term = term_record();
    let mut site = Site::new(Server::builder().aof().start(), SETTINGS);
    site.play();
    let mut snapshot = Snapshot::take(&site.server);
    // A holder's record is written in the background, so only timing decides whether a lock that
    // has ended left one.
    let is_leftover = |key: &Key| {
        let lock =
            key.name.strip_suffix("}:redquorum:holder").and_then(|start| start.split_once('{'));
        lock.is_some_and(|(_, lock)| !site.server.exists(lock))
    };
    snapshot.keys.retain(|key| !is_leftover(key));
    snapshot.keys.push(term);

    // On the machine that recorded them, the parts would expire.
    let clock = Regex::new(r#""clock":"[^"]*""#).expect("a pattern");
    let parts =
        |name| clock.replace(&site.file(name), r#""clock":"another machine""#).into_owned() + "\n";
    [
        (KEYS, snapshot.to_text()),
        (CACHE_KEYS, evicted_cache().to_text()),
        (CONFIG, SETTINGS.to_owned()),
        (LOCK_PARTS, parts(LOCK_PARTS)),
        (PARTS_FILE, parts(PARTS_FILE)),
    ]
}

fn sample_folder(format: &str) -> PathBuf {
    harness::top().join("tests/compat/released/formats").join(format)
}

#[test]
#[ignore = "make record-format"]
fn record_the_format_of_the_previous_release() {
    let name = previous_name();
    assert_eq!(formats().last(), Some(name), "add it to tests/compat/formats.txt");
    let files = sample();

    fs::create_dir(sample_folder(name)).expect("a format is recorded only once");
    for (file, text) in files {
        fs::write(sample_folder(name).join(file), text).expect("written");
    }
}

fn recorded_file(format: &str, name: &str) -> String {
    let path = sample_folder(format).join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// Runs a check for all formats at once, since it mostly waits. A panic names its format as the
/// thread.
fn for_each_format(check: fn(&str)) {
    std::thread::scope(|scope| {
        for format in formats() {
            let thread = std::thread::Builder::new().name(format!("format of {format}"));
            thread.spawn_scoped(scope, move || check(format)).expect("a thread");
        }
    });
}

#[test]
#[ignore = "make compat"]
fn the_stored_data_of_every_format_is_understood() {
    for_each_format(|format| {
        let site = Site::new(Server::builder().aof().start(), &recorded_file(format, CONFIG));
        Snapshot::from_text(&recorded_file(format, KEYS)).restore(&site.server);

        assert_locks_are_understood(&site, format);
        assert_parts_are_resumed(&site, format);
        if is_since(format, THIRD) {
            assert_primitives_are_understood(&site);
        }
        if is_since(format, "0.1.1") {
            assert_job_records_are_understood(&site, format);
        }
        if is_since(format, "0.3.0") {
            site.call(CURRENT, "run --once 1 closed -- true", 79);
            assert_ledger_is_understood(format);
        }
    });
}

/// The restart delay is on, and lasts an hour. So the node votes only if its marker is understood.
fn assert_locks_are_understood(site: &Site, format: &str) {
    let status = site.status("plain");
    assert_eq!(status["holder"], site.server.get("app:plain").expect("a holder"), "{status}");
    assert_eq!(status["waiting"], 1, "{status}");
    site.call(CURRENT, "run --wait 0 plain -- true", 75);

    let name = "app:{app:counted}:redquorum:fence";
    let counter = match format {
        FIRST => site.server.get(name).and_then(|value| value.split(' ').next()?.parse().ok()),
        _ => site.server.fencing_counter(name),
    };
    let token =
        stdout(&mut site.cli(CURRENT, "run --fenced counted -- printenv REDQUORUM_FENCING_TOKEN"));
    assert!(token.trim().parse::<u64>().expect("a token") > counter.expect("a counter"), "{token}");
}

fn assert_parts_are_resumed(site: &Site, format: &str) {
    let restore = |name| {
        fs::write(site.folder.path().join(name), recorded_file(format, name)).expect("written")
    };
    restore(LOCK_PARTS);
    assert_eq!(site.client(CURRENT, "resume"), json(&site.file(LOCK_PARTS))["token"]);
    assert!(!site.server.exists("job"));
    if is_since(format, SECOND) {
        restore(PARTS_FILE);
        site.call(CURRENT, &format!("extend --parts {PARTS_FILE}"), 0);
        site.call(CURRENT, &format!("release --parts {PARTS_FILE}"), 0);
        assert!(!site.server.exists("app:saved"));
    }
}

fn assert_primitives_are_understood(site: &Site) {
    let described = site.status("described");
    assert!(
        described["metadata"].as_str().is_some_and(|text| text.ends_with("why")),
        "{described}"
    );
    assert_eq!(site.status("revoked")["revoked"], true);
    assert_eq!(site.status("read")["readers"], 1);
    site.call(CURRENT, "run --wait 0 --shared read -- true", 0);
    site.call(CURRENT, "run --wait 0 --writer read -- true", 75);
    site.call(CURRENT, "run --wait 0 --shared written -- true", 75);
    site.call(CURRENT, "run --wait 0 --permits 1 pool -- true", 75);
    site.call(CURRENT, "run --once monday --retention 1d daily -- false", 0);
}

fn assert_job_records_are_understood(site: &Site, format: &str) {
    let history = |job| -> Vec<_> {
        let runs = site.status(job)["history"].as_array().expect("a history").clone();
        runs.iter().map(|run| format!("{} {}", run["attempt"], run["result"])).collect()
    };
    assert_eq!(history("daily"), [r#"1 "failed""#, r#"1 "succeeded""#]);
    site.call(CURRENT, "run --once tuesday --retention 1d --attempts 1 daily -- true", 79);
    if is_since(format, "0.1.2") {
        assert_eq!(history("yearly"), [r#"1 "succeeded""#]);
    }
}

/// The server has none of the locks' keys. It grants one only if the ledger's birth is understood.
fn assert_ledger_is_understood(format: &str) {
    let site = Site::new(cache(), &recorded_file(format, CONFIG));
    Snapshot::from_text(&recorded_file(format, CACHE_KEYS)).restore(&site.server);

    site.call(CURRENT, "run --wait 0 free -- true", 0);
    site.call(CURRENT, "run --wait 0 saved -- true", 75);
    if is_since(format, "0.4.0") {
        assert_eq!(site.status("revoked")["revoked"], true);
        site.call(CURRENT, "run --wait 0 revoked -- true", 75);
    }
    site.call(CURRENT, "run --wait 0 --shared read -- true", 0);
    site.call(CURRENT, "run --wait 0 --writer read -- true", 75);

    // The recorded token is a day ahead, and its counter is evicted. So no token would exceed it.
    site.call(CURRENT, "run --wait 0 --fenced free -- true", 0);
    site.call(CURRENT, "run --wait 0 --fenced counted -- true", 69);
}
