//! `doctor` and `run` name the mistakes of a set-up.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::thread;
use std::time::Duration;

use harness::Quirk::{Lacks, Omits, Rejects, Reports};
use harness::{Group, Network, Proxy, Server, StandIn};

use crate::support::*;

/// Whether `doctor` reports a danger for this check.
fn is_danger(url: String, check: &str) -> bool {
    let (_, _, report) = diagnose(&[url], &["--only", check]);
    let findings = report["findings"].as_array().expect("findings");
    assert!(
        findings.iter().all(|it| it["fault"] == check && it["level"] == "danger"),
        "{report:#}"
    );
    !findings.is_empty()
}

#[test]
fn doctor_asks_each_address_of_a_name() {
    let Some(network) = Network::enter() else { return };
    let first = Server::start();
    let port = first.port().to_string();
    let _second =
        Server::builder().just_started().args(["--bind", "127.0.0.2", "--port", &port]).start();
    network.resolve("node.redquorum.test", &[1, 2].map(|host| Ipv4Addr::new(127, 0, 0, host)));

    assert!(is_danger(format!("redis://node.redquorum.test:{port}"), "several-servers"));
}

#[test]
fn doctor_does_not_take_the_run_ids_of_proxies_for_several_servers() {
    // The stand-in puts this value into a Lua string, so each reply gets another ID.
    let node = StandIn::start(&[
        Reports("run_id", "a' .. redis.call('TIME')[2] .. '"),
        Omits("master_replid"),
    ]);

    assert!(!is_danger(node.url(), "several-servers"));
}

#[test]
fn doctor_reports_a_balancer_before_servers_with_one_marker() {
    let group = Group::stable(2, 0);
    assert!(is_danger(Proxy::balancer(&[&group[0], &group[1]]).url(), "several-servers"));

    let (original, copy, scratch) = (good().start(), good().start(), Scratch::new());
    original.back_up(&scratch.path("data"));
    copy.restore(&scratch.path("data"));
    assert!(is_danger(Proxy::balancer(&[&original, &copy]).url(), "several-servers"));
}

#[test]
fn doctor_does_not_take_a_hidden_memory_limit_for_none() {
    let node = StandIn::start(&[
        Reports("maxmemory_policy", "volatile-lru"),
        Omits("maxmemory:"),
        Lacks("CONFIG"),
    ]);

    let (_, found, report) = diagnose(&[node.url()], &["--only", "safe-cache,eviction-armed"]);
    assert!(found.contains("safe-cache") && found.len() == 1, "{report:#}");
}

#[tokio::test]
async fn doctor_notes_that_all_clients_have_another_prefix() {
    let server = good().start();
    let connect = async |prefix| {
        redquorum::Redlock::builder()
            .node(server.url())
            .prefix(prefix)
            .build()
            .await
            .expect("connected")
    };
    let is_noted = || {
        let (code, found, report) =
            diagnose(&[server.url()], &["--ignore", "one-node,clock-rate,slow"]);
        assert_eq!(code, 0, "{report:#}");
        found.contains("unused-prefix")
    };
    assert!(!is_noted());

    let _service = connect("billing:").await;
    assert!(is_noted());

    let _peer = connect(PREFIX).await;
    assert!(!is_noted());
}

#[test]
fn run_refuses_several_servers_unless_the_check_is_turned_off() {
    let (first, second) = (Server::start(), Server::start());
    let balancer = Proxy::balancer(&[&first, &second]);
    let run = |args: &[&str]| run_to_end(cli_with(&[balancer.url()], args));

    let refused = run(&["run", "-q", "job", "--", "echo", "ran"]);
    assert_eq!((code(&refused), out(&refused)), (exit::CONFIG, String::new()), "{refused:?}");
    let error = err(&refused);
    assert!(error.contains("several independent servers"), "{error}");
    assert!(error.contains("--no-address-check"), "{error}");

    // The other server may have the lock.
    for words in [&["nodes", "--check"][..], &["status", "job"], &["list"]] {
        assert_eq!(code(&run(words)), exit::NO_QUORUM, "{words:?}");
    }
    assert_eq!(code(&run(&["--no-address-check", "run", "job", "--", "true"])), 0);
}

