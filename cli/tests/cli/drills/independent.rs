//! Maintenance of independent nodes.

use std::fs;

use harness::{Network, Server, ServerSet, server_where};
use redquorum::Credentials;

use super::Drill;
use crate::support::{Scratch, cli, code, eventually, out, run_to_end};

/// Each node comes back empty with another server version and address, while packets to its former
/// address are dropped. The next one follows once it votes.
#[test]
fn a_rolling_upgrade_does_not_pause_locks() {
    harness::no_late_node("the proxy does not listen at the addresses of these hosts");
    let Some(network) = Network::enter() else { return };
    let hosts = ["node-0", "node-1", "node-2"];
    hosts.iter().for_each(|host| network.plug_in(host));
    let nodes = ServerSet::start_with(3, |index| Server::builder().host(hosts[index]));
    let present = nodes[0].version();
    let Some(other) = server_where(|version| version != present) else {
        return harness::skip("needs a second server version");
    };
    let drill = Drill::start(nodes.urls());

    for node in nodes.iter() {
        node.stop();
        network.unplug(node.host());
        drill.assert_no_pause("a node is down");
        network.plug_in(node.host());
        node.replace(&other);
        drill.assert_no_pause("a node is upgraded");
        eventually("the node votes", || {
            let listed = run_to_end(cli(&nodes, &["nodes", "--json"]));
            code(&listed) == 0 && out(&listed).matches("\"counts\"").count() == nodes.len()
        });
        // Other clients may have noticed the restart later, after an attempt at the former address
        // has timed out.
        std::thread::sleep(std::time::Duration::from_secs(3));
    }

    drill.finish();
}

#[test]
fn backups_do_not_pause_locks() {
    let nodes = ServerSet::start(3);
    let drill = Drill::start(nodes.urls());

    for node in nodes.iter() {
        node.command(&["BGSAVE"]);
        node.download_snapshot();
        drill.assert_no_pause("a backup");
    }

    assert_eq!(drill.finish(), "");
}

/// Connections are ended after each change, so that every client needs the new secrets.
#[test]
fn locks_survive_password_and_certificate_rotation() {
    if !Server::start().version().at_least((7, 0), (7, 2)) {
        return harness::skip_version("needs CONFIG SET of two settings at once (Redis 7.0)");
    }
    if !Server::supports_tls() {
        return harness::skip("needs TLS");
    }
    let nodes = ServerSet::start_with(3, |_| Server::builder().tls());
    let issuer = Server::builder().tls().start();
    let scratch = Scratch::new();
    let [password, roots] = ["password", "roots.pem"].map(|name| scratch.path(name));
    let authorities: Vec<u8> =
        nodes.iter().chain([&issuer]).flat_map(|it| fs::read(it.ca()).expect("a file")).collect();
    fs::write(&roots, &authorities).expect("a file");
    fs::write(&password, "Zebra").expect("a file");
    nodes.command(&["ACL", "SETUSER", "default", ">Zebra"]);
    let [password_flag, roots_flag] =
        [&password, &roots].map(|path| path.to_str().expect("a plain path"));
    let flags = ["--password-file", password_flag, "--tls-roots", roots_flag];
    let file = password.clone();
    let drill = Drill::start_with(nodes.urls(), &flags, |builder| {
        let read =
            move |_: &str| std::future::ready(fs::read_to_string(&file).map(Credentials::password));
        builder.tls_root_certificates(authorities).credentials_provider(read)
    });

    nodes.command(&["ACL", "SETUSER", "default", ">Quartz"]);
    fs::write(&password, "Quartz").expect("a file");
    let [certificate, key] = ["server.pem", "server.key"]
        .map(|name| issuer.ca().with_file_name(name).display().to_string());
    for node in nodes.iter() {
        node.command(&["ACL", "SETUSER", "default", "<Zebra"]);
        node.command(&["CONFIG", "SET", "tls-cert-file", &certificate, "tls-key-file", &key]);
        node.command(&["CLIENT", "KILL", "USER", "default"]);
        drill.assert_no_pause("a node's secrets change");
    }

    drill.finish();
}
