//! Repeats the confirmation (rule G1) on one connection, and publishes the results.

use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use redis::RedisResult;
use tokio::time::Instant as TokioInstant;

use super::confirm::{ConfirmResult, Confirming, Kind};
use crate::hazard::{Details, Hazard, Lasting};
use crate::node::redis::address::Address;
use crate::node::redis::handshake::Link;
use crate::node::redis::settings::Settings;
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::nodes::group::{ACK_TIMEOUT, Confirmation, Schedule};

/// Why the session should end.
pub(crate) enum Leave {
    /// Another server is the primary.
    Replaced,
    /// Confirmations keep failing, and a new connection may reach another server. The cause has
    /// been logged.
    Unconfirmed(ServerMessage),
    /// The same, but for lack of replies. The network may be at fault, so nothing speaks against
    /// this server.
    Unanswered(ServerMessage),
}

/// Schedules and runs one connection's confirmations. Dropping it marks the node as unconfirmed.
pub(crate) struct Monitor<'a> {
    settings: &'a Settings,
    /// The state after the last completed confirmation, from which the next one starts.
    confirming: Confirming,
    schedule: Schedule,
    confirmation: Confirmation,
    /// The clock's correction that `confirmation` accounts for.
    correction: Duration,
    /// Why the last confirmation failed.
    failure: Option<ServerMessage>,
    job: Option<BoxFuture<'a, StepResult>>,
    blocked_until: TokioInstant,
    /// Whether `job` is the second or a later round trip of its confirmation.
    is_continuing: bool,
    surplus: Lasting,
}

/// The result of one round trip, and the state that the next one needs.
type StepResult = (RedisResult<Option<ConfirmResult>>, Confirming, Address);

impl<'a> Monitor<'a> {
    /// Publishes the handshake's confirmation. `None` if the node needs none.
    pub(crate) fn new(settings: &'a Settings, link: &Link) -> Option<Self> {
        let (confirming, first) = link.negotiated.confirmation.clone()?;
        let mut monitor = Self {
            settings,
            correction: confirming.initial_correction,
            confirming,
            schedule: Schedule::new(settings.connection.probe_interval, settings.clock.now()),
            confirmation: Confirmation::default(),
            failure: None,
            job: None,
            blocked_until: TokioInstant::now(),
            is_continuing: false,
            surplus: Lasting::absent(Hazard::TooManyReplicas),
        };
        monitor.handle_verdict(first);
        Some(monitor)
    }

    /// The time until which `WAIT` may have blocked the connection. That delay must not count as
    /// round-trip time or as an unresponsive server.
    pub(crate) fn blocked_until(&self) -> TokioInstant {
        self.blocked_until
    }

    /// Whether confirmations suggest that another server may be the primary.
    pub(crate) fn should_search(&self) -> bool {
        self.schedule.should_search(self.settings.clock.now())
    }

    /// Whether replies should be held back until the running confirmation ends. After an idle
    /// period, requests are sent right behind the confirmation's first round trip. If it needs more
    /// round trips, their replies would arrive while the node is still unconfirmed, and would not
    /// count.
    pub(crate) fn holds_replies(&self) -> bool {
        self.is_continuing && self.settings.clock.now() >= self.confirmation.until
    }

    /// Starts a confirmation if one is due. Call [`Monitor::poll`] before sending the requests, so
    /// that it goes out ahead of them.
    pub(crate) fn before_requests(&mut self, link: &Link) {
        self.schedule.handle_requests(self.settings.clock.now());
        self.confirm_if_due(link);
    }

    /// Starts a confirmation if one is due, and handles persistent failures. Call [`Monitor::poll`]
    /// afterwards.
    pub(crate) fn tick(&mut self, link: &Link) -> Result<(), Leave> {
        self.confirm_if_due(link);
        let now = self.settings.clock.now();
        if self.schedule.is_failing(now) {
            let reason =
                self.failure.clone().unwrap_or_else(|| "the primary does not reply".into());
            self.publish(Some(reason.clone()));
            if link.discovered.is_none() && self.schedule.should_reconnect(now) {
                return Err(match self.failure {
                    Some(_) => Leave::Unconfirmed(reason),
                    None => Leave::Unanswered(reason),
                });
            }
        }
        Ok(())
    }

