//! Calls the credentials provider. A call may continue after the connection attempt that started
//! it.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::hazard::{Details, Hazard};
use crate::node::redis::address::Address;
use crate::node::redis::settings::Settings;
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::nodes::reconnect::Failed;

/// The time after which a provider call is considered hung, and is cancelled.
pub(in crate::node::redis) const MAX_FETCH_TIME: Duration = Duration::from_secs(60);

/// The provider call in progress, shared by successive connection attempts. If each attempt
/// restarted it, a provider slower than the connect timeout would never finish.
#[derive(Default)]
pub(super) struct Fetch(Option<BoxFuture<'static, Result<Address, ServerMessage>>>);

impl Fetch {
    /// Returns the node's address with fresh credentials. Resumes the call in progress, if there is
    /// one. The provider reports no progress, so only the attempt's whole `timeout` applies to it.
    pub(super) async fn address(
        &mut self,
        settings: &Settings,
        timeout: Duration,
    ) -> Result<Address, Failed> {
        let call = self.0.get_or_insert_with(|| {
            let hangs = |_| {
                Err(format!("the credentials provider has not returned in {MAX_FETCH_TIME:?}")
                    .into())
            };
            let limited = tokio::time::timeout(MAX_FETCH_TIME, settings.current_address());
            limited.map(move |result| result.unwrap_or_else(hangs)).boxed()
        });
        let Ok(address) = tokio::time::timeout(timeout, call).await else {
            let reason = format!(
                "no connection within {timeout:?} (the credentials provider has not returned)"
            );
            return Err(Failed::away(reason).with_fault(NodeFault::Timeout));
        };
        self.0 = None;
        address.map_err(Failed::refused)
    }
}

/// Reports that a connection goes on with earlier credentials. It loses its locks if those are
/// removed.
pub(in crate::node::redis) fn warn_not_renewed(settings: &Settings, why: &str) {
    Hazard::StaleCredentials
        .report(Details { why: Some(why), ..settings.details() }, "credentials were not renewed");
}
