//! Drives a node's connection attempts. [`Attempt`] decides each step, and [`visit`] performs it.

pub(super) mod credentials;
pub(super) mod exchange;
pub(super) mod pushes;
mod visit;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::select;
use tokio::time::Instant;

use self::credentials::{Fetch, warn_not_renewed};
pub(super) use self::visit::Link;
use self::visit::Visit;
use super::address::Address;
use super::address_check;
use super::connect::Dialer;
use super::connect::dns::Resolver;
use super::connect::events::next_event;
use super::group::discovery::Locator;
use super::probe::findings::Findings;
use super::settings::Settings;
use crate::config::LONGEST_CONNECT;
use crate::protocol::nodes::address_check::CheckResult;
use crate::protocol::nodes::attempt::{Attempt, Event, Past};
use crate::protocol::nodes::judge::AddressCheck;
use crate::protocol::nodes::reconnect::Failed;

/// Opens the connections to one node. It keeps what outlasts an attempt, such as a slow lookup.
#[derive(Default)]
pub(super) struct Connector {
    dialer: Dialer,
    resolver: Resolver,
    credentials: Fetch,
    locator: Option<Arc<Locator>>,
    pub(super) past: Past,
}

impl Connector {
    pub(super) fn new(settings: &Settings) -> Self {
        let address = &settings.address;
        let locator =
            address.topology().discovery.clone().map(|seeds| Arc::new(Locator::new(seeds)));
        Self { dialer: Dialer::for_node(address), locator, ..Self::default() }
    }

    /// Makes one attempt. `old_login` has the credentials that the last connection's server has
    /// last accepted.
    pub(super) async fn connect(
        &mut self,
        settings: &Settings,
        findings: &mut Findings,
        old_login: Option<&Address>,
    ) -> Result<Link, Failed> {
        let started = Instant::now();
        let timeout = settings.connect_timeout.unwrap_or(LONGEST_CONNECT);
        let newest = self.credentials.address(settings, timeout).await?;
        let old_login = old_login.filter(|old| old.credentials() != newest.credentials());

        let mut visit = Visit::new(settings, self.locator.as_ref(), self.past.name.is_none());
        let mut attempt =
            Attempt::new(&mut self.past, timeout, settings.stall_timeout(), old_login.is_some());
        let mut interruption = pending().boxed();

        let mut link = loop {
            let login = visit.address(attempt.refusal().and(old_login).unwrap_or(&newest));
            let step = visit.perform(
                &attempt,
                &login,
                self.resolver.is_pending(),
                &mut self.dialer,
                findings,
            );
            let step =
                select(step.boxed(), &mut interruption).map(|first| first.factor_first().0).boxed();
            let name = login.endpoint();
            let event = next_event(&attempt, started, &self.resolver, name.as_ref(), step).await;

            match event {
                Event::Found(..) => interruption = visit.interruption(&login).fuse().boxed(),
                Event::Resolved(_) => visit.unread.note_progress(),
                _ => {}
            }
            attempt
                .handle(event, started.elapsed())
                .map_err(|failed| visit.explain(failed, &login))?;
            if let Some(link) = visit.link.take() {
                break link;
            }
        };

        if let Some(refusal) = attempt.refusal() {
            warn_not_renewed(settings, &link.address.redact(&refusal.reason));
        }
        if attempt.target().requires_run_id()
            && let Some(peer) = &mut link.connected.peer
        {
            tracing::warn!(
                node = %settings.node, address = %settings.address.name(),
                "the name was not resolved in time: reconnected to the same server at its last address"
            );
            peer.unanswered = Some(self.resolver.clone());
        }

        if findings.judge().address_check() == AddressCheck::BeforeUse {
            // A check that used up the attempt's time would keep a distant client from starting.
            let limit = timeout.saturating_sub(started.elapsed()) / 2;
            check_address(&mut link, settings, findings, limit).await?;
        }
        Ok(link)
    }
}

/// Looks for other servers behind the address of a new connection, which carries no locks yet.
async fn check_address(
    link: &mut Link,
    settings: &Settings,
    findings: &mut Findings,
    limit: Duration,
) -> Result<(), Failed> {
    findings.begin_address_check();
    let Link { connected, address, .. } = link;
    let check = address_check::run(settings, address, &connected.connection, limit);
    let result = connected.io.run(check.boxed()).await;
    if result == CheckResult::Unclear {
        return Err(Failed::away("the server changed during the check of its address".into()));
    }
    findings.handle_address_check(result);
    Ok(())
}