#[test]
fn the_locks_of_a_refused_node_can_be_seen_revoked_and_released() {
    let (group, scratch) = (Group::stable(2, 0), Scratch::new());
    let (refused, accepted) = ([group[0].url()], [format!("{}?confirm=0", group[0].url())]);
    let call = |urls: &[String], words: &str, expected| {
        let output = run_to_end(cli_with(urls, &Vec::from_iter(words.split(' '))));
        assert_eq!(code(&output), expected, "{words}: {output:?}");
        out(&output) + &err(&output)
    };
    let parts = |name| scratch.path(name).display().to_string();
    call(&accepted, &format!("acquire one --ttl 1m --parts {}", parts("one")), 0);
    call(&accepted, &format!("acquire two --ttl 1m --parts {}", parts("two")), 0);

    let error = call(&refused, "run three --wait forever -- true", exit::CONFIG);
    assert_eq!(error.matches("it has 1 replica").count(), 1, "{error}");
    assert!(call(&refused, "list", 0).contains("two"));
    let status = call(&refused, "status one", 0);
    assert!(status.contains("held"), "{status}");
    assert!(call(&refused, "nodes", exit::NO_QUORUM).contains("confirm=1"));

    call(&refused, &format!("release --parts {}", parts("one")), 0);
    assert!(!group[0].exists("locks:one"));
    let holder = group[0].get("locks:two").expect("held");
    call(&refused, &format!("revoke two --holder {holder}"), 0);
    assert_ne!(group[0].get("locks:two"), Some(holder));
}

#[test]
fn run_does_not_wait_for_ever_for_a_node_that_starts_late_and_is_refused() {
    let group = Group::stable(2, 0);
    let proxy = Proxy::start(&group[0]);
    proxy.refuse();
    let args = ["-v", "run", "job", "--wait", "forever", "--", "true"];
    let mut run = spawn(cli_with(&[proxy.url()], &args));

    run.wait_for_stderr("not connected");
    // The first client has given up after a second.
    assert!(!run.ends_within(Duration::from_secs(2)));
    proxy.accept();

    let output = run.end();
    assert_eq!(code(&output), exit::CONFIG, "{output:?}");
}

#[test]
fn bench_and_demo_keep_the_options_of_an_address() {
    let groups = [(); 3].map(|()| Group::stable(2, 0));
    let urls = groups.each_ref().map(|group| format!("{}?confirm=0", group[0].url()));
    for words in ["bench --count 10", "demo --real"] {
        let args = [&PROXY_TIMEOUT[..], &Vec::from_iter(words.split(' '))].concat();
        let output = run_to_end(cli_with(&urls, &args));
        assert!(code(&output) == 0 && !err(&output).contains("is refused"), "{output:?}");
    }
}

#[test]
fn confirm_0_is_offered_only_where_confirm_cannot_work() {
    const DENIED: &str = "NOPERM User app has no permissions to run the 'wait' command";
    for (profile, is_offered) in [
        (&[Lacks("WAIT")], true),
        (&[Omits("master_replid")], true),
        (&[Rejects(&["WAIT"], DENIED)], false),
    ] {
        let node = StandIn::start(profile);

        let error = err(&run_to_end(cli_with(
            &[format!("{}?confirm=1", node.url())],
            &["run", "job", "--", "true"],
        )));

        assert!(error.contains("confirm needs"), "{error}");
        assert_eq!(
            error.contains("confirm=0") && error.contains("two holders"),
            is_offered,
            "{error}"
        );
    }
}

#[test]
fn a_proxy_that_demands_a_tls_name_draws_that_advice() {
    const UNRECOGNISED_NAME: &[u8] = &[21, 3, 3, 0, 2, 2, 112];
    if !cfg!(feature = "tls") {
        return harness::skip("needs TLS");
    }

    for reply in [UNRECOGNISED_NAME, &[]] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("rediss://{}/#insecure", listener.local_addr().expect("bound"));
        thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let _ = client.read(&mut [0; 4096]).and_then(|_| client.write_all(reply));
            }
        });

        let (_, _, report) = diagnose(&[url], &["--only", "unreachable"]);

        assert!(report["findings"][0]["mend"].to_string().contains("tls_name"), "{report:#}");
    }
}

#[test]
fn a_warning_in_json_has_the_name_of_its_hazard() {
    let server = good().args(["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]).start();
    let args = ["--json", "run", "job", "--", "true"];

    let output = run_to_end(cli_with(&[server.url()], &args));

    let events = serde_json::Deserializer::from_slice(&output.stderr).into_iter();
    let events: Vec<serde_json::Value> = events.map(|event| event.expect("JSON")).collect();
    let event = events.iter().find(|event| event["hazard"] == "eviction");
    crate::schema::assert_as("event_warning", event.unwrap_or_else(|| panic!("{events:#?}")));
}
