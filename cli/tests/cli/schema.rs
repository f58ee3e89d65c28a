//! All JSON output is valid against `docs/cli.schema.json`.

use serde_json::Value;

use nix::sys::signal::Signal;

use crate::support::*;
use harness::{Server, ServerSet};

fn schema() -> Value {
    serde_json::from_slice(
        &std::fs::read(harness::top().join("docs/cli.schema.json")).expect("the schema"),
    )
    .expect("JSON")
}

#[track_caller]
pub fn assert_as(name: &str, value: &Value) {
    let mut schema = schema();
    schema["$ref"] = format!("#/$defs/{name}").into();
    schema["unevaluatedProperties"] = false.into();
    let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
    compiler.add_resource("urn:schema", schema).expect("a location");
    let index = compiler.compile("urn:schema", &mut schemas).expect("a valid schema");
    if let Err(error) = schemas.validate(value, index) {
        panic!("{name}: {error:#}: {value:#}");
    }
}

#[test]
#[should_panic(expected = "undocumented")]
fn an_undocumented_field_is_invalid() {
    let value =
        serde_json::json!({"period": "monday", "succeeded_ago_ms": null, "undocumented": 1});
    assert_as("latest_period", &value);
}

#[test]
fn the_published_schema_is_up_to_date() {
    let generated: Value =
        serde_json::from_str(&out(&run_to_end(cli_without_nodes(&["schema"])))).expect("JSON");
    assert!(
        generated == schema(),
        "run: cargo run -p redquorum-cli -- schema > docs/cli.schema.json"
    );
}

/// Every line that the CLI itself writes to standard error is a valid event. The command may write
/// other lines.
#[track_caller]
pub fn assert_events(output: &std::process::Output) {
    for event in events(output) {
        assert_as(&format!("event_{}", event["event"].as_str().unwrap_or_default()), &event);
    }
    assert!(!err(output).lines().any(|line| line.starts_with("redquorum:")), "{}", err(output));
}

/// Standard output as the schema of this name, and each line of standard error as that of its
/// event. Returns the events' names.
#[track_caller]
fn checked(name: Option<&str>, output: &std::process::Output) -> Vec<String> {
    if let Some(name) = name {
        assert_as(
            name,
            &serde_json::from_str(&out(output))
                .unwrap_or_else(|error| panic!("{error}: {output:?}")),
        );
    }
    let lines = err(output);
    let events = lines.lines().map(|line| {
        let event: Value =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let name = event["event"].as_str().unwrap_or_else(|| panic!("no event: {line}")).to_owned();
        assert_as(&format!("event_{name}"), &event);
        name
    });
    // On a busy machine a reply to the release may be late.
    events.filter(|name| name != "unconfirmed").collect()
}

/// Each command, with locks that are free, held and not known, and nodes that are down.
#[test]
fn command_output_matches_the_schema() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let parts = scratch.path("lock");
    let parts = parts.to_str().expect("a path");
    let call = |args: &[&str]| run_to_end(cli(&cluster, &[&["--json"], args].concat()));
    checked(Some("status"), &call(&["status", "job"]));
    checked(Some("doctor_list"), &call(&["doctor", "--list"]));
    checked(Some("bench"), &call(&["bench", "--count", "20", "--contenders", "2"]));
    checked(Some("acquire"), &call(&["acquire", "--ttl=10s", "--fenced", "job", "--parts", parts]));
    checked(Some("extend"), &call(&["extend", "--parts", parts]));
    checked(Some("status"), &call(&["status", "job"]));
    assert_eq!(checked(None, &call(&["run", "--wait", "0", "job", "--", "true"])), ["error"]);
    checked(Some("release"), &call(&["release", "--parts", parts]));
    cluster[0].command(&["SET", "locks:job", "somebody"]);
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
fn events_match_the_schema() {
    let cluster = ServerSet::start(3);
    let run = |args: &[&str]| cli(&cluster, &[&["--json", "run", "--ttl", "5s"], args].concat());
    assert_eq!(checked(None, &run_to_end(run(&["job", "--", "true"]))), ["acquired", "released"]);
    let held = run_to_end(run(&["--max-hold", "300ms", "job", "--", "sleep", "60"]));
    assert_eq!(checked(None, &held), ["acquired", "stopping", "gone", "error"]);
    let left = run_to_end(run(&["job", "--", "sh", "-c", "(setsid sleep 5 >/dev/null 2>&1 &)"]));
    assert_eq!(checked(None, &left), ["acquired", "left", "released"]);

    let losing = spawn(run(&["job", "--", "sleep", "60"]));
    eventually("the lock is held", || cluster.iter().all(|server| server.exists("locks:job")));
    let mut waiting = spawn(run(&["job", "--", "true"]));
    waiting.wait_for_stderr("waiting");
    waiting.signal(Signal::SIGTERM);
    assert_eq!(checked(None, &waiting.end()), ["waiting", "stopped"]);
    cluster.iter().for_each(Server::freeze);
    let lost = losing.end();
    cluster.iter().for_each(Server::thaw);
    assert_eq!(checked(None, &lost), ["acquired", "stopping", "gone", "error"]);
}

/// With `--json`, standard error has JSON only, also for a wrong call, and whatever the library
/// logs.
#[test]
fn every_stderr_line_is_json_with_the_json_flag() {
    let cluster = ServerSet::start(3);
    for (args, code_of, event) in [
        (&["-vvv", "run", "job", "--", "true"][..], 0, "log"),
        (&["run", "--no-such-flag", "job", "--", "true"], exit::USAGE, "error"),
        (&["status"], exit::USAGE, "error"),
        (&["run", "--", "true"], exit::USAGE, "error"),
    ] {
        let output = run_to_end(cli(&cluster, &[&["--json"], args].concat()));
        assert_eq!(code(&output), code_of, "{output:?}");
        assert!(checked(None, &output).iter().any(|name| name == event), "{output:?}");
    }
    let mut unfit = cli(&cluster, &["--json", "nodes"]);
    unfit.env("RUST_LOG", "no=such=filter");
    assert_eq!(checked(Some("nodes"), &run_to_end(unfit)), ["not_logged"]);
}
