//! Runs the commands of `deploy/kubernetes/` as a kubelet would, on the line of Redis that the
//! manifest names.

use std::process::{Command, Output};

use harness::{Server, ServerSet, server_where};
use redis::Value;
use regex::Regex;

use crate::support::*;

const NODES: &str = include_str!("../../../deploy/kubernetes/nodes.yaml");
const CRONJOB: &str = include_str!("../../../deploy/kubernetes/cronjob.yaml");
const MANUAL: &str = include_str!("../../../deploy/README.md");
const ACL: &str = include_str!("../../../docs/acl.md");
const COMPOSE: &str = include_str!("../../../docker-compose.yml");

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a pattern")
}

/// The first group of the pattern's first match.
#[track_caller]
fn capture<'t>(text: &'t str, pattern: &str) -> &'t str {
    let found =
        regex(pattern).captures(text).unwrap_or_else(|| panic!("nothing matches {pattern}"));
    found.get(1).expect("a group").as_str()
}

/// The items of the first `key: […]` in this YAML text.
#[track_caller]
fn list(text: &str, key: &str) -> Vec<String> {
    let items =
        regex(r"(?m)^\s*#.*").replace_all(capture(text, &format!(r"{key}: \[([^\]]*)\]")), "");
    let items = items.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| item.trim_matches('"').to_owned()).collect()
}

/// The password that the Secret with this name holds in these tests.
fn password_in(secret: &str) -> String {
    format!("Zebra-{secret}")
}

/// The variables of a node's container, all of which come from Secrets.
fn node_environment() -> Vec<(String, String)> {
    let variable =
        regex(r"name: (\w+)\s+valueFrom:\s+secretKeyRef: \{name: ([\w-]+), key: password\}");
    variable
        .captures_iter(NODES)
        .map(|found| (found[1].to_owned(), password_in(&found[2])))
        .collect()
}

/// The server's arguments with their variables expanded. The harness chooses the data directory.
fn node_arguments() -> Vec<String> {
    let mut arguments = list(NODES, "args");
    assert_eq!(arguments.drain(..2).as_slice(), ["--dir", "/data"]);
    for (name, value) in node_environment() {
        for argument in &mut arguments {
            *argument = argument.replace(&format!("$({name})"), &value);
        }
    }
    arguments
}

/// The manifest's five nodes. conda-forge lacks its line of Redis, so the newest one there can
/// stand in. `None`, and a skipped test, without either.
fn start_nodes() -> Option<ServerSet> {
    let Some(program) = server_where(|it| it.at_least((8, 8), (u32::MAX, 0))) else {
        harness::skip("needs Redis 8.8");
        return None;
    };
    Some(ServerSet::start_with(5, |_| Server::builder().binary(&program).args(node_arguments())))
}

fn readiness_probe(node: &Server, environment: Vec<(String, String)>) -> Output {
    let words = list(NODES, r"readinessProbe:\s+exec:\s+command");
    let mut probe = Command::new(&words[0]);
    probe.args(["-p", &node.port().to_string()]).args(&words[1..]).envs(environment);
    run_to_end(probe)
}

/// Runs the CLI with the CronJob's addresses and Secret. Each pod's name leads to the server at its
/// index.
fn in_job_pod(servers: &[Server], arguments: &[&str]) -> Output {
    let address = regex(r"(redis://\S*)redquorum-([0-9])\.redquorum");
    let urls = address.captures_iter(CRONJOB).map(|found| {
        let index: usize = found[2].parse().expect("a digit");
        format!("{}127.0.0.1:{}", &found[1], servers[index].port())
    });
    let scratch = Scratch::new();
    let password = password_in(capture(CRONJOB, r"secretName: ([\w-]+)"));
    std::fs::write(scratch.path("password"), password).expect("a file");
    let mut command = cli_with(&urls.collect::<Vec<_>>(), arguments);
    command.env("REDQUORUM_PASSWORD_FILE", scratch.path("password"));
    run_to_end(command)
}

#[test]
fn compose_and_kubernetes_name_the_same_image() {
    assert_eq!(capture(NODES, r"image: (\S+)"), capture(COMPOSE, r"REDQUORUM_IMAGE:-([^}]+)"));
}

/// The CronJob uses only some features, but services log in as the same user.
#[test]
fn the_clients_user_has_the_documented_permissions() {
    let documented = capture(ACL, r"(?m)^user app .* -@all (.*)").split(' ');

    let arguments = list(NODES, "args");
    let rule = arguments.iter().skip_while(|argument| *argument != "-@all").skip(1);
    let granted: Vec<_> = rule.take_while(|argument| !argument.starts_with("--")).collect();

    assert_eq!(granted, documented.collect::<Vec<_>>());
}

