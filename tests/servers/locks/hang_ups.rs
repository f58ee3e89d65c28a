//! Two web services credit one account, while some of their callers hang up during the commit.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{MethodRouter, post};
use clients::{SOON, connected, keys_left, ms, until_waiting};
use harness::{PREFIX, ServerSet, eventually, prefixed};
use redquorum::{Error, Redlock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

const KEY: &str = "account";
const ROUNDS: u64 = 6;

#[derive(Default)]
struct Account {
    balance: u64,
    reads: u64,
    commits: u64,
    /// While this is set, commits stay under way.
    is_stalled: bool,
}

/// Like a database server, it finishes a commit that it has received, even if nobody waits for the
/// reply.
#[derive(Clone, Default)]
struct Store(watch::Sender<Account>);

impl Store {
    async fn credit(self, amount: u64) -> Result<(), Error> {
        let balance = self.0.borrow().balance;
        self.0.send_modify(|account| account.reads += 1);
        let commit = tokio::spawn(async move {
            self.until(|account| !account.is_stalled).await;
            self.0.send_modify(|account| {
                account.balance = balance + amount;
                account.commits += 1;
            });
        });
        commit.await.expect("committed");
        Ok(())
    }

    async fn until(&self, condition: impl FnMut(&Account) -> bool) {
        timeout(SOON, self.0.subscribe().wait_for(condition))
            .await
            .expect("in time")
            .expect("the store");
    }
}

#[derive(Clone)]
struct Service {
    redlock: Redlock,
    store: Store,
    /// Each running handler has a clone.
    handlers: Arc<()>,
}

async fn with_run(State(service): State<Arc<Service>>, Path(amount): Path<u64>) -> StatusCode {
    let Service { redlock, store, handlers: _running } = (*service).clone();
    status(redlock.lock(KEY).run(async move |_guard| store.credit(amount).await).await)
}

async fn with_run_to_completion(
    State(service): State<Arc<Service>>,
    Path(amount): Path<u64>,
) -> StatusCode {
    let Service { redlock, store, handlers: _running } = (*service).clone();
    status(
        redlock.lock(KEY).run_to_completion(async move |_guard| store.credit(amount).await).await,
    )
}

fn status(result: Result<(), Error>) -> StatusCode {
    if result.is_ok() { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR }
}

async fn send_credit(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("connected");
    let request =
        b"POST /credit/1 HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    stream.write_all(request).await.expect("sent");
    stream
}

/// In each round, one service's caller hangs up during its commit, while the other's waits for the
/// lock. Returns how many committed credits the balance lacks.
async fn lost_credits(handler: MethodRouter<Arc<Service>>) -> u64 {
    let (servers, store) = (ServerSet::start(3), Store::default());
    let mut services = Vec::new();
    for _ in 0..2 {
        let redlock = connected(Redlock::builder().nodes(servers.urls()).prefix(PREFIX)).await;
        let service = Arc::new(Service { redlock, store: store.clone(), handlers: Arc::default() });
        let app =
            Router::new().route("/credit/{amount}", handler.clone()).with_state(service.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        services.push((service, listener.local_addr().expect("an address")));
        tokio::spawn(axum::serve(listener, app).into_future());
    }

    for round in 0..ROUNDS {
        services.reverse();
        let [(first, first_address), (_, second_address)] = &services[..] else { unreachable!() };
        store.0.send_modify(|account| account.is_stalled = true);
        let impatient = send_credit(*first_address).await;
        store.until(|account| account.reads == 2 * round + 1).await;
        servers.key_on_all(&prefixed(KEY), SOON).await;
        let mut patient = send_credit(*second_address).await;
        until_waiting(&first.redlock, KEY, 1).await;

        drop(impatient);
        eventually(SOON, "axum drops the handler", || Arc::strong_count(&first.handlers) == 1)
            .await;
        // If the lock was released, the waiter gets it now, and reads the old balance.
        let _ = timeout(ms(300), store.until(|account| account.reads == 2 * round + 2)).await;
        store.0.send_modify(|account| account.is_stalled = false);

        let mut response = String::new();
        patient.read_to_string(&mut response).await.expect("a response");
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        store.until(|account| account.commits == 2 * round + 2).await;
        eventually(SOON, "the lock is free", || keys_left(&servers) == 0).await;
    }

    let account = store.0.borrow();
    println!("{} credits were committed, and the balance is {}", account.commits, account.balance);
    account.commits - account.balance
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_that_hang_up_cost_updates_with_run_but_not_with_run_to_completion() {
    assert_ne!(lost_credits(post(with_run)).await, 0, "the control lost nothing");
    assert_eq!(lost_credits(post(with_run_to_completion)).await, 0);
}
