//! Passwords are never shown: not in errors, not in debug output, not in any log line, not even at
//! level `trace`.

use std::time::Duration;

use clients::{SOON, builder, ms, until_votes};
use harness::LogCapture;
use harness::{Proxy, Server, ServerSet};
use redquorum::{IntoNode, Outcome, Redlock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SECRET: &str = "S3ntinel";

/// All texts that a client gives about itself and about its errors.
async fn exercise(logs: &LogCapture, redlock: &Redlock) {
    logs.note(format!("{redlock:?} {:?}", redlock.nodes()));
    redlock.nodes().iter().for_each(|node| logs.note(node));
    let seen = redlock.inspect("k").await;
    logs.note(format!("{seen:?}"));
    seen.iter().for_each(|seen| logs.note(seen));
    let request = redlock.lock("k");
    logs.note(format!("{request:?}"));
    match request.without_waiting().await {
        Ok(mut guard) => {
            logs.note(format!("{guard:?} {:?} {}", guard.report(), guard.report()));
            logs.note(format!("{:?}", guard.extend(clients::TTL).await));
            logs.note(format!("{:?}", guard.extend(Duration::MAX).await));
            if let Ok(parts) = guard.into_parts().await {
                logs.note(format!("{parts:?}"));
                match redlock.resume(parts).await {
                    Ok(guard) => logs.note(format!("{:?}", guard.release().await)),
                    Err(error) => logs.note(format!("{error:#} {error:?}")),
                }
            }
        }
        Err(error) => logs.note(format!("{error:#} {error:?} {error:#?}")),
    }
    if let Err(error) = redlock.lock("k").wait(ms(50)).await {
        logs.note(format!("{error:#} {error:?}"));
    }
}

/// There are wrong hosts, wrong passwords, servers without HELLO that repeat its arguments, refused
/// and broken connections. The client logs and counts them all. The password is in none of these
/// texts, nor in the labels of metrics.
///
/// The test uses one thread, so that it gets all log lines of the client's tasks.
#[tokio::test]
async fn passwords_never_appear_in_output() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let counting = metrics::set_default_local_recorder(&recorder);
    let metrics = recorder.handle();
    let (logs, listening) = LogCapture::start();
    let cluster = ServerSet::start_with(4, |i| {
        let server =
            Server::builder().args(["--requirepass", if i == 1 { "another" } else { SECRET }]);
        if i == 2 { server.args(["--rename-command", "HELLO", ""]) } else { server }
    });
    let proxy = Proxy::start(&cluster[3]);
    let url = |port: u16, user: Option<&str>| cluster[0].url_at(port, user, Some(SECRET), 0);
    let nodes = [
        url(cluster[0].port(), None),
        url(cluster[1].port(), None),
        url(cluster[2].port(), None),
        url(proxy.port(), None),
        url(cluster[0].port(), Some("nobody")).replace("127.0.0.1", "localhost"),
        url(1, Some("user")),
        format!("redis://user:{SECRET}@no-such-host.invalid:6379"),
    ];

    let building = builder(nodes.clone()).client_name("client");
    logs.note(format!("{building:?} {:?}", nodes[0].as_str().into_node()));
    let redlock = building.build_lazy().expect("a lazy client");
    tokio::time::sleep(ms(500)).await;
    exercise(&logs, &redlock).await;
    proxy.reset();
    exercise(&logs, &redlock).await;
    redlock.close(ms(200)).await;
    exercise(&logs, &redlock).await;

    let strict = builder(nodes[4..].to_vec()).connect_timeout(ms(300)).build().await;
    logs.note(format!("{strict:?} {:#}", strict.as_ref().expect_err("no quorum")));
    let working = builder([nodes[0].clone()]).build().await.expect("one node");
    until_votes(&working, |outcomes| outcomes[0] == Outcome::Granted).await;
    exercise(&logs, &working).await;
    // A wait in the queue logs the most.
    let held = working.acquire("held").await.expect("free");
    logs.note(format!("{:?}", working.lock("held").wait(ms(300)).await.map(drop)));
    drop(held);
    cluster[0].command(&["CONFIG", "SET", "requirepass", "changed"]);
    cluster[0].command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    until_votes(&working, |outcomes| matches!(outcomes[0], Outcome::NotSent(_))).await;
    tokio::time::sleep(ms(300)).await;
    exercise(&logs, &working).await;
    for malformed in [
        format!("redis://user:{SECRET}@host:port"),
        format!("redis://user:{SECRET}@host:6379/x"),
        format!("{SECRET}@host"),
        format!("redis://:{SECRET}@"),
        format!("redis://user:{SECRET}@ho st"),
        format!("rediss://user:{SECRET}@host:99999"),
        format!("redis+unix:///tmp/socket?pass={SECRET}&db=x"),
        format!("redis://host?password={SECRET}"),
        format!("ftp://user:{SECRET}@host"),
    ] {
        let error = builder([malformed.clone()]).build_lazy().map(drop);
        logs.note(format!("{error:?}"));
        if let Err(error) = error {
            logs.note(error);
        }
    }
    drop((listening, counting));
    let labels = metrics.render();
    assert!(labels.contains("redquorum_node_up{node=\"127.0.0.1:"), "{labels}");
    logs.note(labels);

    let heard = logs.text();
    let shows: Vec<_> = heard.lines().filter(|line| line.contains(SECRET)).collect();
    assert!(shows.is_empty(), "{shows:#?}");
    // The log lines were really collected: each kind of fault is among them.
    for said in [
        "connected",
        "not connected",
        "WRONGPASS",
        "refused",
        "malformed",
        "acquire",
        "TRACE",
        "DEBUG",
    ] {
        assert!(heard.contains(said), "{said:?} was never said:\n{heard}");
    }
}

