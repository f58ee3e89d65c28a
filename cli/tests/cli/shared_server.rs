//! The CLI does no harm to servers that also hold an application's data.

use std::time::Duration;

use harness::{ApplicationData, Server, ServerSet, server_binary, server_where, skip};

use crate::holders::paste;
use crate::support::*;

#[test]
fn revoke_leaves_an_applications_value_alone_unless_it_is_named() {
    let servers = ServerSet::start(3);
    for value in ["17", "550e8400-e29b-41d4-a716-446655440000", "9f86d081884c7d659a2feaa0c55ad015"]
    {
        servers.command(&["SET", "locks:session:7", value, "EX", "600"]);

        let refused = err(&call(&servers, "revoke session:7", exit::USAGE));
        assert!(refused.contains("--prefix") && refused.contains("--holder"), "{refused}");
        assert!(!refused.contains(value), "{refused}");
        assert_eq!(servers.values("locks:session:7"), vec![Some(value.to_owned()); 3]);

        call(&servers, &format!("revoke --holder {value} session:7"), 0);
        assert_eq!(servers.values("locks:session:7"), vec![Some(format!("revoked:{value}")); 3]);
    }
}

/// A session token looks just like the value of another library's lock.
#[test]
fn revoke_shows_how_to_restore_a_value_that_may_be_no_lock() {
    let servers = ServerSet::start(3);
    let token = "9f86d081884c7d659a2feaa0c55ad015";
    servers.command(&["SET", "locks:session", token, "EX", "600"]);

    let printed = out(&call(&servers, &format!("revoke --holder {token} session"), 0));
    assert_eq!(servers.values("locks:session"), vec![Some(format!("revoked:{token}")); 3]);
    let again = json(&servers, &format!("revoke --holder revoked:{token} session"));
    assert_eq!(again["restore_commands"].as_array().unwrap().len(), 3);

    let (before, restoring) = printed.split_once("restore").expect("advice");
    assert!(before.contains("a foreign value") && !printed.contains(token), "{printed}");
    for _ in 0..2 {
        paste(restoring);
        assert_eq!(servers.values("locks:session"), vec![Some(token.to_owned()); 3]);
    }
    assert!(
        servers
            .iter()
            .all(|server| server.pttl("locks:session").is_some_and(|ttl| ttl.as_secs() <= 600))
    );
}

#[test]
fn status_doubts_an_applications_value_before_it_shows_how_to_delete_it() {
    let servers = ServerSet::start(3);
    for (value, is_doubted) in [("17", true), (&"F".repeat(32), false)] {
        servers.command(&["SET", "locks:total", value]);
        assert_eq!(
            out(&call(&servers, "status total", 0)).contains("application's data"),
            is_doubted
        );
    }
}

#[test]
fn no_command_changes_an_applications_key() {
    harness::no_late_node("dozens of processes in a row, each of which would wait for that node");
    let (servers, scratch) = (ServerSet::durable(3), Scratch::new());
    servers.iter().for_each(|server| server.set_old_marker(""));
    let data = ApplicationData::fill(&servers);
    let parts = scratch.path("parts").display().to_string();

    for name in data.names() {
        let kinds =
            ["", "--fenced ", "--shared ", "--writer ", "--permits 1 ", "--once 1 --attempts 1 "];
        let runs = kinds.map(|kind| format!("run --wait 50ms {kind}{name} -- true"));
        let others = [
            format!("acquire --ttl 10s --wait 0 --parts {parts} {name}"),
            format!("status --free {name}"),
            format!("revoke {name}"),
            format!("revoke {name}:slot:0"),
        ];
        let commands = runs
            .iter()
            .chain(&others)
            .map(|words| format!("--prefix= {words}"))
            .map(|words| cli(&servers, &words.split(' ').collect::<Vec<_>>()));
        for output in commands.map(spawn).collect::<Vec<_>>().into_iter().map(Running::end) {
            assert!(
                [exit::USAGE, exit::NO_QUORUM, exit::HELD, exit::CONFIG].contains(&code(&output)),
                "{name}: {output:?}"
            );
        }
    }
    for (words, code) in
        [("list", 0), ("nodes", 0), ("doctor", 1), ("bench --count 20", 0), ("demo --real", 0)]
    {
        call(&servers, &format!("--prefix= {words}"), code);
    }

    data.assert_unchanged();
}

/// A user with the ACL of the manual, changed by `more` rules. Returns its address.
fn documented_user(server: &Server, more: &[&str]) -> Vec<String> {
    let manual = include_str!("../../../docs/acl.md").replace("locks:billing:", "app:");
    let rules =
        manual.lines().find_map(|line| line.strip_prefix("user app ")).expect("the documented ACL");
    server.command(
        &[&["ACL", "SETUSER", "app", "reset"], &rules.split(' ').collect::<Vec<_>>()[..], more]
            .concat(),
    );
    server.command(&["COPY", "locks:redquorum:node", "app:redquorum:node"]);
    vec![server.url_with(Some("app"), Some("secret"), 0)]
}

