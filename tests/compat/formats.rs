//! Stored data in both directions, without an old build.
//!
//! The first release of each format has left a sample: its keys, `LockParts` and configuration file
//! after a fixed scenario. The current version must understand that sample. It must also write the
//! same shapes in that scenario, since those are what the release is known to read.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::{Group, Poller, Server, eventually_blocking};
use regex::Regex;
use serde_json::Value;
use tempfile::TempDir;

use crate::keys::{Key, Snapshot};
use crate::releases::{CURRENT, FIRST, SECOND, THIRD, first_of_each_format, is_since};
use crate::{Running, cli, program, recorded, redquorum, stdout};

const KEYS: &str = "keys.jsonl";
const CONFIG: &str = "config.toml";
/// The library's `LockParts` of the fenced lock `job`, which has no prefix.
const LOCK_PARTS: &str = "lock-parts.json";
/// The CLI's file for the lock `saved`.
const PARTS_FILE: &str = "parts-file.json";

const TIMEOUT: Duration = Duration::from_secs(60);

/// The scenario's calls that end: the first release that has each, its arguments, and its exit
/// code.
const CALLS: [(&str, &str, i32); 7] = [
    (FIRST, "run --fenced counted -- true", 0),
    (SECOND, "acquire saved --parts parts-file.json", 0),
    (THIRD, "acquire revoked --parts revoked.json", 0),
    (THIRD, "revoke revoked", 0),
    (THIRD, "run --once monday --retention 1d daily -- true", 0),
    ("0.1.1", "run --once tuesday --attempts 1 daily -- false", 1),
    ("0.1.2", "run --schedule @yearly --zone UTC yearly -- true", 0),
];

/// The scenario's holders and waiters: the first release that has each, its arguments, and a key
/// that shows it.
const RUNS: [(&str, &str, &str); 7] = [
    (FIRST, "plain", "app:plain"),
    (FIRST, "plain", "app:{app:plain}:redquorum:line"),
    (THIRD, "--reason why described", "app:{app:described}:redquorum:holder"),
    (THIRD, "--shared read", "app:{app:read}:redquorum:readers"),
    (THIRD, "--writer written", "app:written"),
    (THIRD, "--permits 1 pool", "app:pool:slot:0"),
    ("0.1.1", "--permits 1 pool", "app:{app:pool:redquorum:permits}:redquorum:line"),
];