/// A server does not start with an ACL rule for a command that it lacks. Redis 8.2 is not in the
/// test matrix, so the line before it stands in.
#[test]
fn the_nodes_run_the_cronjob_on_an_older_line_of_redis() {
    let Some(program) = server_where(|it| !it.is_valkey && (it.major, it.minor) == (7, 4)) else {
        return harness::skip("needs Redis 7.4");
    };
    let nodes =
        ServerSet::start_with(5, |_| Server::builder().binary(&program).args(node_arguments()));
    let arguments = list(CRONJOB, "args");

    let output = in_job_pod(&nodes, &Vec::from_iter(arguments.iter().map(String::as_str)));

    assert_eq!((code(&output), out(&output).as_str()), (0, "report written\n"), "{output:?}");
}

/// A pod's resolver tries a name with fewer than five dots in each search domain first, and reports
/// only the last result.
#[test]
fn the_cronjob_and_the_manual_give_full_names() {
    for text in [CRONJOB, MANUAL] {
        let hosts = Vec::from_iter(
            regex(r"redis://locks@(\S+)").captures_iter(text).map(|it| it[1].to_owned()),
        );

        assert!(
            !hosts.is_empty() && hosts.iter().all(|host| host.matches('.').count() >= 5),
            "{hosts:?}"
        );
    }
}

#[test]
fn the_readiness_probe_passes_only_with_its_login() {
    let Some(nodes) = start_nodes() else { return };

    let with_login = readiness_probe(&nodes[0], node_environment());
    let without_login = readiness_probe(&nodes[0], Vec::new());

    assert_eq!((code(&with_login), out(&with_login).as_str()), (0, "PONG\n"), "{with_login:?}");
    assert_eq!(code(&without_login), 1, "{without_login:?}");
}

#[test]
fn the_cronjob_runs_once_and_lacks_no_permission() {
    let Some(nodes) = start_nodes() else { return };
    let mut arguments = list(CRONJOB, "args");
    // A zone in which the scheduled time is hours away, so that both starts are in one period.
    let hour = jiff::Timestamp::now().as_second() / 3600 % 24;
    let zone = arguments.iter().position(|argument| argument == "--zone").expect("a zone") + 1;
    arguments[zone] = format!("Etc/GMT{:+}", hour - 12);
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();

    let [first, second] = [(); 2].map(|()| in_job_pod(&nodes, &arguments));

    assert_eq!((code(&first), out(&first).as_str()), (0, "report written\n"), "{first:?}");
    assert_eq!((code(&second), out(&second).as_str()), (0, ""), "{second:?}");
    for node in nodes.iter() {
        assert_eq!(node.command(&["ACL", "LOG"]), Value::Array(Vec::new()));
    }
}

/// A job's password must not let it change the settings on which every lock depends.
#[test]
fn the_cronjobs_user_cannot_administer_a_node() {
    let Some(nodes) = start_nodes() else { return };
    let user = capture(CRONJOB, r"redis://(\w*)@?redquorum-0");
    let password = password_in(capture(CRONJOB, r"secretName: ([\w-]+)"));
    let client =
        redis::Client::open(nodes[0].url_with(Some(user), Some(&password), 0)).expect("an address");
    let mut connection = client.get_connection().expect("a login");

    for words in
        [&["FLUSHALL"][..], &["CONFIG", "SET", "appendonly", "no"], &["ACL", "SETUSER", "other"]]
    {
        let reply = redis::cmd(words[0]).arg(&words[1..]).query::<Value>(&mut connection);
        assert!(
            reply.as_ref().is_err_and(|error| error.code() == Some("NOPERM")),
            "{words:?}: {reply:?}"
        );
    }
}

/// Pod addresses are reused, and a server without a password accepts any password for the default
/// user.
#[test]
fn a_server_without_a_password_at_a_nodes_address_does_not_vote() {
    let Some(nodes) = start_nodes() else { return };
    let mut servers = nodes.into_servers();
    servers[2] = Server::start();
    // The stranger's vote would complete the quorum.
    servers[3].stop();
    servers[4].stop();

    let output = in_job_pod(&servers, &["run", "--wait", "3s", "job", "--", "echo", "ran"]);

    assert_eq!((code(&output), out(&output).as_str()), (exit::NO_QUORUM, ""), "{output:?}");
    assert!(err(&output).contains("WRONGPASS"), "{output:?}");
    assert_eq!(servers[2].commandstats_of(["eval", "evalsha"]), [0, 0]);
}
