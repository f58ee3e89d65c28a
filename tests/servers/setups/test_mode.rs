//! The address option `mode=test`, on the stock servers of a laptop.

use clients::{NEVER, SOON};
use harness::{PREFIX, Proxy, ServerSet, eventually};
use redquorum::{ChangeError, Hazard, InvalidRequest, OnceStart};

use super::*;

fn in_test_mode(url: String) -> String {
    url + "?mode=test"
}

#[tokio::test]
async fn a_new_or_restarted_server_grants_a_lock_and_a_job_without_a_wait() {
    let servers = ServerSet::just_started(1);
    let redlock =
        Redlock::connect(in_test_mode(servers[0].url()), PREFIX).await.expect("connected");

    for period in ["monday", "tuesday"] {
        redlock.try_acquire("k").await.expect("no delay").release().await.expect("released");
        let job = redlock.lock("job").once_per(period, NEVER).without_waiting();
        assert!(matches!(job.begin().await, Ok(OnceStart::Due(_))));

        servers[0].restart();
        let run_id = servers[0].info("server", "run_id");
        let is_back =
            || redlock.nodes()[0].run_id.as_deref() == run_id.as_deref() && redlock.has_quorum();
        eventually(SOON, "the client reconnects", is_back).await;
    }
}

#[tokio::test]
async fn it_is_a_lasting_hazard() {
    let server = Server::start();

    let _redlock = client([in_test_mode(server.url())]).await;

    assert!(Hazard::lasting_counts().get("test-mode") >= Some(&1));
}

#[tokio::test]
async fn it_is_an_error_on_a_group_and_unless_all_nodes_have_it() {
    let (test, plain) = ("redis://127.0.0.1:1?mode=test", "redis://127.0.0.1:2");
    for (wrong, reason) in [
        (builder(["redis://127.0.0.1:1?mode=test&confirm=1"]), "group"),
        (builder(["redis+sentinel://127.0.0.1:1/locks?mode=test&confirm=0"]), "group"),
        (builder(["redis+cluster://127.0.0.1:1?mode=test"]).prefix("{a}:"), "group"),
        (builder([test, plain]), "only some addresses"),
        (builder([plain]).next_nodes([test]), "only some addresses"),
    ] {
        let error = wrong.build_lazy().expect_err("invalid").to_string();
        assert!(error.contains("mode=test") && error.contains(reason), "{error}");
    }
}

/// Without a restart delay, the client would have kept no evidence of a recent loss.
#[tokio::test]
async fn a_running_client_cannot_leave_or_enter_it() {
    let server = Server::start();
    let [plain, test] = [server.url(), in_test_mode(server.url())];

    for (before, after) in [(&plain, &test), (&test, &plain)] {
        let changed = client([before]).await.change_nodes([after], []).await;
        assert!(matches!(changed, Err(ChangeError::Unusable(_))), "{changed:?}");
    }
}

#[test]
fn an_address_with_another_mode_too_is_refused() {
    let parse = |query: &str| format!("redis://localhost?{query}").into_node();

    for query in ["mode=test&mode=production", "mode=production&MODE=Test", "mode=test&mode="] {
        let error = parse(query).expect_err(query);
        assert!(error.to_string().contains("mode is given twice"), "{query}: {error}");
    }
    for (query, is_test) in [("mode=test&mode=TEST", true), ("mode=production&mode=other", false)] {
        assert_eq!(parse(query).expect(query).is_test(), is_test, "{query}");
    }
}

#[tokio::test]
async fn it_lifts_no_other_refusal() {
    let (first, second) = (Server::start(), Server::start());
    let redlock = client([in_test_mode(first.url())]).await;
    let too_long = redlock.lock("k").ttl(2 * TTL).await;
    assert!(matches!(too_long, Err(AcquireError::Invalid(InvalidRequest::TtlTooLong { .. }))));

    let (one, other) = (Server::start(), Server::start());
    let balancer = Proxy::balancer(&[&one, &other]);
    let reason = refusal(builder([in_test_mode(balancer.url())])).await;
    assert!(reason.contains("several independent servers"), "{reason}");

    second.command(&["ACL", "SETUSER", "app", "on", ">secret", "allchannels", "~locks:k", "+@all"]);
    let url = in_test_mode(second.url_with(Some("app"), Some("secret"), 0));
    for builder in [builder([&url]), builder([&url]).without_wait_queue()] {
        let reason = refusal(builder).await;
        assert!(reason.contains("redquorum:node"), "{reason}");
    }

    let _replica = add_replica(&first, 1);
    let reason = refusal(builder([in_test_mode(first.url())])).await;
    assert!(reason.contains("it has 1 replica"), "{reason}");
    assert_serves_at_once(
        &client([as_advised(&in_test_mode(first.url()), &reason, "confirm=0")]).await,
    )
    .await;
}
