//! `doctor`'s text is safe to act on: it names what it saw, gives one finding for one cause, and
//! states the condition and the price of a command before that command.

use harness::{Group, Port, Quirk, Server, ServerSet, StandIn};

use crate::support::*;

/// The text output, on one line, and its headlines.
struct Report {
    code: i32,
    text: String,
    headlines: usize,
}

fn doctor(urls: &[String], args: &[&str]) -> Report {
    let mut command = cli_without_nodes(&[&["doctor", "--clocks", "10ms"], args].concat());
    command.env("REDQUORUM_NODES", urls.join(","));
    let output = run_to_end(command);

    let is_headline =
        |line: &&str| ["danger ", "warning ", "wait "].iter().any(|mark| line.starts_with(mark));
    Report {
        code: code(&output),
        text: out(&output).split_whitespace().collect::<Vec<_>>().join(" "),
        headlines: out(&output).lines().filter(is_headline).count(),
    }
}

#[track_caller]
fn assert_in_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        rest =
            rest.split_once(part).unwrap_or_else(|| panic!("no {part:?} in its place: {text}")).1;
    }
}

fn cache(maxmemory: &str) -> Server {
    good().args(["--maxmemory", maxmemory, "--maxmemory-policy", "allkeys-lru"]).start()
}

#[test]
fn a_cache_gets_advice_that_keeps_it_a_cache() {
    let server = cache("1gb");

    let Report { text, .. } = doctor(&[server.url()], &["--only", "eviction"]);

    assert_in_order(&text, &["have a TTL", "volatile-lru", "move the locks"]);
    assert!(!text.contains("noeviction"), "{text}");
}

#[test]
fn a_full_cache_gets_one_finding_and_no_command() {
    let server = cache("8mb");
    let fill = "for i = 1, 100 do redis.call('SET', ARGV[1] .. i, string.rep('x', 1000)) end";
    for batch in 0..100 {
        server.command(&["EVAL", fill, "0", &format!("page:{batch}:")]);
    }

    let report = doctor(&[server.url()], &["--only", "eviction,memory-full", "--no-restart-delay"]);

    assert_in_order(&report.text, &["of its maxmemory", "volatile-lru", "move the locks"]);
    assert!(report.headlines == 1 && !report.text.contains("redis-cli"), "{}", report.text);
    assert_eq!(report.code, 1, "its locks work, so it is no danger");

    let allowed = doctor(&[server.url() + "?eviction=allow"], &["--only", "memory-full"]);
    assert_in_order(&allowed.text, &["second holder", "remove eviction=allow"]);
    assert_eq!(allowed.code, exit::DANGER);

    // None of its keys has a TTL.
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    server.command(&["CONFIG", "SET", "maxmemory", "4mb"]);
    assert_eq!(doctor(&[server.url()], &["--only", "memory-full"]).code, exit::DANGER);
}

#[test]
fn a_forgotten_prefix_gets_no_command_that_opens_every_key() {
    let server = good().start();
    server.command(&["ACL", "SETUSER", "app", "on", ">secret", "~app:*", "+@all"]);
    let urls = [server.url_with(Some("app"), Some("secret"), 0)];

    let forgotten = doctor(&urls, &["--prefix", ""]);
    assert_in_order(&forgotten.text, &["fix:", "--prefix", "~*", "opens every key"]);
    assert!(forgotten.headlines == 1 && !forgotten.text.contains("SETUSER"), "{}", forgotten.text);

    let mistyped = doctor(&urls, &["--prefix", "ap:"]);
    assert_in_order(&mistyped.text, &["fix:", "--prefix", "add ~ap:* ", "docs/acl.md"]);
}

#[test]
fn a_replica_gets_the_address_of_its_primary_and_no_command() {
    let group = Group::stable(2, 0);

    let Report { code, text, .. } = doctor(&[group[1].url()], &["--only", "replica"]);

    assert_in_order(&text, &["fix:", &format!("127.0.0.1:{}?confirm=1", group[0].port())]);
    assert!(code == exit::DANGER && !text.contains("REPLICAOF"), "{text}");
}

#[test]
fn the_first_use_of_a_group_gives_one_finding_that_calls_it_normal() {
    let group = Group::start(3, 1);

    let report = doctor(&[group.url()], &["--ttl", "10m", "--ignore", "no-append-only-file"]);

    assert_in_order(&report.text, &["normal on first use", "run doctor again in"]);
    assert_eq!((report.code, report.headlines), (exit::DANGER, 1), "{}", report.text);
    for alarm in ["danger", "lost data", "µs"] {
        assert!(!report.text.contains(alarm), "{}", report.text);
    }
}

#[test]
fn a_flush_is_named_as_a_possible_cause_of_a_wait() {
    let servers = ServerSet::start_with(1, |_| good());
    call(&servers, "run job -- true", 0);
    servers.command(&["FLUSHALL"]);

    let Report { text, .. } = doctor(&servers.urls(), &["--ttl", "10m"]);

    assert!(text.contains("look for a FLUSHALL"), "{text}");
}

#[test]
fn each_finding_shows_the_name_by_which_it_is_ignored() {
    let servers = ServerSet::start(1);

    let Report { text, .. } = doctor(&servers.urls(), &[]);

    assert_in_order(&text, &["has appendonly no", "[no-append-only-file]", "[one-node]"]);
    let ignoring = doctor(&servers.urls(), &["--ignore", "no-append-only-file,one-node"]);
    assert!(
        !ignoring.text.contains('[') && ignoring.text.contains("(2 ignored)"),
        "{}",
        ignoring.text
    );
}

#[test]
fn valkey_7_2_is_not_too_old() {
    let valkey = StandIn::start(&[
        Quirk::Omits("valkey_version"),
        // The stand-in puts this value into a Lua string.
        Quirk::Reports("redis_version", r"7.2.4\r\nvalkey_version:7.2.5"),
    ]);
    assert!(out(&run_to_end(cli_with(&[valkey.url()], &["nodes"]))).contains("Valkey 7.2.5"));

    let Report { code, text, .. } = doctor(&[valkey.url()], &["--only", "old-version"]);

    assert_eq!(code, 0, "{text}");
}

#[test]
fn a_closed_port_gives_one_finding_but_fails_each_check() {
    let closed = Port::reserve().expect("a port");
    let urls = [format!("redis://127.0.0.1:{}", closed.number())];

    let report = doctor(&urls, &[]);

    assert_eq!(report.headlines, 1, "{}", report.text);
    for (check, code) in [("no-majority", exit::DANGER), ("one-node", exit::WARNING)] {
        assert_eq!(doctor(&urls, &["--only", check]).code, code, "{check}");
    }
}

#[test]
fn shared_advice_stands_once_below_the_findings() {
    let server = cache("1gb");
    server.command(&["CONFIG", "SET", "timeout", "2"]);

    let Report { text, .. } = doctor(&[server.url()], &[]);

    assert_in_order(
        &text,
        &["[eviction]", "[idle-timeout]", "cost:", "[one-node]", "CONFIG REWRITE"],
    );
    assert_eq!(text.matches("CONFIG REWRITE").count(), 1, "{text}");
}
