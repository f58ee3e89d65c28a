//! Flags, configuration keys, exit codes and JSON fields, compared with the released programs.

use std::collections::BTreeSet;
use std::process::Output;

use harness::{Group, Port, ServerSet};
use regex::Regex;
use serde_json::Value;

use crate::releases::{CURRENT, FIRST, SECOND, THIRD, since};
use crate::{redquorum, stdout};

/// A flag may be hidden from the help, so each is given to the parser.
#[test]
#[ignore = "make compat"]
fn released_flags_are_accepted() {
    let command_line = Regex::new(r"(?m)^  ([a-z]+)  ").expect("a pattern");
    let flag_line = Regex::new(r"(?m)^  (?:(-\w), |    )(--[a-z-]+)( <)?").expect("a pattern");
    for release in since(FIRST) {
        let (help, mut tried) = (stdout(redquorum(release).arg("--help")), 0);
        for command in command_line.captures_iter(&help).filter(|command| &command[1] != "help") {
            let command = &command[1];
            for line in flag_line.captures_iter(&stdout(redquorum(release).args([command, "--help"]))) {
                for flag in [line.get(1), line.get(2)].into_iter().flatten().map(|flag| flag.as_str()) {
                    // A known flag fails with "value is required", or, if it takes no value, lets `--help`
                    // succeed.
                    let output = redquorum(CURRENT)
                        .args([command, flag])
                        .args(line.get(3).is_none().then_some("--help"))
                        .output();
                    let output = output.expect("the CLI starts");
                    let error = String::from_utf8_lossy(&output.stderr);
                    let is_known = if line.get(3).is_some() {
                        error.contains("value is required")
                    } else {
                        output.status.success()
                    };
                    assert!(is_known, "{release}: {command} {flag}: {error}");
                    tried += 1;
                }
            }
        }
        assert!(tried > 50, "only {tried} flags found in the help of {release}");
    }
}

#[test]
#[ignore = "make compat"]
fn released_configuration_files_are_accepted() {
    let (cluster, file) = (ServerSet::start(3), tempfile::NamedTempFile::new().expect("a file"));
    let next_nodes = format!("next-nodes = {:?}", &cluster.urls()[..2]);
    let earliest = [
        (FIRST, &["no-restart-guard = true"][..]),
        (FIRST, &["restart-guard = '3s'"]),
        (SECOND, &["restart-delay = '3s'", "wait = '20s'", "retry-delay = ['5ms', '9ms']"]),
        (
            SECOND,
            &["no-restart-delay = true", "connect-timeout = '9s'", "reply-timeout = '300ms'", &next_nodes],
        ),
        (THIRD, &["probe-interval = '1m'", "wait = 20", "restart-delay = 3"]),
        ("0.1.1", &["probe-interval = '1m'", "wait = 'forever'", "restart-delay = 3"]),
    ];
    let latest_keys = ["probe-interval = '1m'", "wait = 'forever'", "restart-delay = '3s'", &next_nodes];
    let later = since("0.1.2").into_iter().map(|release| (release, &latest_keys[..]));
    for (release, keys) in earliest.into_iter().chain(later) {
        let text = format!("nodes = {:?}\nprefix = 'app:'\nttl = '3s'\n{}", cluster.urls(), keys.join("\n"));
        std::fs::write(&file, &text).expect("written");
        for version in [release, CURRENT] {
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
fn fields(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Object(members) => {
            return members.iter().for_each(|(name, value)| fields(&format!("{path}.{name}"), value, found));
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

#[test]
#[ignore = "make compat"]
fn released_exit_codes_and_json_fields_are_unchanged() {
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
    let mut calls = Vec::new();
    for release in since(SECOND) {
        match release {
            THIRD => calls.extend(primitives),
            "0.1.1" => calls.extend(jobs),
            "0.1.2" => calls.extend(schedules),
            "0.1.3" => calls.extend(safeguards),
            _ => {}
        }
        compare_with(release, &calls);
    }
}

#[test]
#[ignore = "make compat"]
fn released_json_fields_of_a_group_are_unchanged() {
    let group = Group::start(3, 1);
    let fields_of = |version| {
        let mut found = BTreeSet::new();
        for arguments in ["run --ttl 1s job -- true", "config", "nodes", "doctor", "status job"] {
            let mut command = redquorum(version);
            command.env("REDQUORUM_NODES", group.url()).env("REDQUORUM_TTL", "1s").arg("--json");
            let output = command.args(arguments.split(' ')).output().expect("the CLI starts");
            assert!(output.status.success(), "{version} {arguments}: {output:?}");
            found.extend(printed_fields(arguments, &output).filter(|field| field.contains("stdout")));
        }
        found
    };
    let released: Vec<_> = since("0.1.1").into_iter().map(fields_of).collect();
    let new = fields_of(CURRENT);
    for old in released {
        let missing: Vec<_> = old.difference(&new).collect();
        assert!(
            old.iter().any(|field| field.contains(".group.")) && missing.is_empty(),
            "gone: {missing:#?}"
        );
    }
}

/// The fields of all JSON values that a call printed.
fn printed_fields(arguments: &str, output: &Output) -> impl Iterator<Item = String> {
    [("stdout", &output.stdout), ("stderr", &output.stderr)].into_iter().flat_map(move |(stream, bytes)| {
        let mut paths = BTreeSet::new();
        for value in serde_json::Deserializer::from_slice(bytes).into_iter::<Value>() {
            let value = value.unwrap_or_else(|error| panic!("{arguments}: {error}: {output:?}"));
            // What the library logs is not a stable interface.
            if value["event"] != "log" {
                fields("", &value, &mut paths);
            }
        }
        paths.into_iter().map(move |path| format!("{arguments}: {stream} {path}"))
    })
}

/// Runs the calls that all releases have and `more`, with a release and with the current version.
fn compare_with(release: &str, more: &[(&str, i32)]) {
    let closed = Port::reserve().expect("a port");
    let unreachable = format!("--nodes redis://127.0.0.1:{} run --wait 0 job -- true", closed.number());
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
        (&unreachable, 69),
    ];
    let [old, new] = [release, CURRENT].map(|version| {
        let (cluster, folder) = (ServerSet::start(1), tempfile::tempdir().expect("a folder"));
        cluster[0].command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
        cluster[0].command(&["CONFIG", "SET", "maxmemory", "1gb"]);
        cluster[0].command(&["SET", "taken", "another", "EX", "50"]);
        let config = format!("nodes = {:?}\nno-restart-delay = true\nttl = '60s'", cluster.urls());
        std::fs::write(folder.path().join("config"), config).expect("written");
        // Some fields of `bench` are null with a single node.
        let three = ServerSet::start(3);
        std::fs::write(folder.path().join("three"), format!("nodes = {:?}", three.urls())).expect("written");
        let mut found = BTreeSet::new();
        for &(arguments, code) in cases.iter().chain(more) {
            let mut command = redquorum(version);
            command
                .current_dir(&folder)
                .env("REDQUORUM_CONFIG", "config")
                .arg("--json")
                .args(arguments.split(' '));
            let output = command.output().expect("the CLI starts");
            assert_eq!(output.status.code(), Some(code), "{version} {arguments}: {output:?}");
            found.extend(printed_fields(arguments, &output));
        }
        found
    });
    let missing: Vec<_> = old.difference(&new).collect();
    assert!(old.len() > 200 && missing.is_empty(), "of {} fields, these are gone: {missing:#?}", old.len());
}
