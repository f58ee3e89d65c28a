//! Keeps asking the seeds whether a connection's server is still the primary (rule G6).

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant as TokioInstant;

use super::discovery::Locator;
use super::seed::Server;
use crate::node::redis::address::Address;
use crate::node::redis::settings::Settings;
use crate::protocol::nodes::group::discovery::recheck_pause;

/// How a connection's server was found.
#[derive(Clone, Debug)]
pub(crate) struct Discovered {
    pub(crate) locator: Arc<Locator>,
    pub(crate) primary: Server,
}

/// Checks with the seeds whether one connection's primary has been replaced.
pub(crate) struct Watch<'a> {
    settings: &'a Settings,
    discovered: Discovered,
    connected: TokioInstant,
    last_check: TokioInstant,
    is_failing: bool,
    /// Resolves to whether the primary is replaced.
    search: Option<BoxFuture<'a, bool>>,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(settings: &'a Settings, discovered: Discovered) -> Self {
        let now = TokioInstant::now();
        Self {
            settings,
            discovered,
            connected: now,
            last_check: now,
            is_failing: false,
            search: None,
        }
    }

    /// Starts a search if one is due: continuously while the primary `is_failing`, and periodically
    /// otherwise. Call [`Watch::poll_replaced`] afterwards.
    pub(crate) fn tick(&mut self, address: &Address, is_failing: bool) {
        if std::mem::replace(&mut self.is_failing, is_failing) != is_failing {
            self.search = None;
        }
        let is_due = self.last_check.elapsed() >= recheck_pause(self.last_check - self.connected);
        if self.search.is_some() || !(is_failing || is_due) {
            return;
        }
        let settings = self.settings;
        let Discovered { locator, primary } = self.discovered.clone();
        let address = address.clone();
        self.search = Some(if is_failing {
            async move {
                locator.redirect_to(locator.successor(settings, &address, &primary).await);
                true
            }
            .boxed()
        } else {
            async move { locator.is_overruled(settings, &address, &primary).await }.boxed()
        });
    }

    /// Whether the session should disconnect because the seeds no longer name this server as the
    /// primary.
    pub(crate) fn poll_replaced(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(Poll::Ready(is_replaced)) =
            self.search.as_mut().map(|search| search.poll_unpin(cx))
        else {
            return false;
        };
        self.search = None;
        self.last_check = TokioInstant::now();
        is_replaced
    }
}
