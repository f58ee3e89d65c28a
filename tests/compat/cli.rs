//! Flags, configuration keys, exit codes and JSON fields, compared with those recorded from the
//! released programs.

use std::collections::BTreeSet;
use std::process::{Command, Output};

use harness::{Group, Port, ServerSet};
use regex::Regex;
use serde_json::Value;

use crate::recorded::{self, CONFIG_KEYS, FLAGS, GROUP_OUTPUT, OUTPUT};
use crate::releases::{CURRENT, FIRST, SECOND, THIRD, is_since, live};
use crate::{redquorum, stdout};

/// The flags in a release's help, as `COMMAND FLAG` or `COMMAND FLAG VALUE`.
pub fn flags(release: &str) -> BTreeSet<String> {
    let command_line = Regex::new(r"(?m)^  ([a-z]+)  ").expect("a pattern");
    let flag_line = Regex::new(r"(?m)^  (?:(-\w), |    )(--[a-z-]+)( <)?").expect("a pattern");
    let (help, mut found) = (stdout(redquorum(release).arg("--help")), BTreeSet::new());
    for command in command_line.captures_iter(&help).filter(|command| &command[1] != "help") {
        let command = &command[1];
        for line in flag_line.captures_iter(&stdout(redquorum(release).args([command, "--help"]))) {
            let value = if line.get(3).is_some() { " VALUE" } else { "" };
            for flag in [line.get(1), line.get(2)].into_iter().flatten() {
                found.insert(format!("{command} {}{value}", flag.as_str()));
            }
        }
    }
    assert!(found.len() > 50, "only {} flags found in the help of {release}", found.len());
    found
}

/// A flag may be hidden from the help, so each is given to the parser.
#[test]
#[ignore = "make compat"]
fn released_flags_are_accepted() {
    let is_known = |line: &String| match line.strip_suffix(" VALUE") {
        Some(call) => {
            stderr(redquorum(CURRENT).args(call.split(' '))).contains("value is required")
        }
        None => {
            let output = redquorum(CURRENT).args(line.split(' ')).arg("--help").output();
            output.expect("the CLI starts").status.success()
        }
    };
    recorded::assert_kept(
        FLAGS,
        300,
        &recorded::lines(FLAGS).into_iter().filter(is_known).collect(),
    );
}

fn stderr(command: &mut Command) -> String {
    String::from_utf8(command.output().expect("the CLI starts").stderr).expect("text")
}

/// The error for a configuration file in which this key has a value of the wrong type.
fn error_for_key(version: &str, key: &str) -> String {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, format!("{key} = {{}}")).expect("written");
    stderr(redquorum(version).arg("--config").arg(file.path()).arg("nodes"))
}

/// The keys that a release lists when it refuses an unknown one.
pub fn config_keys(release: &str) -> BTreeSet<String> {
    let error = error_for_key(release, "nonsense");
    let list = Regex::new(r"(?:one of|keys are) ([a-z`, -]+)").expect("a pattern").captures(&error);
    let list = list.unwrap_or_else(|| panic!("{release} lists no keys: {error}"));
    list[1].split(", ").map(|key| key.trim_matches(['`', ' ']).to_owned()).collect()
}

/// A key may be missing from the error's list, so each is given to the parser.
#[test]
#[ignore = "make compat"]
fn released_configuration_keys_are_known() {
    let is_known = |key: &String| !error_for_key(CURRENT, key).contains("unknown key");
    assert!(!is_known(&"nonsense".to_owned()), "the error for an unknown key has changed");

    let known = recorded::lines(CONFIG_KEYS).into_iter().filter(is_known).collect();
    recorded::assert_kept(CONFIG_KEYS, 15, &known);
}

