//! The call of a credentials provider, which may outlast the connection attempt that began it.

use std::fmt;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::node::redis::address::Address;
use crate::node::redis::settings::Settings;
use crate::protocol::message::ServerMessage;

/// A call that takes longer is taken to hang, and is dropped.
const MAX_FETCH_TIME: Duration = Duration::from_secs(60);

/// At most one call in progress. If each attempt began its own, a provider that is slower than an attempt would never finish,
/// nor fill its cache.
#[derive(Default)]
pub(super) struct Fetch(Option<BoxFuture<'static, Result<Address, ServerMessage>>>);

impl Fetch {
    /// The node's address with the result of the call in progress, or else of a new one.
    pub(super) async fn address(&mut self, settings: &Settings) -> Result<Address, ServerMessage> {
        let call = self.0.get_or_insert_with(|| {
            let hangs =
                |_| Err(format!("the credentials provider has not returned in {MAX_FETCH_TIME:?}").into());
            let limited = tokio::time::timeout(MAX_FETCH_TIME, settings.current_address());
            limited.map(move |result| result.unwrap_or_else(hangs)).boxed()
        });
        let address = call.await;
        self.0 = None;
        address
    }
}

impl fmt::Debug for Fetch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fetch").field("in_progress", &self.0.is_some()).finish()
    }
}
