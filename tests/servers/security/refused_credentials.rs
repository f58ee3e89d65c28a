//! New credentials that reach a client before its servers know them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use clients::{NEVER, SOON, TTL, builder, connected, ms};
use harness::{Group, LogCapture, Mode, Proxy, Server, Sharded, eventually};
use redquorum::{Credentials, Redlock};

/// A client that logs in as `old`, until the test rotates its credentials to those of `new`.
struct Rotating {
    redlock: Redlock,
    is_rotated: Arc<AtomicBool>,
    provider_calls: Arc<AtomicU64>,
}

impl Rotating {
    async fn start(url: String, servers: &[Server]) -> Self {
        servers.iter().for_each(|server| add_user(server, "old"));
        let is_rotated = Arc::<AtomicBool>::default();
        let provider_calls = Arc::<AtomicU64>::default();
        let (seen, calls) = (is_rotated.clone(), provider_calls.clone());
        let builder = builder([url]).prefix("{locks}:").without_restart_delay().reply_timeout(SOON);
        let builder = builder.credentials_interval(ms(20)).credentials_provider(move |_| {
            calls.fetch_add(1, Ordering::SeqCst);
            let user = if seen.load(Ordering::SeqCst) { "new" } else { "old" };
            std::future::ready(Ok::<_, String>(Credentials::new(user, format!("{user}-password"))))
        });
        Self { redlock: connected(builder).await, is_rotated, provider_calls }
    }

    fn provide(&self, user: &str) {
        self.is_rotated.store(user == "new", Ordering::SeqCst);
    }

    /// Waits until the client knows that its connection is logged in as `user`.
    async fn until_logged_in(&self, servers: &[Server], user: &str) {
        let is_user = || self.connection(servers, "user").is_some_and(|found| found == user);
        eventually(3 * SOON, "the client logs in", is_user).await;
        let calls = || self.provider_calls.load(Ordering::SeqCst);
        let before = calls();
        eventually(SOON, "the client has read the reply", || calls() > before).await;
    }

    /// A field of `CLIENT LIST` for the connection that carries the client's requests.
    fn connection(&self, servers: &[Server], field: &str) -> Option<String> {
        let list = |server: &Server| {
            redis::from_redis_value::<String>(server.command(&["CLIENT", "LIST"]))
        };
        let lists: String = servers.iter().map(|server| list(server).expect("a text")).collect();
        let line = lists.lines().find(|line| line.contains(&self.redlock.client_name()))?;
        line.split(' ')
            .find_map(|pair| Some(pair.strip_prefix(field)?.strip_prefix('=')?.to_owned()))
    }
}

fn add_user(server: &Server, user: &str) {
    server.command(&[
        "ACL",
        "SETUSER",
        user,
        "on",
        &format!(">{user}-password"),
        "~*",
        "&*",
        "+@all",
    ]);
}

fn refused_logins(servers: &[Server]) -> u64 {
    let errors =
        servers.iter().filter_map(|server| server.info("errorstats", "errorstat_WRONGPASS"));
    errors.filter_map(|count| count.strip_prefix("count=")?.parse::<u64>().ok()).sum()
}

/// Keeps the connection busy with tries of a held key and of free ones, while the servers refuse
/// the new credentials.
async fn rotate_under_load(url: String, servers: &[Server]) {
    let client = Rotating::start(url, servers).await;
    let mut guard = client.redlock.acquire("held").await.expect("free");
    let connection = client.connection(servers, "id").expect("connected");
    let tasks: Vec<_> = (0..8)
        .map(|task| {
            let redlock = client.redlock.clone();
            tokio::spawn(async move {
                loop {
                    let (free, held) = tokio::join!(
                        redlock.try_acquire(task.to_string()),
                        redlock.try_acquire("held")
                    );
                    assert!(held.is_err(), "a second holder");
                    free.expect("free").release().await.expect("released");
                }
            })
        })
        .collect();

    client.provide("new");
    let has_failed = || tasks.iter().any(|task| task.is_finished());
    eventually(3 * SOON, "logins are refused", || refused_logins(servers) >= 5 || has_failed())
        .await;
    servers.iter().for_each(|server| add_user(server, "new"));
    client.until_logged_in(servers, "new").await;

    assert!(!has_failed(), "a call has failed");
    let refusals: Vec<_> = servers.iter().map(|server| server.command(&["ACL", "LOG"])).collect();
    assert!(!format!("{refusals:?}").contains(&client.redlock.client_name()), "{refusals:?}");
    assert_eq!(client.connection(servers, "id"), Some(connection));
    guard.extend(TTL).await.expect("still held");
    tasks.iter().for_each(|task| task.abort());
}

