//! A provider that logs each call, and can hold back its replies. It replies with the call's
//! number.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use tokio::sync::watch;

/// Long enough that two holders would work on the same item.
pub const LATENCY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct Call {
    /// The path and the body.
    pub request: String,
    pub idempotency_key: Option<String>,
}

pub struct Provider {
    pub url: String,
    calls: Mutex<Vec<Call>>,
    /// The numbers of the calls that get no reply for now.
    held: watch::Sender<BTreeSet<usize>>,
}

impl Provider {
    pub async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let provider =
            Arc::new(Self { url, calls: Mutex::default(), held: watch::Sender::default() });
        let routes = axum::Router::new().fallback(reply).with_state(provider.clone());
        tokio::spawn(axum::serve(listener, routes).into_future());
        provider
    }

    pub fn calls(&self) -> Vec<Call> {
        self.calls.lock().expect("no panic").clone()
    }

    /// Holds back the replies to the next `count` calls.
    pub fn hold_next(&self, count: usize) {
        let next = self.calls().len();
        self.held.send_replace((next..next + count).collect());
    }

    pub fn holds_all(&self) -> bool {
        let received = self.calls().len();
        self.held.borrow().iter().all(|number| *number < received)
    }

    pub fn release(&self) {
        self.held.send_modify(BTreeSet::clear);
    }

    pub fn release_only(&self, path: &str) {
        let calls = self.calls();
        self.held
            .send_modify(|held| held.retain(|number| !calls[*number].request.starts_with(path)));
    }
}

async fn reply(
    provider: State<Arc<Provider>>,
    path: Uri,
    headers: HeaderMap,
    body: String,
) -> String {
    let idempotency_key =
        headers.get("Idempotency-Key").map(|key| key.to_str().expect("text").to_owned());
    let number = {
        let mut calls = provider.calls.lock().expect("no panic");
        calls.push(Call { request: format!("{path} {body}"), idempotency_key });
        calls.len() - 1
    };
    provider
        .held
        .subscribe()
        .wait_for(|held| !held.contains(&number))
        .await
        .expect("the provider lives");
    tokio::time::sleep(LATENCY).await;
    number.to_string()
}
