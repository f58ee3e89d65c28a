//! Messages about common mistakes name the cause or the next step.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use harness::{Certificate, Server, ServerSet};

use crate::support::*;

#[test]
fn an_empty_list_names_its_pattern() {
    let cluster = ServerSet::start(1);
    let holder = holding(&cluster, "invoice:1");

    let shown = out(&call(&cluster, "list invoice", 0));
    assert!(shown.contains("matches \"invoice\"") && shown.contains("'invoice*'"), "{shown}");
    assert!(out(&call(&cluster, "list invoice*", 0)).contains("invoice:1"));
    assert_eq!(out(&call(&cluster, "list order*", 0)), "no held lock matches \"order*\"\n");
    stop(holder);
}

#[test]
fn attempts_to_free_a_lock_by_its_name_point_to_revoke() {
    let points_to_revoke = |line: &str| {
        let output = run_to_end(cli_without_nodes(&line.split(' ').collect::<Vec<_>>()));
        assert_eq!(code(&output), exit::USAGE, "{output:?}");
        err(&output).contains("redquorum revoke KEY")
    };
    for line in
        ["unlock job", "release job", "release run", "--json release job", "--prefix a unlock job"]
    {
        assert!(points_to_revoke(line), "{line}");
    }
    for line in ["status release job", "run unlock"] {
        assert!(!points_to_revoke(line), "{line}");
    }
}

#[test]
fn an_inaccessible_home_is_named_as_the_cause() {
    let home = Scratch::new();
    fs::set_permissions(home.dir(), Permissions::from_mode(0o000)).expect("set the mode");
    let is_root = fs::read_dir(home.dir()).is_ok();
    let outputs = ["HOME", "XDG_CONFIG_HOME"].map(|variable| {
        let mut command = Command::new("env");
        if is_root {
            command.args(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]);
        }
        // A relative path works even if that user may not enter the checkout.
        wrap(&mut command, &cli_at("./redquorum", &["config"]));
        command.current_dir(
            std::path::Path::new(env!("CARGO_BIN_EXE_redquorum")).parent().expect("a folder"),
        );
        command.env_remove("XDG_CONFIG_HOME").env(variable, home.dir());
        (variable, run_to_end(command))
    });
    fs::set_permissions(home.dir(), Permissions::from_mode(0o700)).expect("set the mode");

    for (variable, output) in outputs {
        assert!(
            code(&output) == exit::CONFIG && err(&output).contains(&format!("set {variable} to")),
            "{output:?}"
        );
    }
}

#[test]
fn a_run_on_new_nodes_says_when_the_restart_delay_ends() {
    let cluster = ServerSet::just_started(3);
    let pattern = regex::Regex::new("grant locks within [0-9.]+ s").expect("a pattern");
    for kind in ["--fenced", "--permits=2"] {
        let mut running = spawn(cli(&cluster, &["run", "--ttl", "50s", kind, "job", "--", "true"]));
        running.wait_for_stderr("waiting for");
        let message = err(&stop(running));
        assert!(pattern.is_match(&message) && !message.contains("not known"), "{message}");
    }
}

#[test]
fn quartz_days_in_a_schedule_are_refused_with_an_alternative() {
    let is_advised = |schedule: &str| {
        let output =
            run_to_end(cli_without_nodes(&["run", "--schedule", schedule, "job", "--", "true"]));
        assert_eq!(code(&output), exit::USAGE, "{output:?}");
        err(&output).contains("--every month")
    };
    for schedule in
        ["0 0 L * *", "0 0 15,l * *", "0 0 L-2 * *", "0 0 15W * *", "0 0 * * 5L", "0 0 * * fri#2"]
    {
        assert!(is_advised(schedule), "{schedule}");
    }
    assert!(!is_advised("0 0 32 JUL WED") && !is_advised("0 0 * * WED-9"));
}

#[test]
fn mistakes_in_the_nodes_of_a_file_are_named() {
    let scratch = Scratch::new();
    for (nodes, cause) in [
        ("10.0.0.1:6379", "in quotes"),
        ("[redis://:Zebra@a]", "in quotes"),
        ("[\n\"a:1\",\n10.0.0.2:6379,\n]", "in quotes"),
        ("[\"a:1\", 10.0.0.2]", "in quotes"),
        ("'''\na:1 # the first\nb:2'''", "comment"),
        ("'''\nredis://a\n#redis://:Zebra@b'''", "comment"),
    ] {
        fs::write(scratch.path("file"), format!("nodes = {nodes}")).expect("write a file");
        let mut command = cli_without_nodes(&["--config", "file", "config"]);
        command.current_dir(scratch.dir());

        let output = run_to_end(command);

        assert!(
            code(&output) == exit::CONFIG && err(&output).contains(cause),
            "{nodes}: {output:?}"
        );
        assert!(!err(&output).contains("Zebra"), "{output:?}");
    }
}