/// These servers send no reply to a failed `AUTH` while they have other replies to send.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_credentials_cost_a_busy_client_no_connection_and_no_lock() {
    let Some(program) = harness::server_where(|version| version.at_least((7, 4), (u32::MAX, 0)))
    else {
        return harness::skip("needs Redis 7.4 or newer");
    };
    let server = Server::builder().binary(program).start();
    rotate_under_load(server.url(), std::slice::from_ref(&server)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_credentials_are_tried_on_the_primary_of_a_sentinel_group() {
    let group = Group::stable(2, 1);
    rotate_under_load(group.url(), &group).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_connection_is_replaced_while_the_new_credentials_are_refused() {
    let server = Server::start();
    let cluster = Sharded::start();
    let in_cluster = cluster.as_ref().map(|cluster| (cluster.url() + "?confirm=0", &cluster[..]));
    for (url, servers) in
        [(server.url(), std::slice::from_ref(&server))].into_iter().chain(in_cluster)
    {
        let client = Rotating::start(url, servers).await;
        let mut guard = client.redlock.acquire("held").await.expect("free");

        // The second time, the accepted credentials are not those with which the connection began.
        for (accepted, refused) in [("old", "new"), ("new", "old")] {
            servers.iter().for_each(|server| add_user(server, accepted));
            client.until_logged_in(servers, accepted).await;
            let broken = client.connection(servers, "id");
            servers.iter().for_each(|server| drop(server.command(&["ACL", "DELUSER", refused])));
            client.provide(refused);
            servers
                .iter()
                .for_each(|server| drop(server.command(&["CLIENT", "KILL", "USER", accepted])));

            let is_replaced =
                || client.connection(servers, "id").is_some_and(|id| Some(id) != broken);
            eventually(SOON, "the client reconnects", is_replaced).await;
            clients::all_vote(&client.redlock).await;
            guard.extend(TTL).await.expect("still held");
        }
    }
}

/// Connections that break within a minute would otherwise hide a mistyped password until the old
/// one is removed.
#[tokio::test]
async fn a_reconnection_with_the_last_credentials_is_logged() {
    let (log, _capturing) = LogCapture::start();
    let server = Server::start();
    add_user(&server, "old");
    let is_rotated = Arc::<AtomicBool>::default();
    let seen = is_rotated.clone();
    let builder = builder([server.url()]).credentials_provider(move |_| {
        let password = if seen.load(Ordering::SeqCst) { "mistyped" } else { "old-password" };
        std::future::ready(Ok::<_, String>(Credentials::new("old", password)))
    });
    let _redlock = connected(builder).await;

    is_rotated.store(true, Ordering::SeqCst);
    server.command(&["CLIENT", "KILL", "USER", "old"]);

    eventually(SOON, "a warning", || log.text().contains("credentials were not renewed")).await;
    assert!(log.text().contains("WRONGPASS") && !log.text().contains("mistyped"), "{}", log.text());
}

/// Otherwise the client would lose its locks when the old user is deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_credentials_are_used_although_no_further_connection_is_possible() {
    let obstacles: [fn(&Server, &Proxy); 3] = [
        |server, _| drop(server.command(&["CONFIG", "SET", "maxclients", "1"])),
        |_, link| link.refuse(),
        |_, link| link.slow_connect(NEVER),
    ];
    for obstruct in obstacles {
        let servers = [Server::start()];
        let link = Proxy::start(&servers[0]);
        let client = Rotating::start(link.url(), &servers).await;
        let mut guard = client.redlock.acquire("held").await.expect("free");
        add_user(&servers[0], "new");

        obstruct(&servers[0], &link);
        client.provide("new");
        client.until_logged_in(&servers, "new").await;
        servers[0].command(&["ACL", "DELUSER", "old"]);

        guard.extend(TTL).await.expect("still held");
    }
}

#[tokio::test]
async fn a_network_cut_is_not_logged_as_a_failed_renewal_of_credentials() {
    let (log, _capturing) = LogCapture::start();
    let servers = [Server::start()];
    let link = Proxy::start(&servers[0]);
    let client = Rotating::start(link.url(), &servers).await;
    add_user(&servers[0], "new");

    link.replies(Mode::Hold);
    link.refuse();
    client.provide("new");
    let has_sent = || client.connection(&servers, "user").as_deref() == Some("new");
    eventually(SOON, "the client sends the new login", has_sent).await;
    link.reset();
    link.pass();
    link.accept();

    clients::all_vote(&client.redlock).await;
    assert!(!log.text().contains("credentials were not renewed"), "{}", log.text());
}
