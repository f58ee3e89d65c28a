//! Connecting to a server while it loads its data.

use clients::{SOON, builder, until_waiting};
use harness::{Server, eventually, server_where, skip};
use redquorum::Health;

/// While a command loads data, Redis 7.2+ accepts `PUBLISH`, and fails an assertion if the sender
/// is a subscriber.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_connects_during_a_reload_does_not_crash_the_server() {
    let Some(program) = server_where(|version| version.at_least((7, 2), (u32::MAX, 0))) else {
        return skip("needs Redis 7.2");
    };
    for rule in ["+@all", "-eval", "-@scripting"] {
        let server =
            Server::builder().binary(&program).args(["--enable-debug-command", "yes"]).start();
        server.command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", rule]);
        server.command(&["DEBUG", "POPULATE", "60000"]);
        server.command(&["CONFIG", "SET", "key-load-delay", "1000"]);
        server.command(&["CONFIG", "SET", "loading-process-events-interval-bytes", "1024"]);
        let mut admin = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
        let reload = std::thread::spawn(move || redis::cmd("DEBUG").arg("RELOAD").exec(&mut admin));
        eventually(SOON, "it loads", || {
            server.info("persistence", "loading").as_deref() == Some("1")
        })
        .await;

        let url = server.url_with(Some("app"), Some("secret"), 0);
        let redlock = builder([url]).build_lazy().expect("valid");
        let health = || redlock.nodes().remove(0).health;
        eventually(SOON, "the first attempt ends", || health() != Health::Connecting).await;
        let during = health();
        server.command(&["CONFIG", "SET", "key-load-delay", "0"]);

        assert!(reload.join().unwrap().is_ok(), "{rule}: {}", server.log());
        assert!(during.to_string().contains("LOADING"), "{rule}: {during}");
        eventually(SOON, "it connects", || health() == Health::Up).await;
    }
}

/// The test message then comes from a plain `PUBLISH`.
#[tokio::test]
async fn a_user_without_eval_is_woken() {
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "default", "-eval"]);
    let holder = clients::client([server.url()]).await;
    let waiter = clients::client([server.url()]).await;
    let guard = holder.try_acquire("k").await.expect("free");
    let messages = server.commandstats("publish");
    let release = async {
        until_waiting(&holder, "k", 1).await;
        drop(guard);
    };

    let (next, ()) = tokio::join!(waiter.lock("k").wait(SOON).into_future(), release);

    assert!(next.is_ok() && server.commandstats("publish") == messages + 1, "{next:?}");
}
