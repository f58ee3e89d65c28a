//! Keeps one connection confirmed.

use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use redis::RedisResult;
use tokio::time::Instant as TokioInstant;

use super::confirm::{Kind, Verdict, confirm};
use crate::node::redis::handshake::Link;
use crate::node::redis::settings::Settings;
use crate::protocol::group::{ACK_TIMEOUT, Confirmation, Schedule};
use crate::protocol::message::ServerMessage;

/// Why the session should end.
pub(crate) enum Leave {
    /// Another server is the primary.
    Replaced,
    /// Confirmations keep failing, and a new connection may reach another server. The cause has been logged.
    Unconfirmed(ServerMessage),
}

/// The confirmations of one connection. Dropping it ends the node's confirmation.
pub(crate) struct Monitor<'a> {
    settings: &'a Settings,
    acks: u8,
    schedule: Schedule,
    confirmation: Confirmation,
    /// Why the last confirmation failed.
    failure: Option<ServerMessage>,
    job: Option<BoxFuture<'a, RedisResult<Verdict>>>,
    blocked_until: TokioInstant,
}

impl<'a> Monitor<'a> {
    /// Publishes the handshake's confirmation. `None` if the node needs none.
    pub(crate) fn new(settings: &'a Settings, link: &Link) -> Option<Self> {
        let (acks, first) =
            settings.address.topology().required_acks().zip(link.negotiated.confirmation.clone())?;
        let mut monitor = Self {
            settings,
            acks,
            schedule: Schedule::new(settings.connection.probe_interval, settings.clock.now()),
            confirmation: Confirmation::default(),
            failure: None,
            job: None,
            blocked_until: TokioInstant::now(),
        };
        monitor.handle_verdict(first);
        Some(monitor)
    }

    /// Until when `WAIT` may have held up other commands. That time is neither a round trip nor silence.
    pub(crate) fn blocked_until(&self) -> TokioInstant {
        self.blocked_until
    }

    /// Whether confirmations suggest that another server may be the primary.
    pub(crate) fn should_search(&self) -> bool {
        self.schedule.should_search(self.settings.clock.now())
    }

    /// Requests are about to be sent. Poll before sending them.
    pub(crate) fn before_requests(&mut self, link: &Link) {
        self.schedule.handle_requests(self.settings.clock.now());
        self.confirm_if_due(link);
    }

    /// Starts what is due. Poll afterwards.
    pub(crate) fn tick(&mut self, link: &Link) -> Result<(), Leave> {
        self.confirm_if_due(link);
        let now = self.settings.clock.now();
        if self.schedule.is_failing(now) {
            let reason = self.failure.clone().unwrap_or_else(|| "the primary does not reply".into());
            self.publish(Some(reason.clone()));
            if link.discovered.is_none() && self.schedule.should_reconnect(now) {
                return Err(Leave::Unconfirmed(reason));
            }
        }
        Ok(())
    }

    /// Sends a new confirmation and applies a finished one. Must be called before the replies behind it are counted.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Result<(), Leave> {
        let Some(Poll::Ready(result)) = self.job.as_mut().map(|job| job.poll_unpin(cx)) else {
            return Ok(());
        };
        (self.job, self.blocked_until) = (None, TokioInstant::now());
        match result {
            Ok(Err(refusal)) if refusal.kind == Kind::NotPrimary => return Err(Leave::Replaced),
            Ok(verdict) => self.handle_verdict(verdict),
            // The session notices a broken connection by itself.
            Err(_) => self.schedule.handle_result(false, self.settings.clock.now()),
        }
        Ok(())
    }

    fn confirm_if_due(&mut self, link: &Link) {
        if self.schedule.poll_due(self.settings.clock.now()) {
            let (settings, acks) = (self.settings, self.acks);
            let (connection, address) = (link.connected.connection.clone(), link.address.clone());
            if self.job.is_none() {
                self.blocked_until = TokioInstant::now() + ACK_TIMEOUT;
            }
            self.job = Some(async move { confirm(&connection, settings, &address, acks).await }.boxed());
        }
    }

    fn handle_verdict(&mut self, verdict: Verdict) {
        self.schedule.handle_result(verdict.is_ok(), self.settings.clock.now());
        self.failure =
            verdict.map(|confirmation| self.confirmation = confirmation).err().map(|refusal| refusal.reason);
        self.publish(self.failure.clone());
    }

    /// Publishes the confirmation, or the `failure` once the confirmation has expired. Logs each change between the two.
    fn publish(&mut self, failure: Option<ServerMessage>) {
        let Settings { node, node_table, clock, address, .. } = self.settings;
        let unconfirmed = failure.filter(|_| clock.now() >= self.confirmation.until);
        let confirmation = if unconfirmed.is_some() { Confirmation::default() } else { self.confirmation };
        let before = node_table
            .update_group(*node, |group| std::mem::replace(&mut group.unconfirmed, unconfirmed.clone()));
        node_table.set_confirmation(*node, confirmation);
        let address = address.name();
        match (before.flatten(), unconfirmed) {
            (None, Some(why)) => {
                tracing::warn!(%node, %address, %why, "this group's primary is not confirmed: it does not vote")
            }
            (Some(_), None) => tracing::info!(%node, %address, "this group's primary is confirmed"),
            _ => {}
        }
    }
}

impl Drop for Monitor<'_> {
    fn drop(&mut self) {
        self.settings.node_table.set_confirmation(self.settings.node, Confirmation::default());
    }
}
