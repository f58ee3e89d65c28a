//! The attempt and history records of scheduled jobs, between the current version and the previous
//! release.

use harness::ServerSet;
use serde_json::Value;

use crate::releases::{BOTH_WAYS, CURRENT, PREVIOUS};
use crate::{redquorum_on, stdout};

#[test]
#[ignore = "make compat"]
fn job_attempts_and_history_are_shared_across_versions() {
    for [one, other] in BOTH_WAYS {
        let cluster = ServerSet::durable(3);
        let cli = |version| redquorum_on(version, &cluster.urls().join(","));
        for (version, period, command, code) in [
            (one, "day-1", "false", 1),
            (other, "day-1", "false", 1),
            (one, "day-1", "true", 79),
            (other, "day-1", "true", 79),
            (one, "day-2", "false", 1),
            (other, "day-2", "true", 0),
            (one, "day-2", "false", 0),
            (one, "day-3", "true", 0),
        ] {
            let arguments = ["run", "--once", period, "--attempts", "2", "job", "--", command];
            let output = cli(version).args(arguments).output().expect("the CLI starts");
            assert_eq!(output.status.code(), Some(code), "{version}, {period}: {output:?}");
        }

        let [old, new] = [PREVIOUS, CURRENT].map(|version| {
            let status = stdout(cli(version).args(["--json", "status", "job"]));
            serde_json::from_str::<Value>(&status).expect("JSON")["history"].take()
        });
        let runs = old.as_array().expect("a history");
        let attempts: Vec<_> =
            runs.iter().map(|run| format!("{} {}", run["period"], run["attempt"])).collect();
        assert_eq!(attempts, [r#""day-3" 1"#, r#""day-2" 2"#, r#""day-1" 2"#], "{one}: {old:#}");
        for (index, run) in runs.iter().enumerate() {
            for (field, value) in run.as_object().expect("a run") {
                assert_eq!(&new[index][field], value, "{one}: {field} of {run}");
            }
        }
    }
}

#[test]
#[ignore = "make compat"]
fn a_period_that_a_leftover_has_closed_is_closed_across_versions() {
    for [one, other] in BOTH_WAYS {
        let cluster = ServerSet::durable(3);
        let code = |version, flags: &str, script| {
            let mut command = redquorum_on(version, &cluster.urls().join(","));
            command.args(["run", "--once", "1"]).args(flags.split_whitespace());
            let output = command.args(["job", "--", "sh", "-c", script]).output();
            output.expect("it starts").status.code()
        };
        assert_eq!(code(one, "--max-hold 5s", "(sleep 60; true) &"), Some(124), "{one}");

        assert_eq!(code(other, "", "true"), Some(79), "{other}");
        assert_eq!(code(other, "--again", "false"), Some(1), "{other}");
        assert_eq!(code(one, "", "true"), Some(79), "{one}");
        assert_eq!(code(other, "--again", "true"), Some(0), "{other}");
        assert_eq!(code(one, "", "false"), Some(0), "{one}");
    }
}

/// A version that named a schedule's period differently would run the job again.
#[test]
#[ignore = "make compat"]
fn a_scheduled_period_runs_once_across_versions() {
    let cluster = ServerSet::durable(3);
    let cli = |version| redquorum_on(version, &cluster.urls().join(","));
    for [one, other] in BOTH_WAYS {
        let job = format!("{one}-{other}");
        let run = ["run", "--schedule", "30 2 1 7 *", "--zone", "UTC", &job, "--", "echo", "ran"];
        assert_eq!(stdout(cli(one).args(run)), "ran\n");
        assert_eq!(stdout(cli(other).args(run)), "", "{one}, then {other}");
        stdout(cli(other).args(["status", "--succeeded-within", "400d", &job]));
    }
}
