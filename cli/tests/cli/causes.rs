//! The cause of a failure decides the exit code and the advice. A name that looks like a cause does
//! not.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};

use harness::{Proxy, Server};

use crate::support::*;

#[test]
fn run_waits_for_a_node_whatever_its_name() {
    let scratch = Scratch::new();
    let socket = scratch.path("authentication-redis").display().to_string();
    let mut running = spawn(cli_with(
        &[format!("unix://{socket}")],
        &["run", "--wait", "60s", "job", "--", "true"],
    ));
    running.wait_for_stderr("waiting for");

    let server = Server::start();
    let url = server.unix_url();
    let (_, path) = url.split_once("://").expect("a URL");
    std::os::unix::fs::symlink(path, socket).expect("a link");

    let output = running.end();
    assert_eq!(code(&output), 0, "{output:?}");
}

/// Starts a mock that answers every command with this error.
pub fn failing_proxy(error: &'static str) -> SocketAddr {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = proxy.local_addr().expect("an address");
    std::thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            std::thread::spawn(move || {
                let lines = BufReader::new(&client).split(b'\n').map_while(Result::ok);
                for _command in lines.filter(|line| line.starts_with(b"*")) {
                    let _ = (&client).write_all(format!("-{error}\r\n").as_bytes());
                }
            });
        }
    });
    address
}

#[test]
fn a_proxy_without_its_server_is_not_taken_for_a_wrong_password() {
    let proxy = Proxy::before(failing_proxy("ERR upstream failure").port());
    let server = Server::builder().args(["--requirepass", "s3cret"]).start();
    let urls = [server.url_at(proxy.port(), None, Some("s3cret"), 0)];
    let report = diagnose(&urls, &[]).2["findings"].to_string();
    assert!(report.contains("upstream failure") && !report.contains("assword"), "{report}");

    let mut running = spawn(cli_with(&urls, &["run", "--wait", "60s", "job", "--", "true"]));
    running.wait_for_stderr("waiting for");
    proxy.leads_to(&server);

    let output = running.end();
    assert_eq!(code(&output), 0, "{output:?}");
}

#[test]
fn run_does_not_wait_for_a_proxy_that_rejects_the_login_without_an_error_code() {
    let address = failing_proxy("ERR authentication required");
    for url in [format!("redis://{address}"), format!("redis://:wrong@{address}")] {
        let mut running = spawn(cli_with(&[url], &["run", "--wait", "1h", "job", "--", "true"]));

        assert!(running.ends_within(TIMEOUT));
        let output = running.end();
        assert!(
            code(&output) == exit::NO_QUORUM && err(&output).contains("or in the password file"),
            "{output:?}"
        );
    }
}

/// The server hangs up after one reply, however many commands the login has.
#[test]
fn a_server_at_maxclients_is_named_with_any_login() {
    let server = Server::start();
    server.command(&["CONFIG", "SET", "maxclients", "1"]);
    for (password, database) in [(None, 0), (None, 3), (Some("s3cret"), 3)] {
        for command in ["doctor", "nodes"] {
            let url = server.url_with(None, password, database);
            let text = out(&run_to_end(cli_with(&[url], &["--json", command])));
            assert!(text.contains("max number of clients") && !text.contains("HELLO"), "{text}");
        }
    }
}

/// Servers quote the user or the channel that they refuse, and these names have "OOM" in them.
#[test]
fn doctor_finds_a_missing_permission_whatever_the_names() {
    let server = good().start();
    server.command(&["ACL", "SETUSER", "zoom", "on", ">secret", "~*", "resetchannels", "+@all"]);

    let (_, _, report) =
        diagnose(&[server.url_with(Some("zoom"), Some("secret"), 0)], &["--prefix", "room:"]);

    // Redis 6.2 has no ACL DRYRUN, by which `doctor` tests a channel.
    let can_tell = !server.info("server", "redis_version").expect("a version").starts_with("6.");
    assert_eq!(report["findings"].to_string().contains("SUBSCRIBE"), can_tell, "{report:#}");
}