/// A password with special characters of a URL works, and is hidden as well.
#[tokio::test]
async fn percent_encoded_passwords_are_hidden_too() {
    let password = "S3nt:@/inel %41";
    let (logs, _listening) = LogCapture::start();
    let cluster = ServerSet::start_with(2, |i| {
        let server =
            Server::builder().args(["--requirepass", if i == 0 { password } else { "another" }]);
        if i == 1 { server.args(["--rename-command", "HELLO", ""]) } else { server }
    });

    let good =
        builder([cluster[0].url_with(None, Some(password), 0)]).build().await.expect("one node");
    exercise(&logs, &good).await;
    let bad = builder([cluster[1].url_with(None, Some(password), 0)])
        .connect_timeout(ms(300))
        .build()
        .await;
    logs.note(format!("{bad:?} {}", bad.as_ref().expect_err("no quorum")));
    assert!(good.close(SOON).await);

    let heard = logs.text();
    for secret in [password, "S3nt", "inel %41", "S3nt%3A"] {
        assert!(!heard.contains(secret), "{secret:?} shows:\n{heard}");
    }
}

/// A server without AUTH repeats its arguments, and cuts long ones short. No part of the password
/// is shown.
#[tokio::test]
async fn a_truncated_password_echoed_by_the_server_is_masked() {
    let password = "S3ntinel".repeat(40);
    let (logs, _listening) = LogCapture::start();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let port = listener.local_addr().expect("an address").port();
    let repeated = password[..100].to_owned();
    let server = tokio::spawn(async move {
        loop {
            let Ok((mut stream, _)) = listener.accept().await else { return };
            let mut request = [0; 4096];
            while stream.read(&mut request).await.is_ok_and(|read| read > 0) {
                let line = format!(
                    "-ERR unknown command 'AUTH', with args beginning with: '{repeated}' \r\n"
                );
                let _ = stream.write_all(line.repeat(8).as_bytes()).await;
            }
        }
    });

    let nodes = [format!("redis://:{password}@127.0.0.1:{port}")];
    let built = builder(nodes).build().await;

    let error = built.expect_err("no node");
    logs.note(format!("{error:#} {error:?}"));
    assert!(format!("{error:#}").contains("authentication failed"), "{error:#}");
    assert!(!logs.text().contains(SECRET), "{}", logs.text());
    server.abort();
}
