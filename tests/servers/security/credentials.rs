//! Credentials that expire, own root certificates, client certificates and `#insecure`.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Instant;

use clients::{SOON, connected, ms};
use futures::future::try_join_all;
use harness::{PREFIX, Server, ServerSet, eventually_blocking};
use redquorum::{BuildError, Credentials, Redlock};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;
use tokio::task::block_in_place;

/// Each rotation kills the connections, and the next one waits until every lock has been renewed
/// over new ones.
fn rotate_passwords(callers_runtime: &Runtime) {
    let (cluster, current) = (ServerSet::start(3), Arc::<AtomicU64>::default());
    let set_password = |number: u64| {
        let password = format!(">token-{number}");
        cluster.command(&[
            "ACL",
            "SETUSER",
            "app",
            "on",
            "resetpass",
            &password,
            "~*",
            "&*",
            "+@all",
        ]);
        cluster.command(&["CLIENT", "KILL", "USER", "app"]);
        current.store(number, Ordering::SeqCst);
    };
    cluster.command(&["ACL", "SETUSER", "default", "off"]);
    set_password(0);
    let read = current.clone();
    let caller = std::thread::current().id();
    let builder =
        Redlock::builder().nodes(cluster.urls()).prefix(PREFIX).credentials_provider(move |_| {
            // A provider may block. On the client's thread, this would panic.
            let block = || format!("token-{}", read.load(Ordering::SeqCst));
            let token =
                if std::thread::current().id() == caller { block() } else { block_in_place(block) };
            async { Ok::<_, String>(Credentials::new("app", token)) }
        });
    let redlock = callers_runtime.block_on(connected(builder));
    let requests = try_join_all((0..100).map(|key| redlock.acquire(format!("k{key}"))));
    let guards = callers_runtime.block_on(requests).expect("granted");

    for number in 1..=harness::repeats(3, 20) {
        set_password(number);
        let beyond_any_earlier_ttl = Instant::now() + ms(10_000);
        eventually_blocking(SOON, "every lock is renewed", || {
            guards.iter().all(|guard| {
                guard.is_valid() && Instant::now() + guard.remaining() > beyond_any_earlier_ttl
            })
        });
    }
}

#[test]
fn locks_survive_rotating_passwords() {
    rotate_passwords(&Runtime::new().expect("a runtime"));
}

/// This runtime runs no task outside `block_on`, as if work blocked it.
#[test]
fn locks_survive_rotating_passwords_while_the_callers_runtime_is_blocked() {
    rotate_passwords(&Builder::new_current_thread().enable_all().build().expect("a runtime"));
}

/// The task blocks its thread until the test ends. On the client's thread, it would stop all
/// renewals.
#[test]
fn a_task_that_a_provider_spawns_beside_a_blocked_runtime_stops_no_renewal() {
    let cluster = ServerSet::start(3);
    cluster.command(&["ACL", "SETUSER", "app", "on", ">token", "~*", "&*", "+@all"]);
    let (hand_out, blocked_tasks) = mpsc::channel();
    let caller = std::thread::current().id();
    let builder =
        Redlock::builder().nodes(cluster.urls()).prefix(PREFIX).credentials_provider(move |_| {
            let hand_out = hand_out.clone();
            async move {
                if std::thread::current().id() != caller {
                    let (unblock, unblocked) = mpsc::channel::<()>();
                    let _ =
                        tokio::spawn(
                            async move { hand_out.send(unblock).map(|()| unblocked.recv()) },
                        )
                        .await;
                }
                Ok::<_, String>(Credentials::new("app", "token"))
            }
        });
    let callers_runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let redlock = callers_runtime.block_on(connected(builder));
    let guard = callers_runtime.block_on(clients::held_on_all(&redlock, "k"));

    cluster[0].command(&["CLIENT", "KILL", "USER", "app"]);
    let _unblock = blocked_tasks.recv_timeout(SOON).expect("the provider is called");

    let beyond_any_earlier_ttl = Instant::now() + ms(10_000);
    eventually_blocking(SOON, "the lock is renewed", || {
        Instant::now() + guard.remaining() > beyond_any_earlier_ttl && guard.is_valid()
    });
}

/// The provider keeps a token client with a task, as HTTP and gRPC clients have one.
#[test]
fn a_task_that_a_provider_starts_beside_a_blocked_runtime_lasts_as_long_as_the_client() {
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "app", "on", ">token", "~*", "&*", "+@all"]);
    let (token_client, requests) = tokio::sync::mpsc::unbounded_channel::<oneshot::Sender<&str>>();
    let unstarted = Mutex::new(Some(requests));
    let runtimes = Arc::<Mutex<HashSet<_>>>::default();
    let (kept, used) = (token_client.clone(), runtimes.clone());
    let builder =
        Redlock::builder().node(server.url()).prefix(PREFIX).credentials_provider(move |_| {
            used.lock().unwrap().insert(Handle::current().id());
            if let Some(mut requests) = unstarted.lock().unwrap().take() {
                tokio::spawn(async move {
                    while let Some(request) = requests.recv().await {
                        let _ = request.send("token");
                    }
                });
            }
            let (request, token) = oneshot::channel();
            let _ = kept.send(request);
            async { token.await.map(|token| Credentials::new("app", token)) }
        });
    let blocked = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let redlock = {
        let _context = blocked.enter();
        builder.build_lazy().expect("a client")
    };

    for _ in 0..3 {
        let kill = || server.command(&["CLIENT", "KILL", "USER", "app"]) != redis::Value::Int(0);
        eventually_blocking(SOON, "the client logs in", kill);
    }
    assert_eq!(runtimes.lock().unwrap().len(), 1);

    drop(redlock);
    eventually_blocking(SOON, "the task ends with the client", || token_client.is_closed());
}

