//! A flush that the server does not report, or that the client may not see.

use clients::{SOON, all_count, until_status};
use harness::Quirk::{Lacks, Rejects};
use harness::{Server, StandIn};
use redquorum::NodeVote;

use super::*;

/// Adds a user with these rules, and returns its address.
fn user(server: &Server, rules: &[&str]) -> String {
    server.command(&[&["ACL", "SETUSER", "app", "on", ">secret", "allchannels"], rules].concat());
    server.url_with(Some("app"), Some("secret"), 0)
}

#[tokio::test]
async fn a_flush_gives_no_second_holder_on_a_server_without_tracking() {
    for profile in [&[Lacks("HELLO")], &[Rejects(&["TRACKING", "CACHING"], "ERR not here")]] {
        let node = StandIn::start(profile);
        let (holder, rival) = (client([node.url()]).await, client([node.url()]).await);
        assert_serves(&rival).await;
        let guard = holder.acquire("k").await.expect("free");

        node.server.command(&["FLUSHALL"]);
        assert_no_second_holder(&guard, &rival).await;
    }
}

#[tokio::test]
async fn a_user_who_may_not_use_the_marker_is_refused_until_the_acl_allows_it() {
    for rules in [["~locks:k", "+@all"], ["~other:*", "+@all"]] {
        let server = Server::start();
        let url = user(&server, &rules);
        let reason = refusal(builder([&url])).await;
        assert!(reason.contains("redquorum:node") && reason.contains("ACL"), "{reason}");
        assert!(!reason.contains("restart_delay"), "{reason}");

        let lazy = builder([&url]).build_lazy().expect("valid settings");
        until_status(&lazy, SOON, "it is refused", |votes| votes == [NodeVote::Unsafe]).await;
        server.command(&["ACL", "SETUSER", "app", "~*"]);
        until_status(&lazy, SOON, "it votes", all_count).await;
        assert_serves(&lazy).await;
    }
}

#[tokio::test]
async fn a_user_who_cannot_date_a_marker_is_refused() {
    let server = Server::builder().just_started().start();
    let reason = refusal(builder([user(&server, &["~*", "+@all", "-time"])])).await;
    assert!(reason.contains("TIME"), "{reason}");
}
