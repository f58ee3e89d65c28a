//! The cause of a failure decides the exit code and the advice. A name that looks like a cause does not.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::Duration;

use harness::Server;

use crate::doctor::{diagnose, good};
use crate::support::*;

#[test]
fn run_waits_for_a_node_whatever_its_name() {
    let scratch = Scratch::new();
    let socket = scratch.path("authentication-redis").display().to_string();
    let mut running =
        spawn(cli_with(&[format!("unix://{socket}")], &["run", "--wait", "60s", "job", "--", "true"]));
    assert!(!running.ends_within(Duration::from_secs(3)), "{:?}", running.end());

    let server = Server::start();
    let url = server.unix_url();
    let (_, path) = url.split_once("://").expect("a URL");
    std::os::unix::fs::symlink(path, socket).expect("a link");

    let output = running.end();
    assert_eq!(code(&output), 0, "{output:?}");
}

#[test]
fn run_does_not_wait_for_a_proxy_that_rejects_the_login_without_an_error_code() {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = proxy.local_addr().expect("an address");
    std::thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            std::thread::spawn(move || {
                let lines = BufReader::new(&client).split(b'\n').map_while(Result::ok);
                for _command in lines.filter(|line| line.starts_with(b"*")) {
                    let _ = (&client).write_all(b"-ERR authentication required\r\n");
                }
            });
        }
    });

    for url in [format!("redis://{address}"), format!("redis://:wrong@{address}")] {
        let mut running = spawn(cli_with(&[url], &["run", "--wait", "1h", "job", "--", "true"]));

        assert!(running.ends_within(TIMEOUT));
        let output = running.end();
        assert!(code(&output) == 69 && err(&output).contains("or in the password file"), "{output:?}");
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
