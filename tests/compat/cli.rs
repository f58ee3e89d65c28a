//! The previous release's flags, configuration keys, exit codes and JSON fields.

use std::collections::BTreeSet;
use std::process::{Command, Output};

use harness::{Group, Port, ServerSet};
use regex::Regex;
use serde_json::Value;

use crate::breaks::assert_intended;
use crate::releases::{CURRENT, PREVIOUS};
use crate::source::files_below;
use crate::{folder, redquorum, redquorum_on, stdout};

/// The other spellings of the previous release's flags, which its help may hide.
fn aliases() -> BTreeSet<String> {
    let attribute = Regex::new(r#"alias(?:es)? = ("[^"]*"|\[[^\]]*\])"#).expect("a pattern");
    let name = Regex::new("[a-z-]+").expect("a pattern");
    let mut found = BTreeSet::new();
    for file in files_below(&folder(PREVIOUS).join("cli/src"), "rs") {
        let source = std::fs::read_to_string(file).expect("a source");
        for names in attribute.captures_iter(&source) {
            found.extend(name.find_iter(&names[1]).map(|name| format!("--{}", name.as_str())));
        }
    }
    found
}

/// The previous release's flags, as `COMMAND FLAG` or `COMMAND FLAG VALUE`.
fn flags() -> BTreeSet<String> {
    let command_line = Regex::new(r"(?m)^  ([a-z]+)  ").expect("a pattern");
    let flag_line = Regex::new(r"(?m)^  (?:(-\w), |    )(--[a-z-]+)( <)?").expect("a pattern");
    let (help, aliases) = (stdout(redquorum(PREVIOUS).arg("--help")), aliases());
    let mut found = BTreeSet::new();
    for command in command_line.captures_iter(&help).filter(|command| &command[1] != "help") {
        let command = &command[1];
        let help = stdout(redquorum(PREVIOUS).args([command, "--help"]));
        for line in flag_line.captures_iter(&help) {
            let value = if line.get(3).is_some() { " VALUE" } else { "" };
            for flag in [line.get(1), line.get(2)].into_iter().flatten() {
                found.insert(format!("{command} {}{value}", flag.as_str()));
            }
        }

        for alias in &aliases {
            let forms = [format!("{command} {alias} VALUE"), format!("{command} {alias}")];
            found.extend(forms.into_iter().find(|form| knows_flag(PREVIOUS, form)));
        }
    }
    assert!(found.len() > 300, "only {} flags found", found.len());
    found
}

/// A flag may be hidden from the help, so this asks the parser.
fn knows_flag(version: &str, flag: &str) -> bool {
    match flag.strip_suffix(" VALUE") {
        Some(call) => {
            stderr(redquorum(version).args(call.split(' '))).contains("value is required")
        }
        None => {
            let output = redquorum(version).args(flag.split(' ')).arg("--help").output();
            output.expect("the CLI starts").status.success()
        }
    }
}

#[test]
#[ignore = "make compat"]
fn released_flags_are_accepted() {
    assert_intended("flag", flags().iter().filter(|flag| !knows_flag(CURRENT, flag)));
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

/// The keys that the previous release lists when it refuses an unknown one.
fn config_keys() -> BTreeSet<String> {
    let error = error_for_key(PREVIOUS, "nonsense");
    let list = Regex::new(r"keys are ([a-z`, -]+)").expect("a pattern").captures(&error);
    let list = list.unwrap_or_else(|| panic!("no keys are listed: {error}"));
    list[1].split(", ").map(|key| key.trim_matches(['`', ' ']).to_owned()).collect()
}

/// A key may be missing from the error's list, so each is given to the parser.
#[test]
#[ignore = "make compat"]
fn released_configuration_keys_are_known() {
    let is_known = |key: &String| !error_for_key(CURRENT, key).contains("unknown key");
    assert!(!is_known(&"nonsense".to_owned()), "the error for an unknown key has changed");

    let keys = config_keys();
    assert!(keys.len() >= 15, "only these keys found: {keys:?}");
    assert_intended("key", keys.iter().filter(|key| !is_known(key)));
}

#[test]
#[ignore = "make compat"]
fn released_configuration_files_are_accepted() {
    let (cluster, file) = (ServerSet::start(3), tempfile::NamedTempFile::new().expect("a file"));
    let next_nodes = format!("next-nodes = {:?}", &cluster.urls()[..2]);
    let files = [
        &["no-restart-guard = true"][..],
        &["restart-guard = '3s'"],
        &["restart-delay = '3s'", "wait = '20s'", "retry-delay = ['5ms', '9ms']"],
        &[
            "no-restart-delay = true",
            "connect-timeout = '9s'",
            "reply-timeout = '300ms'",
            &next_nodes,
        ],
        &["probe-interval = '1m'", "wait = 20", "restart-delay = 3"],
        &["probe-interval = '1m'", "wait = 'forever'", "restart-delay = 3"],
        &["probe-interval = '1m'", "wait = 'forever'", "restart-delay = '3s'", &next_nodes],
    ];
    for keys in files {
        let text = format!(
            "nodes = {:?}\nprefix = 'app:'\nttl = '3s'\n{}",
            cluster.urls(),
            keys.join("\n")
        );
        std::fs::write(&file, &text).expect("written");
        for version in [PREVIOUS, CURRENT] {
            let arguments = ["run", "job", "--", "printenv", "REDQUORUM_TTL_MS"];
            assert_eq!(
                stdout(redquorum(version).arg("--config").arg(file.path()).args(arguments)),
                "3000\n",
                "{text}"
            );
        }
    }
}

#[test]
#[ignore = "make compat"]
fn durations_in_a_configuration_file_keep_their_meaning() {
    let units = "nanos nsec ns usec us µs millis msec ms seconds second secs sec s minutes minute \
        min mins m M hours hour hr hrs h H days day d weeks week wk wks w months month years year yr \
        yrs y";
    let with_each_unit =
        units.split(' ').flat_map(|unit| [format!("1.25 {unit}"), format!("1s 90{unit}")]);
    let others =
        ["90", "+9", "1e3", "1e3ms", ".5h", "5.m", "30s 1h", "1m1m", "1h 1.5m", "1 .5h 1s"];
    let file = tempfile::NamedTempFile::new().expect("a file");

    for duration in with_each_unit.chain(others.map(String::from)) {
        let text = format!("nodes = ['redis://127.0.0.1']\nwait = '{duration}'");
        std::fs::write(&file, text).expect("written");
        let [previous, current] = [PREVIOUS, CURRENT].map(|version| {
            let shown = stdout(redquorum(version).arg("--config").arg(file.path()).arg("config"));
            shown.lines().find(|line| line.starts_with("wait ")).expect("the wait").to_owned()
        });
        assert!(
            previous.split_whitespace().eq(current.split_whitespace()),
            "{previous}\n{current}"
        );
    }
}

/// Collects the path and type of each field, and the value of those that scripts match on.
fn fields(path: &str, value: &Value, found: &mut BTreeSet<String>) {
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

/// Calls of the previous release, each with its exit code. They run in this order on one server, so
/// add new ones at the end.
const CALLS: &[(&str, i32)] = &[
    ("config", 0),
    ("nodes", 0),
    ("--config cache doctor --only eviction", 1),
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
    ("run -v --every day l -- true", 0),
    ("run -v --every day l -- false", 0),
    ("run -v --every day --again --trust-exit-code l -- true", 0),
    ("run -v --once today --attempts 1 m -- false", 1),
    ("run -v --once today --attempts 1 m -- true", 79),
    ("status m", 0),
    ("run --permits 1 --hold-at-least 30s --nonblock n -- true", 0),
    ("status --free n", 75),
    ("revoke n", 64),
    ("run -v --schedule @yearly --zone UTC o -- false", 1),
    ("status --succeeded-within 1h o", 80),
    ("run -v --schedule @yearly --zone UTC o -- true", 0),
    ("run -v --schedule @yearly --zone UTC o -- false", 0),
    ("status --succeeded-within 400d o", 0),
    ("--config cache run -v --once today --allow-volatile-records p -- true", 0),
    ("--config cache run --once today q -- true", 78),
    ("run --wait 0 data -- true", 78),
    ("revoke data", 64),
    ("revoke --holder another data", 0),
    ("nodes --check", 0),
    ("--config three doctor --only step-open,step-skipped,other-lists", 0),
    ("--config three bench --rate 20 --duration 500ms", 0),
    ("--prefix 'quoted' run r -- true", 78),
    ("--prefix 'quoted' --allow-unusual-prefix run -v r -- true", 0),
    ("run -v --max-hold 1s --grace 1m s -- sleep 60", 124),
    ("run --once daily t -- true", 64),
    ("--config three acquire u --parts parts", 64),
    ("run --once Monday v -- true", 64),
    ("run -v --once Monday --retention 1d v -- true", 0),
    ("run -v --once 1 --max-hold 3s w -- sh leftover.sh", 124),
    ("run -v --once 1 w -- true", 79),
    ("status w", 0),
    ("run -v x -- setsid false", 1),
    ("--config three doctor --only conflicting-list", 0),
    ("run --once backup-Monday y -- true", 64),
    ("run -v --once 27-01 y -- true", 0),
    ("run -v z -- nice setsid false", 1),
    ("doctor --only foreign-keys,no-hash-tag", 0),
    ("--config unprefixed run bare -- true", 0),
    ("--config unprefixed --prefix= run -v bare -- true", 0),
    ("run --ttl 30000 long -- true", 0),
    ("run -v --ttl 30000s long -- true", 0),
];

fn all_output(version: &str) -> BTreeSet<String> {
    &output(version) | &group_output(version)
}

#[test]
#[ignore = "make compat"]
fn released_exit_codes_and_json_fields_are_unchanged() {
    let [first, second, current] = std::thread::scope(|scope| {
        let runs = [PREVIOUS, PREVIOUS, CURRENT].map(|version| scope.spawn(|| all_output(version)));
        runs.map(|run| run.join().expect("the calls"))
    });

    // Only what two runs agree on, so that no accident of timing becomes a promise.
    let released = &first & &second;
    assert!(released.len() > 600, "only {} lines", released.len());
    assert_intended("output", released.difference(&current));
}

/// The JSON fields that a version prints for a Sentinel group.
fn group_output(version: &str) -> BTreeSet<String> {
    let (group, mut found) = (Group::start(3, 1), BTreeSet::new());
    let doctor = "doctor --ignore no-append-only-file";
    for arguments in ["run --ttl 1s job -- true", "config", "nodes", doctor, "status job"] {
        let mut command = redquorum_on(version, &group.url());
        command.env("REDQUORUM_TTL", "1s");
        command.args(["--json", "--restart-delay", "1s"]);
        let output = command.args(arguments.split(' ')).output().expect("the CLI starts");
        assert!(output.status.success(), "{version} {arguments}: {output:?}");
        let call = format!("{arguments} on a group");
        found.extend(printed_fields(&call, &output).filter(|field| field.contains("stdout")));
    }
    assert!(found.iter().any(|field| field.contains(".group.")), "{version}: {found:#?}");
    found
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

/// The exit code and the JSON fields of each call.
fn output(version: &str) -> BTreeSet<String> {
    let closed = Port::reserve().expect("a port");
    let closed_url = format!("redis://127.0.0.1:{}", closed.number());
    let folder = tempfile::tempdir().expect("a folder");
    let (durable, cache) = (ServerSet::durable(1), ServerSet::start(1));
    durable.command(&["SET", "locks:taken", "65a1f3c2d4e5b", "EX", "50"]);
    durable.command(&["SET", "locks:data", "another", "EX", "50"]);
    cache.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    cache.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    for (name, servers) in [("config", &durable), ("cache", &cache)] {
        let config = format!(
            "nodes = {:?}\nprefix = 'locks:'\nno-restart-delay = true\nttl = '60s'",
            servers.urls()
        );
        std::fs::write(folder.path().join(name), config).expect("written");
    }
    std::fs::write(folder.path().join("leftover.sh"), "(sleep 60; true) &").expect("written");
    // Some fields of `bench` are null with a single node.
    let three = ServerSet::start(3);
    std::fs::write(
        folder.path().join("three"),
        format!("nodes = {:?}\nprefix = 'locks:'", three.urls()),
    )
    .expect("written");
    let unprefixed = format!("nodes = {:?}\nno-restart-delay = true", durable.urls());
    std::fs::write(folder.path().join("unprefixed"), unprefixed).expect("written");
    let mut found = BTreeSet::new();
    for &(arguments, code) in CALLS {
        let mut command = redquorum(version);
        command
            .current_dir(&folder)
            .env("REDQUORUM_CONFIG", "config")
            .arg("--json")
            .args(arguments.replace("CLOSED", &closed_url).split(' '));
        let output = command.output().expect("the CLI starts");
        let exit = output.status.code().expect("an exit code");
        assert!(version == CURRENT || exit == code, "{version} {arguments}: {output:?}");
        found.insert(format!("{arguments}: exit {exit}"));
        found.extend(printed_fields(arguments, &output));
    }
    found
}