#[test]
#[ignore = "make compat"]
fn released_configuration_files_are_accepted() {
    let (cluster, file) = (ServerSet::start(3), tempfile::NamedTempFile::new().expect("a file"));
    let next_nodes = format!("next-nodes = {:?}", &cluster.urls()[..2]);
    let files = [
        (FIRST, &["no-restart-guard = true"][..]),
        (FIRST, &["restart-guard = '3s'"]),
        (SECOND, &["restart-delay = '3s'", "wait = '20s'", "retry-delay = ['5ms', '9ms']"]),
        (
            SECOND,
            &[
                "no-restart-delay = true",
                "connect-timeout = '9s'",
                "reply-timeout = '300ms'",
                &next_nodes,
            ],
        ),
        (THIRD, &["probe-interval = '1m'", "wait = 20", "restart-delay = 3"]),
        ("0.1.1", &["probe-interval = '1m'", "wait = 'forever'", "restart-delay = 3"]),
        (
            "0.1.2",
            &["probe-interval = '1m'", "wait = 'forever'", "restart-delay = '3s'", &next_nodes],
        ),
    ];
    for (release, keys) in files {
        let text = format!(
            "nodes = {:?}\nprefix = 'app:'\nttl = '3s'\n{}",
            cluster.urls(),
            keys.join("\n")
        );
        std::fs::write(&file, &text).expect("written");
        for version in live().into_iter().filter(|live| *live == release).chain([CURRENT]) {
            let arguments = ["run", "job", "--", "printenv", "REDQUORUM_TTL_MS"];
            assert_eq!(
                stdout(redquorum(version).arg("--config").arg(file.path()).args(arguments)),
                "3000\n",
                "{text}"
            );
        }
    }
}

/// Collects the path and type of each field, and the value of those that scripts match on.
pub fn fields(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Object(members) => {
            return members
                .iter()
                .for_each(|(name, value)| fields(&format!("{path}.{name}"), value, found));
        }
        Value::Array(items) => {
            return items.iter().for_each(|item| fields(&format!("{path}[]"), item, found));
        }
        Value::String(word) if [".error", ".event", ".state"].contains(&path) => word,
        Value::String(_) => "string",
        Value::Number(_) => "number",
        Value::Bool(_) => "boolean",
        Value::Null => return found.extend([path.to_owned()]),
    };
    found.extend([path.to_owned(), format!("{path}: {kind}")]);
}

/// The calls that a version has beyond those of the second release, each with its exit code. They
/// run in this order on one server, so add new ones at the end.
fn later_calls(version: &str) -> Vec<(&'static str, i32)> {
    let primitives = [
        ("run -v --also g --reason why f -- true", 0),
        ("run -v --permits 2 h -- true", 0),
        ("run -v --shared i -- true", 0),
        ("run -v --writer i -- true", 0),
        ("run -v --once today --retention 1h j -- true", 0),
        ("run -v --once today j -- false", 0),
        ("run -v --hold-at-least 30s k -- true", 0),
        ("run --nonblock k -- true", 75),
        ("run --timeout 0.1 k -- true", 75),
        ("status k", 0),
        ("list", 0),
        ("--config three bench --count 10 --contenders 2", 0),
        ("revoke --holder none free", 76),
        ("revoke --holder none k", 75),
        ("revoke k", 0),
    ];
    let jobs = [
        ("run -v --every day l -- true", 0),
        ("run -v --every day l -- false", 0),
        ("run -v --every day --again --trust-exit-code l -- true", 0),
        ("run -v --once today --attempts 1 m -- false", 1),
        ("run -v --once today --attempts 1 m -- true", 79),
        ("status m", 0),
        ("run --permits 1 --hold-at-least 30s --nonblock n -- true", 0),
        ("status --free n", 75),
        ("revoke n", 64),
    ];
    let schedules = [
        ("run -v --schedule @yearly --zone UTC o -- false", 1),
        ("status --succeeded-within 1h o", 80),
        ("run -v --schedule @yearly --zone UTC o -- true", 0),
        ("run -v --schedule @yearly --zone UTC o -- false", 0),
        ("status --succeeded-within 400d o", 0),
    ];
    let safeguards = [
        ("run -v --once today --allow-volatile-records p -- true", 0),
        ("revoke taken", 64),
        ("revoke --holder another taken", 0),
        ("nodes --check", 0),
        ("--config three doctor --only step-open,step-skipped,other-lists", 0),
        ("--config three bench --rate 20 --duration 500ms", 0),
    ];
    let additions: [(_, &[_]); 4] =
        [(THIRD, &primitives), ("0.1.1", &jobs), ("0.1.2", &schedules), ("0.1.3", &safeguards)];
    let known = additions.into_iter().filter(|(first, _)| is_since(version, first));
    known.flat_map(|(_, calls)| calls).copied().collect()
}