/// What later releases have appended to a value, as the current shape and the earlier one. Add a
/// case only after `scripts/compat.sh formats` has shown that the earlier releases tolerate it.
const APPENDED: [(&str, &str); 4] = [
    // The number of a client's queue entries.
    ("w<ms>1", "w<ms>"),
    // The details of a job's success. The third release only tests whether the key exists.
    ("1\t1\t1\t<ms>\t<ms>\tok\t6d6f6e646179\t<process>\t", "1"),
    // What a term record says about the replicas.
    ("<µs>:<n>:<n>", "<µs>"),
    // The schedule's fingerprint, in free text.
    ("<process>, schedule 4c74a5ae", "<process>"),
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
    fn new(config: &str) -> Self {
        let (server, folder) = (Server::start(), tempfile::tempdir().expect("a folder"));
        // Its marker is the harness's own.
        server.command(&["DEL", "redquorum:node"]);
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

    /// Lets `version` do the part of the scenario that the release `format` has.
    fn play(&mut self, version: &str, format: &str) {
        let undelayed = if version == FIRST { "--no-restart-guard" } else { "--no-restart-delay" };
        for (_, arguments, code) in CALLS.into_iter().filter(|(first, ..)| is_since(format, first))
        {
            self.call(version, &format!("{undelayed} {arguments}"), code);
        }
        for (_, arguments, key) in RUNS.into_iter().filter(|(first, ..)| is_since(format, first)) {
            // `cat` ends with the pipe, even if an early release leaves it behind.
            let mut run =
                self.cli(version, &format!("{undelayed} run --wait 10m {arguments} -- cat"));
            self.running.push(Running(
                run.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().expect("started"),
            ));
            eventually_blocking(TIMEOUT, key, || self.server.exists(key));
        }
        self.client(version, "export");
    }
}

/// The term record that a version writes to the primary of a group, if the release `format` has
/// groups.
fn term_record(version: &str, format: &str) -> Option<Key> {
    if !is_since(format, "0.1.1") {
        return None;
    }
    let group = Group::start(3, 1);
    let mut run = redquorum(version);
    stdout(
        run.env("REDQUORUM_NODES", group.url()).args(["run", "--ttl", "3s", "job", "--", "true"]),
    );
    Some(Key::read(&group[0], "redquorum:term").expect("a term record"))
}

/// A configuration file with the keys that a release has, as far as they fit the scenario.
fn config_of(release: &str) -> String {
    let settings = [
        ("nodes", r#"["NODE"]"#),
        ("prefix", r#""app:""#),
        ("ttl", r#""1h""#),
        ("wait", r#""1m""#),
        ("connect-timeout", r#""1m""#),
        ("reply-timeout", r#""10s""#),
        ("retry-delay", r#"["5ms", "90ms"]"#),
        ("probe-interval", r#""10s""#),
    ];
    let known = cli::config_keys(release);
    let lines = settings.into_iter().filter(|(key, _)| known.contains(*key));
    lines.map(|(key, value)| format!("{key} = {value}\n")).collect()
}

/// The files of a format's sample, from the real build of its first release.
pub fn sample(release: &str) -> Vec<(&'static str, String)> {
    let (config, term) = (config_of(release), term_record(release, release));
    let mut site = Site::new(&config);
    site.play(release, release);
    let mut snapshot = Snapshot::take(&site.server);
    // A holder's record is written in the background, so only timing decides whether a lock that
    // has ended left one.
    let is_leftover = |key: &Key| {
        let lock =
            key.name.strip_suffix("}:redquorum:holder").and_then(|start| start.split_once('{'));
        lock.is_some_and(|(_, lock)| !site.server.exists(lock))
    };
    snapshot.keys.retain(|key| !is_leftover(key));
    snapshot.keys.extend(term);

    // On the machine that recorded them, the parts would expire.
    let clock = Regex::new(r#""clock":"[^"]*""#).expect("a pattern");
    let parts =
        |name| clock.replace(&site.file(name), r#""clock":"another machine""#).into_owned() + "\n";
    let mut files =
        vec![(KEYS, snapshot.to_text()), (CONFIG, config), (LOCK_PARTS, parts(LOCK_PARTS))];
    if is_since(release, SECOND) {
        files.push((PARTS_FILE, parts(PARTS_FILE)));
    }
    files
}

fn recorded_file(format: &str, name: &str) -> String {
    recorded::read(&format!("formats/{format}/{name}"))
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// Runs a check for all formats at once, since it mostly waits. A panic names its format as the
/// thread.
fn for_each_format(check: fn(&str)) {
    std::thread::scope(|scope| {
        for format in first_of_each_format() {
            let thread = std::thread::Builder::new().name(format!("format of {format}"));
            thread.spawn_scoped(scope, move || check(format)).expect("a thread");
        }
    });
}

#[test]
#[ignore = "make compat"]
fn the_stored_data_of_every_format_is_understood() {
    for_each_format(|format| {
        let site = Site::new(&recorded_file(format, CONFIG));
        Snapshot::from_text(&recorded_file(format, KEYS)).restore(&site.server);

        assert_locks_are_understood(&site, format);
        assert_parts_are_resumed(&site, format);
        if is_since(format, THIRD) {
            assert_primitives_are_understood(&site);
        }
        if is_since(format, "0.1.1") {
            assert_job_records_are_understood(&site, format);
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
    site.call(CURRENT, "run --once monday daily -- false", 0);
}

fn assert_job_records_are_understood(site: &Site, format: &str) {
    let history = |job| -> Vec<_> {
        let runs = site.status(job)["history"].as_array().expect("a history").clone();
        runs.iter().map(|run| format!("{} {}", run["attempt"], run["result"])).collect()
    };
    assert_eq!(history("daily"), [r#"1 "failed""#, r#"1 "succeeded""#]);
    site.call(CURRENT, "run --once tuesday --attempts 1 daily -- true", 79);
    if is_since(format, "0.1.2") {
        assert_eq!(history("yearly"), [r#"1 "succeeded""#]);
    }
}

#[test]
#[ignore = "make compat"]
fn the_current_version_writes_what_every_format_reads() {
    for_each_format(|format| {
        let term = term_record(CURRENT, format);
        let mut site = Site::new(&recorded_file(format, CONFIG));
        site.play(CURRENT, format);

        assert_shapes_are_written(&site, format, term);
        assert_fields_are_written(&site, format, LOCK_PARTS);
        if is_since(format, SECOND) {
            assert_fields_are_written(&site, format, PARTS_FILE);
            // The CLI refuses a file with a field that it does not know.
            let names = |text: String| -> Vec<_> {
                json(&text).as_object().expect("fields").keys().cloned().collect()
            };
            assert_eq!(names(site.file(PARTS_FILE)), names(recorded_file(format, PARTS_FILE)));
        }
    });
}

fn assert_shapes_are_written(site: &Site, format: &str, term: Option<Key>) {
    let mut released = Snapshot::from_text(&recorded_file(format, KEYS));
    if format == FIRST {
        // As the changelog says, that release cannot read the counters of later ones.
        released.keys.retain(|key| !key.name.ends_with(":fence"));
    }
    let mut missing = released.shapes();
    let mut written: BTreeSet<_> = term.iter().flat_map(Key::shapes).collect();
    // Some keys are written in the background.
    let are_all_written = Poller::new(TIMEOUT).block_until(|| {
        written.extend(Snapshot::take(&site.server).shapes());
        for shape in &written {
            missing.remove(shape);
            for (current, earlier) in APPENDED {
                missing.remove(&shape.replace(current, earlier));
            }
        }
        missing.is_empty()
    });
    assert!(are_all_written, "no longer written: {missing:#?}\nwritten: {written:#?}");
}

fn assert_fields_are_written(site: &Site, format: &str, file: &str) {
    let [released, written] = [recorded_file(format, file), site.file(file)].map(|text| {
        let mut found = BTreeSet::new();
        cli::fields("", &json(&text), &mut found);
        found
    });
    let missing: Vec<_> = released.difference(&written).collect();
    assert!(missing.is_empty(), "{file} no longer has {missing:#?}");
}