#[test]
fn a_run_causes_no_error_and_no_denial_and_few_commands() {
    let newest = [((8, 4), (u32::MAX, 0)), ((u32::MAX, 0), (9, 0))]
        .map(|(redis, valkey)| server_where(|version| version.at_least(redis, valkey)));
    for program in newest.into_iter().flatten().chain([server_binary()]) {
        let server = Server::builder().binary(&program).start();
        if !server.version().at_least((7, 0), (0, 0)) {
            return harness::skip_version("needs Redis 7.0");
        }
        for more in [&[][..], &["+@all", "allkeys", "allchannels"]] {
            let urls = documented_user(&server, more);
            let args = ["--prefix", "app:", "run", "job", "--", "true"];
            let run = || run_to_end(cli_with(&urls, &args));
            // The first client of a server finds its scripts missing.
            run();
            // A rewrite of the marker removes this expiry.
            server.command(&["EXPIRE", "app:redquorum:node", "600"]);
            server.command(&["CONFIG", "RESETSTAT"]);

            let output = run();

            let [commands, misses, errors] =
                ["total_commands_processed", "keyspace_misses", "total_error_replies"].map(
                    |field| {
                        server
                            .info("stats", field)
                            .expect("a field")
                            .parse::<u32>()
                            .expect("a number")
                    },
                );
            // One connection in 1,024 rewrites the marker, with EVAL, GET and SET.
            let has_rewritten = server.pttl("app:redquorum:node") == Some(Duration::MAX);
            let commands = if has_rewritten { commands - 3 } else { commands };
            assert_eq!((code(&output), errors), (0, 0), "{program:?} {more:?}: {output:?}");
            assert!(
                commands < 105 && misses < 40,
                "{program:?} {more:?}: {commands} commands, {misses} misses"
            );
            assert_eq!(
                server.command(&["ACL", "LOG"]),
                redis::Value::Array(Vec::new()),
                "{program:?}"
            );
        }
    }
}

#[test]
fn list_leaves_the_eviction_order_of_a_full_cache_alone_or_is_refused() {
    let Some(program) = server_where(|version| version.at_least((7, 2), (7, 2))) else {
        return skip("needs Redis 7.2 or Valkey");
    };
    let servers = ServerSet::start_with(1, |_| Server::builder().binary(&program));
    let server = &servers[0];
    let set = |name, value| drop(server.command(&["CONFIG", "SET", name, value]));
    let list = |more: &str, code| {
        call(&servers, &format!("list --prefix= --no-restart-delay{more}"), code)
    };
    let allow_no_touch = |rule| drop(server.command(&["ACL", "SETUSER", "default", rule]));

    // A cache with room loses nothing.
    set("maxmemory-policy", "allkeys-lfu");
    allow_no_touch("-client|no-touch");
    list("", 0);

    server.command(&["SET", "evicted", "value"]);
    set("maxmemory", "1");
    eventually("it evicts", || server.info("stats", "evicted_keys").as_deref() != Some("0"));
    set("maxmemory", "1gb");
    // Every access then raises a key's count.
    set("lfu-log-factor", "0");
    set("lfu-decay-time", "0");
    server.command(&["SET", "cold", "value"]);
    let uses = || server.command(&["OBJECT", "FREQ", "cold"]);
    let before = uses();

    for pattern in ["", " ?old"] {
        let said = err(&list(pattern, exit::CONFIG));
        assert!(said.contains("allkeys-lfu") && !said.contains("eviction=allow"), "{said}");
    }
    list(" job*", 0);
    call(&servers, "list --no-restart-delay", 0);
    allow_no_touch("+client|no-touch");
    list("", 0);
    assert_eq!(uses(), before);

    allow_no_touch("-client|no-touch");
    list(&format!(" --nodes {}?eviction=allow", server.url()), 0);
    assert_ne!(uses(), before);

    set("maxmemory-policy", "allkeys-random");
    list("", 0);
    assert_eq!(server.command(&["ACL", "LOG"]), redis::Value::Array(Vec::new()));
}

/// Long names make the list of a few connections as long as that of very many: 12 MB for over
/// 20,000.
#[test]
fn doctor_reads_the_connections_of_a_busy_server() {
    let servers = ServerSet::start(1);
    let connect = |name: &str| {
        let mut connection =
            redis::Client::open(servers[0].url()).unwrap().get_connection().unwrap();
        redis::cmd("CLIENT").arg("SETNAME").arg(name).exec(&mut connection).unwrap();
        connection
    };
    let long = "x".repeat(1 << 20);
    let mut connections: Vec<_> = (0..12).map(|_| connect(&long)).collect();
    connections.extend(["worker@host", "worker@3f9a1c0b77de"].map(connect));
    assert!(!out(&call(&servers, "doctor --prefix= --only other-lists", 0)).contains("worker"));

    connections.push(connect("billing@0badcafe"));
    assert!(out(&call(&servers, "doctor --prefix= --only other-lists", 0)).contains("billing"));

    connections.extend((0..24).map(|_| connect(&long)));
    let shown = out(&call(&servers, "doctor --prefix= --only other-lists", exit::WARNING));
    assert!(shown.contains("MiB") && !shown.contains("+client|list"), "{shown}");
}
