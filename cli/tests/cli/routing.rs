//! Addresses that lead through a tunnel, to several servers, or to copies of one server.

use harness::{Certificate, Proxy, Server};

use crate::support::*;

#[test]
fn the_commands_verify_a_tunnels_tls_name() {
    if !cfg!(feature = "tls") || !Server::supports_tls() {
        return harness::skip("needs TLS");
    }
    let server = good().tls_with(Certificate::OtherName).start();
    let tunnel = Proxy::start(&server);
    let urls = [format!("{}?tls_name=elsewhere.example", tunnel.url())];
    let roots = ["--tls-roots", server.ca().to_str().expect("UTF-8")];

    for command in ["run job -- true", "nodes", "status job", "list", "bench --count 10"] {
        let output = run_to_end(cli_with(
            &urls,
            &[&roots[..], &Vec::from_iter(command.split(' '))].concat(),
        ));
        assert_eq!(code(&output), 0, "{command}: {output:?}");
    }
    assert!(out(&run_to_end(cli_with(&urls, &["config"]))).contains("tls_name=elsewhere.example"));

    // Only `doctor`'s own connection reads this setting.
    server.command(&["CONFIG", "SET", "timeout", "3"]);
    let (_, found, report) = diagnose(&urls, &roots);
    assert!(!found.contains("unreachable"), "{report:#}");
    assert!(report["findings"].to_string().contains("--sni elsewhere.example"), "{report:#}");
}

/// A random choice between two servers gives one of them twelve connections in a row in 1 of 2,048
/// runs.
#[test]
fn doctor_compares_at_least_twelve_connections() {
    let (usual, rare) = (good().start(), good().start());
    let balancer = Proxy::balancer(&[vec![&usual; 11], vec![&rare]].concat());

    let (code, found, report) = diagnose(&[balancer.url()], &["--only", "several-servers"]);

    assert!(code == exit::DANGER && found.contains("several-servers"), "{report:#}");
}

#[test]
fn servers_with_one_data_directory_are_not_called_the_same_server() {
    let (original, scratch) = (good().start(), Scratch::new());
    original.back_up(&scratch.path("data"));
    let copy = good().start();
    copy.restore(&scratch.path("data"));
    let urls = [original.url(), copy.url()];

    let nodes = err(&run_to_end(cli_with(&urls, &["nodes"])));
    assert!(
        nodes.contains("n2 has a copy of the data of n1") && !nodes.contains("from the list"),
        "{nodes}"
    );

    let run = err(&run_to_end(cli_with(&urls, &["run", "job", "--", "true"])));
    assert!(run.contains("same server") && run.contains("data directory"), "{run}");

    let (_, _, report) = diagnose(&urls, &["--only", "copied-data"]);
    assert!(report["findings"].to_string().contains("data directory"), "{report:#}");
}
