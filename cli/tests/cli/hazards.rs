//! `doctor` and `run` name the mistakes of a set-up.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::thread;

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

    assert!(is_danger(node.url(), "eviction"));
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

    let _peer = connect("").await;
    assert!(!is_noted());
}

#[test]
fn run_warns_of_several_servers_and_goes_on() {
    let (first, second, scratch) = (Server::start(), Server::start(), Scratch::new());
    let log = scratch.path("log");
    let script = "for _ in $(seq 300); do grep -q hazard=several-servers \"$0\" && exit; sleep 0.1; done; exit 1";

    let balancer = Proxy::balancer(&[&first, &second]);
    let mut run = cli_with(&[balancer.url()], &["run", "job", "--", "sh", "-c", script]);
    let status = run.arg(&log).stderr(std::fs::File::create(&log).expect("a file")).status();

    assert!(status.expect("started").success(), "{:?}", std::fs::read_to_string(log));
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