/// A provider that is slower than a stalled connection, or than a whole attempt, is called once and
/// not dropped.
#[tokio::test]
async fn a_slow_credentials_provider_still_connects() {
    let server = Server::builder().args(["--requirepass", "token"]).start();
    let calls = Arc::<AtomicU64>::default();
    let counted = calls.clone();
    let builder =
        Redlock::builder().node(server.url()).prefix(PREFIX).credentials_provider(move |_| {
            counted.fetch_add(1, Ordering::SeqCst);
            async {
                tokio::time::sleep(ms(2_500)).await;
                Ok::<_, String>(Credentials::password("token"))
            }
        });

    let impatient = builder.clone().connect_timeout(ms(2_000)).build_lazy();
    let patient = builder.build().await;

    patient.expect("connected with the default timeouts");
    let impatient = impatient.expect("a lazy client");
    let is_up = || impatient.nodes()[0].health == redquorum::Health::Up;
    harness::eventually(SOON, "a later attempt gets the token", is_up).await;
    assert_eq!(calls.load(Ordering::SeqCst), 2);
}

/// A provider's error is the node's reason. Its password does not show, even if the server quotes
/// it.
#[tokio::test]
async fn a_failing_credentials_provider_gives_a_clear_error_without_the_secret() {
    let server =
        harness::StandIn::start(&[harness::Quirk::Lacks("HELLO"), harness::Quirk::Lacks("AUTH")]);
    let secret = Credentials::password("Zebra-Quartz");
    for (result, expected) in
        [(Err("vault is sealed"), "vault is sealed"), (Ok(secret), "authentication")]
    {
        let shown = format!("{result:?}");
        let builder = Redlock::builder()
            .node(server.url())
            .prefix(PREFIX)
            .credentials_provider(move |_| std::future::ready(result.clone()));
        let error = format!(
            "{:#}",
            builder.startup_timeout(clients::FAIL_FAST).build().await.expect_err("no connection")
        );
        assert!(error.contains(expected) && !(shown + &error).contains("Zebra"), "{error}");
    }
}

#[tokio::test]
async fn custom_roots_and_client_certificates_work() {
    if !Server::supports_tls() {
        return harness::skip("needs a server with TLS");
    }
    let (server, other) = (
        Server::builder().tls().args(["--tls-auth-clients", "yes"]).start(),
        Server::builder().tls().start(),
    );
    let pem = |server: &Server, name: &str| {
        std::fs::read(server.ca().with_file_name(name)).expect("a PEM file")
    };
    let to = |url: String| Redlock::builder().node(url).prefix(PREFIX);
    let identified = |url| {
        to(url).tls_client_certificate(pem(&server, "server.pem"), pem(&server, "server.key"))
    };

    for (key, builder) in [
        ("verified", identified(server.url()).tls_root_certificates(pem(&server, "ca.pem"))),
        ("insecure", identified(server.url() + "#insecure")),
    ] {
        builder
            .build()
            .await
            .expect(key)
            .try_acquire(key)
            .await
            .expect(key)
            .release()
            .await
            .expect(key);
    }
    for builder in [
        to(server.url()).tls_root_certificates(pem(&server, "ca.pem")),
        identified(server.url()).tls_root_certificates(pem(&other, "ca.pem")),
    ] {
        let error = format!(
            "{:#}",
            builder.startup_timeout(clients::FAIL_FAST).build().await.expect_err("not trusted")
        );
        assert!(error.to_lowercase().contains("certificate"), "{error}");
    }
    for builder in [
        to(server.url()).tls_root_certificates("not PEM"),
        to(server.url())
            .tls_client_certificate(pem(&server, "server.key"), pem(&server, "server.pem")),
        to(server.url())
            .tls_client_certificate(pem(&server, "server.pem"), pem(&other, "server.key")),
    ] {
        assert!(matches!(builder.build().await, Err(BuildError::MalformedCertificate { .. })));
    }
    let old = to(server.url())
        .tls_client_certificate(include_str!("version1.pem"), pem(&server, "server.key"));
    let error = old.build().await.expect_err("rustls needs version 3").to_string();
    assert!(error.contains("X.509 version 1"), "{error}");
}
