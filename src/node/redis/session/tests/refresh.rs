//! An open connection whose host name or credentials change.

use super::*;
use crate::config::{Credentials, CredentialsProvider};
use crate::node::redis::connect::dns::Peer;
use crate::node::topology::Endpoint;
use crate::protocol::nodes::reconnect::NAME_EVERY;

/// The connection ends once its host name resolves elsewhere, even though the old server still
/// runs.
#[tokio::test(start_paused = true)]
async fn a_connection_closes_when_its_host_name_resolves_elsewhere() {
    for (address, moves) in [([192, 0, 2, 1], true), ([127, 0, 0, 1], false)] {
        let mut fixture = Fixture::new();
        let (link, server) = link().await;
        tokio::spawn(serve(server, |_| "+PONG\r\n".into()));
        let addresses = vec![(address, 6379).into()];
        // This host resolves without the resolver's thread, for which the paused clock would not
        // wait.
        let name = Endpoint::new("127.0.0.1", 6379).unwrap();
        let peer = Some(Peer { name, addresses, unanswered: None });

        let Fixture { inbox, history, settings, shutdown, .. } = &mut fixture;
        let mut running = pin!(
            Session::new(
                inbox,
                Link { connected: Connected { peer, ..link.connected }, ..link },
                history,
                settings
            )
            .run(shutdown)
        );
        let ended = tokio::time::timeout(10 * NAME_EVERY, &mut running).await.ok();

        let told = ended.map(|ended| match ended {
            Ended::Left(error) => error.contains("another address"),
            _ => false,
        });
        assert_eq!(told, moves.then_some(true), "{address:?}");
    }
}

/// An open connection authenticates again when the provider's credentials change, and only if they
/// pass a trial.
#[tokio::test]
async fn changed_credentials_are_sent() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::parse(&format!("redis://{}", listener.local_addr().unwrap())).unwrap();
    tokio::spawn(async move {
        while let Ok((trial, _)) = listener.accept().await {
            serve(trial, |command| {
                if command == "AUTH app token-1" { "-WRONGPASS no\r\n" } else { "+OK\r\n" }.into()
            })
            .await;
        }
    });

    let Fixture { inbox, history, settings, shutdown, .. } = &mut Fixture::new();
    let calls = AtomicU64::new(0);
    settings.connection.credentials_interval = Duration::from_millis(1);
    settings.connection.credentials = Some(CredentialsProvider(Arc::new(move |_| {
        let token = format!("token-{}", calls.fetch_add(1, Ordering::Relaxed) / 2);
        Box::pin(async { Ok(Credentials::new("app", token)) })
    })));

    let (link, server) = link().await;
    let (sender, logins) = futures::channel::mpsc::unbounded();
    tokio::spawn(serve(server, move |command| {
        if command.starts_with("AUTH") {
            let _ = sender.unbounded_send(command.to_owned());
        }
        "+OK\r\n".into()
    }));

    let logins: Vec<_> = tokio::select! {
        _ = Session::new(inbox, Link { address, ..link }, history, settings).run(shutdown) => panic!("given up"),
        logins = logins.take(2).collect() => logins,
    };

    assert_eq!(logins, ["AUTH app token-0", "AUTH app token-2"]);
}