    /// Drives the running confirmation, and publishes its result. Must be called before processing
    /// the replies to requests that were sent after it.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Result<(), Leave> {
        while let Some(Poll::Ready((result, confirming, address))) =
            self.job.as_mut().map(|job| job.poll_unpin(cx))
        {
            self.job = None;
            self.blocked_until = TokioInstant::now();
            if std::mem::replace(&mut self.is_continuing, matches!(result, Ok(None))) {
                // Wake the session, which may have held back replies during this round trip.
                cx.waker().wake_by_ref();
            }

            match result {
                Ok(None) => self.start_step(confirming, address),
                Ok(Some(Err(refusal))) if refusal.kind == Kind::NotPrimary => {
                    return Err(Leave::Replaced);
                }
                Ok(Some(verdict)) => {
                    self.confirming = confirming;
                    self.handle_verdict(verdict);
                }
                // The session notices a broken connection by itself.
                Err(_) => self.schedule.handle_result(false, self.settings.clock.now()),
            }
        }

        self.follow_clock();
        Ok(())
    }

    /// Keeps a correction of the client's clock from shortening the wait for a new primary (G4 and
    /// G5).
    fn follow_clock(&mut self) {
        let Settings { node, node_table, clock, .. } = self.settings;
        let by = clock.correction().saturating_sub(self.correction);
        if !by.is_zero() {
            self.correction += by;
            self.confirmation = self.confirmation.after_clock_correction(by);
            node_table.set_confirmation(*node, self.confirmation);
        }
    }

    fn confirm_if_due(&mut self, link: &Link) {
        if self.schedule.poll_due(self.settings.clock.now()) {
            self.is_continuing = false;
            self.start_step(self.confirming.clone(), link.address.clone());
        }
    }

    fn start_step(&mut self, mut confirming: Confirming, address: Address) {
        // When an unanswered round trip is replaced, keep its deadline, so that an unresponsive
        // server is still detected.
        if self.job.is_none() {
            self.blocked_until = TokioInstant::now() + ACK_TIMEOUT;
        }
        let settings = self.settings;
        self.job = Some(
            async move { (confirming.step(settings, &address).await, confirming, address) }.boxed(),
        );
    }

    /// Warns when the primary gains more replicas than `confirm` can safely cover (T1).
    fn warn_of_surplus_replicas(&mut self) {
        let Settings { node, node_table, address, .. } = self.settings;
        let group = node_table.group(*node);
        let replicas = group.replicas.iter().filter(|replica| replica.is_in_sync()).count();
        let confirm = address.topology().required_acks().unwrap_or_default();
        if replicas <= 2 * usize::from(confirm) {
            return self.surplus.clear();
        }

        self.surplus.raise(
            Details { replicas: Some(replicas), confirm: Some(confirm), ..self.settings.details() },
            "this group has more replicas than confirm is safe for, so a network partition can \
             give a lock two holders: unless a server is just being replaced, raise confirm to \
             half the replicas, rounded up",
        );
    }

    fn handle_verdict(&mut self, verdict: ConfirmResult) {
        let Settings { node, node_table, clock, .. } = self.settings;
        let now = clock.now();
        self.schedule.handle_result(verdict.is_ok(), now);
        if verdict.is_ok() {
            node_table.update_group(*node, |group| *group.first_confirmed.get_or_insert(now));
        }
        self.failure = verdict
            .map(|confirmation| self.confirmation = confirmation)
            .err()
            .map(|refusal| refusal.reason);
        self.publish(self.failure.clone());
        self.warn_of_surplus_replicas();
    }

    /// Publishes the confirmation, or the `failure` once the confirmation has expired. Logs each
    /// change between the two.
    fn publish(&mut self, failure: Option<ServerMessage>) {
        let Settings { node, node_table, clock, address, .. } = self.settings;
        let unconfirmed = failure.filter(|_| clock.now() >= self.confirmation.until);
        let confirmation =
            if unconfirmed.is_some() { Confirmation::default() } else { self.confirmation };
        let before = node_table.update_group(*node, |group| {
            std::mem::replace(&mut group.unconfirmed, unconfirmed.clone())
        });
        node_table.set_confirmation(*node, confirmation);
        let address = address.name();
        match (before.flatten(), unconfirmed) {
            (None, Some(why)) => {
                tracing::warn!(
                    %node, %address, %why,
                    "this group's primary is not confirmed: it does not vote"
                )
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
