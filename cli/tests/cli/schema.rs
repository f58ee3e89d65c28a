//! Invariant: everything that the tool writes as JSON is as `docs/cli.schema.json` says, with no field more or less.

use serde_json::Value;

use nix::sys::signal::Signal;

use crate::support::*;
use harness::{Cluster, Server};

fn schema() -> Value {
    serde_json::from_str(include_str!("../../../docs/cli.schema.json")).expect("JSON")
}

/// What is wrong with a value, by the few words of JSON Schema that the file uses. A field that the schema does not name is
/// wrong here, though a reader must bear it.
fn wrong(root: &Value, schema: &Value, value: &Value, at: &str) -> Option<String> {
    if let Some(name) = schema["$ref"].as_str() {
        let named = &root["$defs"][name.trim_start_matches("#/$defs/")];
        assert!(named.is_object(), "{name} is nowhere");
        return wrong(root, named, value, at);
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        let all: Option<Vec<_>> = choices.iter().map(|choice| wrong(root, choice, value, at)).collect();
        return all.map(|all| all.join(" or "));
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let types = match &schema["type"] {
        Value::Array(types) => types.iter().filter_map(Value::as_str).collect(),
        one => one.as_str().into_iter().collect::<Vec<_>>(),
    };
    let is_named = types.contains(&kind) || kind == "integer" && types.contains(&"number");
    if !is_named {
        return Some(format!("{at} is {value}, not {types:?}"));
    }
    if schema["enum"].as_array().is_some_and(|values| !values.contains(value)) {
        return Some(format!("{at} is {value}, which is not one of {}", schema["enum"]));
    }
    if let Some(items) = value.as_array() {
        let number = |(index, item)| wrong(root, &schema["items"], item, &format!("{at}[{index}]"));
        return items.iter().enumerate().find_map(number);
    }
    let fields = value.as_object()?;
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let missing = required.into_iter().find(|name| !fields.contains_key(*name));
    missing.map(|name| format!("{at}.{name} is missing")).or_else(|| {
        fields.iter().find_map(|(name, field)| match &schema["properties"][name] {
            Value::Null => Some(format!("{at}.{name} is not in the schema")),
            named => wrong(root, named, field, &format!("{at}.{name}")),
        })
    })
}

#[track_caller]
pub fn assert_as(name: &str, value: &Value) {
    let root = schema();
    assert!(root["$defs"][name].is_object(), "the schema has no {name}: {value:#}");
    let found = wrong(&root, &root["$defs"][name], value, name);
    assert!(found.is_none(), "{}: {value:#}", found.unwrap_or_default());
}

/// Every line of the tool's own on standard error is an event of the schema. The command may write others.
#[track_caller]
pub fn assert_events(output: &std::process::Output) {
    for event in events(output) {
        assert_as(&format!("event_{}", event["event"].as_str().unwrap_or_default()), &event);
    }
    assert!(!err(output).lines().any(|line| line.starts_with("redquorum:")), "{}", err(output));
}

/// Standard output as the schema of this name, and each line of standard error as that of its event. Returns the events' names.
#[track_caller]
fn checked(name: Option<&str>, output: &std::process::Output) -> Vec<String> {
    if let Some(name) = name {
        assert_as(
            name,
            &serde_json::from_str(&out(output)).unwrap_or_else(|error| panic!("{error}: {output:?}")),
        );
    }
    let lines = err(output);
    let events = lines.lines().map(|line| {
        let event: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let name = event["event"].as_str().unwrap_or_else(|| panic!("no event: {line}")).to_owned();
        assert_as(&format!("event_{name}"), &event);
        name
    });
    // On a busy machine an answer to the release may be late.
    events.filter(|name| name != "unconfirmed").collect()
}

/// Each command, with locks that are free, held and not known, and nodes that are away.
#[test]
fn what_commands_write_is_as_the_schema_says() {
    let (cluster, scratch) = (Cluster::start(3), Scratch::new());
    let parts = scratch.path("lock");
    let parts = parts.to_str().expect("a path");
    let call = |args: &[&str]| run_to_end(cli(&cluster, &[&["--json"], args].concat()));
    checked(Some("status"), &call(&["status", "job"]));
    checked(Some("doctor_list"), &call(&["doctor", "--list"]));
    checked(Some("bench"), &call(&["bench", "--count", "20", "--contenders", "2"]));
    checked(Some("acquire"), &call(&["acquire", "--fenced", "job", "--parts", parts]));
    checked(Some("extend"), &call(&["extend", "--parts", parts]));
    checked(Some("status"), &call(&["status", "job"]));
    assert_eq!(checked(None, &call(&["run", "--wait", "0", "job", "--", "true"])), ["error"]);
    checked(Some("release"), &call(&["release", "--parts", parts]));
    cluster[0].command(&["SET", "job", "somebody"]);
    checked(Some("status"), &call(&["status", "job"]));

    cluster[2].kill9();
    checked(Some("nodes"), &call(&["nodes"]));
    checked(Some("doctor"), &call(&["doctor"]));
    cluster[1].kill9();
    for (name, args) in [("nodes", &["nodes"][..]), ("status", &["status", "job"])] {
        assert_eq!(checked(Some(name), &call(args)), ["error"]);
    }
    assert_eq!(checked(None, &call(&["run", "--wait", "0", "job", "--", "true"])), ["error"]);
}

/// The events of `run`, in the order in which they come.
#[test]
fn events_are_as_the_schema_says() {
    let cluster = Cluster::start(3);
    let run = |args: &[&str]| cli(&cluster, &[&["--json", "run", "--ttl", "1s"], args].concat());
    assert_eq!(checked(None, &run_to_end(run(&["job", "--", "true"]))), ["acquired", "released"]);
    let held = run_to_end(run(&["--max-hold", "300ms", "job", "--", "sleep", "9"]));
    assert_eq!(checked(None, &held), ["acquired", "stopping", "gone", "error"]);
    let left = run_to_end(run(&["job", "--", "sh", "-c", "(setsid sleep 1 >/dev/null 2>&1 &)"]));
    assert_eq!(checked(None, &left), ["acquired", "left", "released"]);

    let losing = spawn(run(&["job", "--", "sleep", "9"]));
    eventually("the lock is held", || cluster.iter().all(|server| server.exists("job")));
    let waiting = spawn(run(&["job", "--", "true"]));
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    waiting.signal(Signal::SIGTERM);
    assert_eq!(checked(None, &waiting.end()), ["waiting", "stopped"]);
    cluster.iter().for_each(Server::freeze);
    let lost = losing.end();
    cluster.iter().for_each(Server::thaw);
    assert_eq!(checked(None, &lost), ["acquired", "stopping", "gone", "error"]);
}

/// With `--json`, standard error has JSON only, also for a wrong call, and whatever the library logs.
#[test]
fn standard_error_is_json_in_each_line() {
    let cluster = Cluster::start(3);
    for (args, code_of, event) in [
        (&["-vvv", "run", "job", "--", "true"][..], 0, "log"),
        (&["run", "--no-such-flag", "job", "--", "true"], 64, "error"),
        (&["status"], 64, "error"),
        (&["run", "--", "true"], 64, "error"),
    ] {
        let output = run_to_end(cli(&cluster, &[&["--json"], args].concat()));
        assert_eq!(code(&output), code_of, "{output:?}");
        assert!(checked(None, &output).iter().any(|name| name == event), "{output:?}");
    }
    let mut unfit = cli(&cluster, &["--json", "nodes"]);
    unfit.env("RUST_LOG", "no=such=filter");
    assert_eq!(checked(Some("nodes"), &run_to_end(unfit)), ["not_logged"]);
}
