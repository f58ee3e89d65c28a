//! The client of the provider, which charges cards, sends mail and quotes prices. No transaction
//! can undo its calls.
//!
//! The provider is a stand-in: see `bin/stand_in_provider.rs`.

use reqwest::{Client, Url};

#[derive(Clone)]
pub struct Provider {
    client: Client,
    url: String,
}

impl Provider {
    pub fn new(url: &str) -> anyhow::Result<Self> {
        let url = Url::parse(url)?.as_str().trim_end_matches('/').to_owned();
        Ok(Self { client: Client::new(), url })
    }

    /// Returns a receipt. After a crash or a timeout, the next holder repeats the call. So derive
    /// `key` from the work, never from the attempt: the provider ignores a key that it has seen.
    pub async fn post(&self, path: &str, key: &str, body: String) -> reqwest::Result<String> {
        let request =
            self.client.post(format!("{}/{path}", self.url)).header("Idempotency-Key", key);
        request.body(body).send().await?.error_for_status()?.text().await
    }

    pub async fn quote(&self, product: i64) -> reqwest::Result<String> {
        let request = self.client.get(format!("{}/quotes/{product}", self.url));
        request.send().await?.error_for_status()?.text().await
    }
}
