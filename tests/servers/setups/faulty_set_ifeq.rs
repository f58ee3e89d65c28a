//! Redis 8.4 to 8.10, whose `SET … IFEQ` can overwrite another key, and a user without scripts.

use clients::{SOON, all_count, until_status};
use harness::Quirk::{Lacks, Reports};
use harness::{Server, ServerSet, StandIn, eventually, server_where};
use redquorum::Scripts;

use super::*;

/// An affected server. Its slow log has every command.
fn affected_server() -> Option<Server> {
    let Some(program) = server_where(harness::Version::has_faulty_set_ifeq) else {
        harness::skip("needs Redis 8.4 to 8.10");
        return None;
    };
    let log_all = ["--slowlog-log-slower-than", "0", "--slowlog-max-len", "100000"];
    Some(Server::builder().binary(program).args(log_all).start())
}

/// Gives the user `app` all permissions but these.
fn set_user(server: &Server, rules: &[&str]) {
    server.command(
        &[&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"], rules].concat(),
    );
}

fn url(server: &Server) -> String {
    server.url_with(Some("app"), Some("secret"), 0)
}

#[track_caller]
fn assert_got_no_set_ifeq(server: &Server) {
    let log = server.command(&["SLOWLOG", "GET", "100000"]);
    let entries = log.as_sequence().expect("a list").iter();
    let commands = entries.filter_map(|entry| entry.as_sequence()?.get(3).cloned());
    let commands = commands.map(|words| redis::from_redis_value(words).expect("a command"));
    let sets: Vec<Vec<String>> = commands.filter(|words: &Vec<_>| words[0] == "SET").collect();

    assert!(!sets.is_empty(), "the log has none of the client's commands");
    assert_eq!(sets.iter().find(|words| words.iter().any(|word| word == "IFEQ")), None);
}

#[tokio::test]
async fn the_client_is_refused_until_it_may_run_scripts() {
    // Without `INFO`, only `HELLO` tells the version.
    for rules in [&["-@scripting"][..], &["-pexpire"], &["-@scripting", "-info"]] {
        let Some(server) = affected_server() else { return };
        set_user(&server, rules);
        let builder = builder([url(&server) + "?confirm=0"]);

        let error = builder.clone().build().await.expect_err("an unsafe set-up");
        let BuildError::UnsafeNodes { reason, .. } = error else { panic!("{error:#}") };
        assert!(reason.contains("allow") && reason.contains("Redis 8.12"), "{reason}");

        let lazy = builder.clone().wait(NEVER).build_lazy().expect("valid settings");
        let error = soon(lazy.acquire("k")).await.expect_err("a lock");
        assert!(format!("{error:#}").contains("Redis 8.12"), "{error:#}");
        assert_got_no_set_ifeq(&server);

        set_user(&server, &[]);
        until_status(&lazy, 2 * SOON, "it votes", all_count).await;
        assert_serves(&lazy).await;
        assert_serves(&builder.build().await.expect("connected")).await;
    }
}

#[tokio::test]
async fn a_holder_that_loses_its_scripts_does_not_fall_back_on_it() {
    for rules in [&["-@scripting"][..], &["-@scripting", "-delex"]] {
        let Some(server) = affected_server() else { return };
        set_user(&server, &[]);
        let redlock = client([url(&server)]).await;
        let mut guard = redlock.acquire("k").await.expect("free");

        set_user(&server, rules);
        guard.extend(TTL).await.expect_err("no command is left for that");
        drop(guard.release().await);

        assert_got_no_set_ifeq(&server);
    }
}

#[tokio::test]
async fn an_unusable_marker_is_replaced_without_it() {
    let Some(server) = affected_server() else { return };
    set_user(&server, &["-@scripting"]);
    server.command(&["SET", "locks:redquorum:node", "undated"]);

    let _lazy = builder([url(&server)]).build_lazy().expect("valid settings");

    let is_replaced =
        || server.get("locks:redquorum:node").is_some_and(|marker| marker != "undated");
    eventually(SOON, "the marker is replaced", is_replaced).await;
    assert_got_no_set_ifeq(&server);
}

#[tokio::test]
async fn one_such_node_of_three_costs_only_its_own_vote() {
    let Some(server) = affected_server() else { return };
    set_user(&server, &["-@scripting"]);
    let others = ServerSet::start(2);

    assert_serves(&client([url(&server)].into_iter().chain(others.urls())).await).await;
}

#[tokio::test]
async fn redis_8_12_locks_without_scripts() {
    let Some(server) = affected_server() else { return };
    let profile = &[Reports("redis_version", "8.12.0"), Lacks("EVAL"), Lacks("EVALSHA")];
    let node = StandIn::before(server, profile);
    let redlock = client([node.url()]).await;
    assert_eq!(redlock.nodes()[0].scripts, Some(Scripts::Replaced));

    let mut guard = redlock.acquire("k").await.expect("free");
    guard.extend(TTL).await.expect("extended");
    guard.release().await.expect("released");
}