#[test]
#[ignore = "make compat"]
fn released_exit_codes_and_json_fields_are_unchanged() {
    recorded::assert_kept(OUTPUT, 500, &output(CURRENT));
}

/// The JSON fields that a version prints for a Sentinel group.
pub fn group_output(version: &str) -> BTreeSet<String> {
    let (group, mut found) = (Group::start(3, 1), BTreeSet::new());
    for arguments in ["run --ttl 1s job -- true", "config", "nodes", "doctor", "status job"] {
        let mut command = redquorum(version);
        command.env("REDQUORUM_NODES", group.url()).env("REDQUORUM_TTL", "1s").arg("--json");
        let output = command.args(arguments.split(' ')).output().expect("the CLI starts");
        assert!(output.status.success(), "{version} {arguments}: {output:?}");
        found.extend(printed_fields(arguments, &output).filter(|field| field.contains("stdout")));
    }
    assert!(found.iter().any(|field| field.contains(".group.")), "{version}: {found:#?}");
    found
}

#[test]
#[ignore = "make compat"]
fn released_json_fields_of_a_group_are_unchanged() {
    recorded::assert_kept(GROUP_OUTPUT, 100, &group_output(CURRENT));
}

/// The fields of all JSON values that a call printed.
fn printed_fields(arguments: &str, output: &Output) -> impl Iterator<Item = String> {
    [("stdout", &output.stdout), ("stderr", &output.stderr)].into_iter().flat_map(
        move |(stream, bytes)| {
            let mut paths = BTreeSet::new();
            for value in serde_json::Deserializer::from_slice(bytes).into_iter::<Value>() {
                let value =
                    value.unwrap_or_else(|error| panic!("{arguments}: {error}: {output:?}"));
                // What the library logs is not a stable interface.
                if value["event"] != "log" {
                    fields("", &value, &mut paths);
                }
            }
            paths.into_iter().map(move |path| format!("{arguments}: {stream} {path}"))
        },
    )
}

/// The exit code and the JSON fields of each call that a version has.
pub fn output(version: &str) -> BTreeSet<String> {
    let cases = [
        ("config", 0),
        ("nodes", 0),
        ("doctor --only eviction", 2),
        ("doctor --only replica", 0),
        ("doctor --list", 0),
        ("status free", 0),
        ("run -v --fenced a -- true", 0),
        ("run b -- false", 1),
        ("run c -- /dev/null", 126),
        ("run d -- /nonexistent", 127),
        ("run -v --max-hold 1s e -- sleep 60", 124),
        ("status taken", 0),
        ("status --free taken", 75),
        ("run --wait 0 taken -- true", 75),
        ("run --wait 0 -E 9 taken -- true", 9),
        ("acquire job --fenced --parts parts", 0),
        ("extend --parts parts", 0),
        ("release --parts parts", 0),
        ("run", 64),
        ("--config /nonexistent nodes", 78),
        ("--nodes CLOSED run --wait 0 job -- true", 69),
    ];
    let closed = Port::reserve().expect("a port");
    let closed_url = format!("redis://127.0.0.1:{}", closed.number());
    let (cluster, folder) = (ServerSet::start(1), tempfile::tempdir().expect("a folder"));
    cluster[0].command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    cluster[0].command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    cluster[0].command(&["SET", "taken", "another", "EX", "50"]);
    let config = format!("nodes = {:?}\nno-restart-delay = true\nttl = '60s'", cluster.urls());
    std::fs::write(folder.path().join("config"), config).expect("written");
    // Some fields of `bench` are null with a single node.
    let three = ServerSet::start(3);
    std::fs::write(folder.path().join("three"), format!("nodes = {:?}", three.urls()))
        .expect("written");
    let mut found = BTreeSet::new();
    for (arguments, code) in cases.into_iter().chain(later_calls(version)) {
        let mut command = redquorum(version);
        command
            .current_dir(&folder)
            .env("REDQUORUM_CONFIG", "config")
            .arg("--json")
            .args(arguments.replace("CLOSED", &closed_url).split(' '));
        let output = command.output().expect("the CLI starts");
        assert_eq!(output.status.code(), Some(code), "{version} {arguments}: {output:?}");
        found.insert(format!("{arguments}: exit {code}"));
        found.extend(printed_fields(arguments, &output));
    }
    found
}