/// A ConfigMap's files have mode 0644.
#[test]
fn the_documented_stop_hook_needs_no_permission_to_execute() {
    let read = |path| std::fs::read_to_string(harness::top().join(path)).expect("a file");
    let (scratch, group) = (Scratch::new(), harness::Group::stable(2, 1));
    std::fs::write(scratch.path("stop-hook.sh"), read("deploy/sentinel/stop-hook.sh"))
        .expect("a copy");
    let manual = read("deploy/README.md")
        .replace("/scripts/", "./")
        .replace("mymaster", harness::Group::NAME);
    let list =
        manual.lines().find_map(|line| line.trim().strip_prefix("command: [")?.strip_suffix(']'));

    let mut hook = std::process::Command::new("env");
    hook.args(list.expect("a command").split(", ")).current_dir(scratch.dir());
    hook.env("SERVER_CLI", format!("redis-cli -p {}", group[1].port()));
    hook.env("SENTINEL_CLI", format!("redis-cli -p {}", group.sentinels()[0].port()));

    let output = run_to_end(hook);
    assert_eq!(code(&output), 0, "{output:?}");
}

#[test]
fn the_command_that_promotes_a_replica_comes_with_a_warning() {
    // A quorum must remain without the replica and its refused primary.
    let cluster = ServerSet::start(5);
    cluster[1].command(&["REPLICAOF", "127.0.0.1", &cluster[0].port().to_string()]);

    let shown = out(&call(&cluster, "--json doctor --only replica", exit::DANGER));
    assert!(shown.contains("REPLICAOF NO ONE") && shown.contains("can get two holders"), "{shown}");
}

#[test]
fn a_restart_delay_that_a_forbidden_clock_causes_names_it() {
    let cluster = ServerSet::start(1);
    cluster.command(&["ACL", "SETUSER", "default", "-time"]);

    let line =
        ["doctor", "--only", "too-young", "--restart-delay", "1h", "--nodes", &cluster[0].url()];
    let output = run_to_end(cli_without_nodes(&line));
    assert!(out(&output).contains("+time"), "{output:?}");
}

#[test]
fn a_wait_for_a_full_node_names_the_cause() {
    let cluster = ServerSet::start(1);
    cluster.command(&["CONFIG", "SET", "maxmemory", "1"]);

    let shown = err(&call(&cluster, "run --wait 10s job -- true", exit::NO_QUORUM));
    assert!(
        shown.lines().any(|line| line.contains("waiting for lock") && line.contains("OOM")),
        "{shown}"
    );
}

/// Checks what `doctor` advises for a node whose server runs, but which it cannot reach.
#[track_caller]
fn assert_advice(url: String, flags: &[&str], expected: &str) {
    let (_, _, report) = diagnose(&[url], flags);
    let findings = report["findings"].as_array().expect("findings");
    let advice: Vec<_> = findings.iter().filter_map(|finding| finding["mend"].as_str()).collect();
    assert!(advice.iter().any(|advice| advice.contains(expected)), "{report:#}");
    assert!(!advice.iter().any(|advice| advice.contains("start the server")), "{report:#}");
}

#[cfg(target_os = "linux")]
#[test]
fn a_dead_resolver_gets_advice_on_dns() {
    use harness::{Group, Lookups, NameServer, Network};

    let Some(network) = Network::enter() else { return };
    let (dns, group) = (NameServer::start(&network), Group::stable(1, 1));
    let by_name = |url: String| url.replace("127.0.0.1", "node.redquorum.test");
    let one_seed_by_name = format!("{}&confirm=0&addr=node.redquorum.test:26379", group.url());
    for outage in [Lookups::Failed, Lookups::Held] {
        dns.set(outage);
        for url in [by_name(group[0].url()), by_name(group.url()), one_seed_by_name.clone()] {
            assert_advice(url, &["--connect-timeout", "2s"], "DNS");
        }
    }
}

#[test]
fn a_refused_certificate_gets_advice_on_certificates() {
    if !cfg!(feature = "tls") || !Server::supports_tls() {
        return harness::skip("needs TLS");
    }
    let file = |server: &Server, name| server.ca().with_file_name(name).display().to_string();
    let other = Server::builder().tls().start();
    let [other_roots, cert, key] =
        ["ca.pem", "server.pem", "server.key"].map(|name| file(&other, name));

    for (kind, advice, advice_with_other_roots) in [
        (Certificate::OtherName, "tls_name=", "--tls-roots"),
        (Certificate::Expired, "renew", "renew"),
    ] {
        let server = Server::builder().tls_with(kind).start();
        assert_advice(server.url(), &["--tls-roots", &file(&server, "ca.pem")], advice);
        assert_advice(server.url(), &["--tls-roots", &other_roots], advice_with_other_roots);
    }
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let server = Server::builder()
            .tls()
            .args(["--tls-auth-clients", "yes", "--tls-protocols", protocol])
            .start();
        let flags =
            ["--tls-roots", &file(&server, "ca.pem"), "--tls-cert", &cert, "--tls-key", &key];
        assert_advice(server.url(), &flags[..2], "--tls-cert");
        assert_advice(server.url(), &flags, "--tls-cert");
    }
}
