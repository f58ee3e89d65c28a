//! A correct set-up draws no hazard, whatever happens to its servers while clients start.

use std::thread;

use clients::ms;
use harness::Quirk::{Lacks, Omits, Reports};
use harness::{Group, Kvrocks, LogCapture, PREFIX, Port, Proxy, Server, ServerSet, StandIn};
use redquorum::Redlock;

/// Starts a client every 100 ms, so that `event` meets clients before, during and after their
/// check of the address.
#[tokio::main(flavor = "current_thread")]
async fn assert_quiet(nodes: &str, event: impl FnOnce()) {
    let (logs, _capturing) = LogCapture::start();
    let mut clients = Vec::new();
    let mut start_clients = async |count| {
        for _ in 0..count {
            let redlock = Redlock::builder()
                .node_list(nodes)
                .prefix(PREFIX)
                .build_lazy()
                .expect("valid settings");
            tokio::spawn(redlock.lock("k").run_to_completion(async |_| anyhow::Ok(())));
            clients.push(redlock);
            tokio::time::sleep(ms(100)).await;
        }
    };

    start_clients(12).await;
    event();
    start_clients(4).await;

    clients::all_connected(clients.last().expect("a client")).await;
    let text = logs.text();
    assert_eq!(Vec::from_iter(text.lines().filter(|line| line.contains("safety=true"))), [""; 0]);
}

const SETUPS: &[(&str, fn())] = &[
    ("three new servers", || {
        let servers = ServerSet::just_started(3);
        assert_quiet(&servers.urls().join(","), || ());
    }),
    ("a host name, a user and a database", || {
        let server = Server::start();
        server.command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"]);
        assert_quiet(&format!("redis://app:secret@localhost:{}/3", server.port()), || ());
    }),
    ("a restart", || {
        let server = Server::start();
        assert_quiet(&server.url(), || server.restart());
    }),
    ("a flush", || {
        let server = Server::start();
        assert_quiet(&server.url(), || drop(server.command(&["FLUSHALL"])));
    }),
    ("a flush that the server does not report", || {
        let node = StandIn::start(&[Lacks("CLIENT")]);
        assert_quiet(&node.url(), || drop(node.server.command(&["FLUSHALL"])));
    }),
    ("a backup", || {
        let server = Server::start();
        assert_quiet(&server.url(), || server.download_snapshot());
    }),
    ("a new machine at a node's address", || {
        let (old, new) = (Server::start(), Server::builder().just_started().start());
        let address = Proxy::start(&old);
        assert_quiet(&address.url(), || {
            old.stop();
            address.leads_to(&new);
        });
    }),
    ("a failover by Sentinels", || {
        let group = Group::stable(3, 3);
        assert_quiet(&group.url(), || group.fail_over());
    }),
    ("a group whose old primary stays one", || {
        let group = Group::stable(3, 0);
        let address = Proxy::start(&group[0]);
        assert_quiet(&format!("{}?confirm=1", address.url()), || {
            group[1].command(&["REPLICAOF", "NO", "ONE"]);
            address.leads_to(&group[1]);
            group[2].follow(&group[1]);
        });
    }),
    ("a demoted primary that keeps its data", || {
        let group = Group::stable(2, 0);
        let nowhere = Port::reserve().expect("a port");
        let address = Proxy::start(&group[0]);
        assert_quiet(&format!("{}?confirm=0", address.url()), || {
            group[0].command(&["REPLICAOF", "127.0.0.1", &nowhere.number().to_string()]);
            group[1].command(&["REPLICAOF", "NO", "ONE"]);
            address.leads_to(&group[1]);
        });
    }),
    ("proxies with run IDs of their own", || {
        let node = StandIn::start(&[Reports("run_id", "a1"), Omits("master_replid")]);
        assert_quiet(&node.url(), || {
            node.set_profile(&[Reports("run_id", "b2"), Omits("master_replid")])
        });
    }),
    ("Kvrocks, which reports Redis 4.0", || match Kvrocks::start() {
        Some(server) => assert_quiet(&server.url(), || ()),
        None => harness::skip("needs Kvrocks (REDQUORUM_KVROCKS)"),
    }),
];

#[test]
fn a_correct_setup_draws_no_hazard_and_no_refusal() {
    // A thread for each, so that its failure has its name and does not hide the others.
    let fails = |(name, test): &&(&str, fn())| {
        thread::Builder::new()
            .name(name.to_string())
            .spawn(*test)
            .expect("a thread")
            .join()
            .is_err()
    };
    assert_eq!(Vec::from_iter(SETUPS.iter().filter(fails).map(|(name, _)| *name)), [""; 0]);
}
