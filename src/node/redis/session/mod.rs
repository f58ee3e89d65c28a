//! One connection from its handshake to its end. [`Session::poll`] is the request path.

mod coalescing;
mod ended;
mod liveness;
mod refresh;
#[cfg(test)]
mod tests;

use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use redis::Value;
use tokio::time::{Instant as TokioInstant, Sleep};
use tokio_util::sync::CancellationToken;

use self::coalescing::Coalescing;
pub(super) use self::ended::Ended;
use self::liveness::{Liveness, Silence};
use self::refresh::Change;
use super::address::Address;
use super::group::monitor::{Leave, Monitor};
use super::group::replicate::Replicator;
use super::group::watch::Watch;
use super::handshake::Link;
use super::handshake::pushes::Subscription;
use super::numbered_ping::Unproven;
use super::pipeline::late_extensions::LateExtensions;
use super::pipeline::long_values::LongValues;
use super::pipeline::{OutOfSync, Pipeline};
use super::probe::findings::Findings;
use super::probe::lists;
use super::probe::old_connections::OldConnections;
use super::probe::readback::Trailer;
use super::probe::schedule::Reconnection::Elsewhere;
use super::probe::schedule::{ProbeEvent, Prober};
use super::server_error;
use super::settings::Settings;
use crate::node::Inbox;
use crate::protocol::load::delay::stall::OVERDUE_MARGIN;
use crate::protocol::lock::message::{ConnectionId, Operation, ServerMessage};
use crate::protocol::nodes::rank::NodeName;

/// How long a dropped client keeps serving accepted calls, such as the releases of its last guards.
pub(crate) const LINGER: Duration = Duration::from_millis(500);

/// The maximum number of calls to take in one poll, before reading replies and yielding to other
/// tasks.
const CALLS_PER_POLL: usize = 128;

/// The node's state that persists across connections.
pub(super) struct History {
    pub(super) findings: Findings,
    late: LateExtensions,
    old_connections: OldConnections,
    long_values: LongValues,
    /// The address with which the last session was logged in at its end.
    pub(super) login: Option<Address>,
    /// Whether the resolver's last answer during that session was "no such name".
    pub(super) is_name_deleted: bool,
}

impl History {
    pub(super) fn new(settings: &Settings) -> Self {
        let Settings { node, address, node_table, delay, clock, .. } = settings;
        let mut findings =
            Findings::new(*node, address.name().clone(), node_table.clone(), *delay, clock.clone());
        findings.apply_settings(settings);
        let (late, old_connections, long_values) = Default::default();
        Self { findings, late, old_connections, long_values, login: None, is_name_deleted: false }
    }
}

/// Serves a node's inbox over one connection.
pub(super) struct Session<'a> {
    settings: &'a Settings,
    inbox: &'a mut Inbox,
    /// `None` once the session has ended.
    id: Option<ConnectionId>,
    link: Link,
    pipeline: Pipeline<'a>,
    prober: Prober<'a>,
    /// Present only for a group that needs confirmation.
    monitor: Option<Monitor<'a>>,
    /// Present whenever `monitor` is.
    replicator: Option<Replicator<'a>>,
    /// Present only if the primary was found by discovery.
    watch: Option<Watch<'a>>,
    liveness: Liveness,
    coalescing: Coalescing,
    changes: BoxStream<'a, Change>,
    long_values: &'a mut LongValues,
    login: &'a mut Option<Address>,
    is_name_deleted: &'a mut bool,
    /// Whether the client's node lists have been recorded, which happens with the first lock.
    has_announced: bool,
    tick: Pin<Box<Sleep>>,
    /// Replies do not reset this timer, so it costs a busy connection nothing for each call.
    stall_check: Pin<Box<Sleep>>,
    /// Until when a dropped client may finish its accepted calls.
    linger: Option<TokioInstant>,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        inbox: &'a mut Inbox,
        link: Link,
        history: &'a mut History,
        settings: &'a Settings,
    ) -> Self {
        let History { findings, late, old_connections, long_values, login, is_name_deleted } =
            history;
        let now = TokioInstant::now();
        let negotiated = &link.negotiated;
        let connection = &link.connected.connection;

        let polls =
            if let Subscription::Absent(why) = &negotiated.subscription { Some(why) } else { None };
        findings
            .log
            .connected(settings.node_table.server_info(settings.node).version.as_deref(), polls);

        let name =
            findings.name().unwrap_or_else(|| NodeName::of(settings.address.name().as_bytes()));
        // Publish the confirmation before accepting calls, whose replies depend on it.
        let monitor = Monitor::new(settings, &link);
        let id = inbox.open(name, polls.is_some());
        link.unread.serve();
        if old_connections.handle_connected(negotiated.run_id.as_ref()) {
            late.forget();
            inbox.report_old_connections_closed();
        }

        let mut pipeline =
            Pipeline::new(settings, connection.clone(), negotiated.capabilities, late);
        let mut prober = Prober::new(
            settings,
            findings,
            old_connections,
            connection.clone(),
            negotiated.tracked,
        );
        pipeline.set_readback(prober.readback(), prober.findings().run_id());
        if negotiated.defers_checks {
            pipeline.push_checks();
            prober.count_first();
        }

        Self {
            settings,
            inbox,
            id: Some(id),
            pipeline,
            prober,
            monitor,
            replicator: Replicator::new(settings),
            watch: link.discovered.clone().map(|discovered| Watch::new(settings, discovered)),
            liveness: Liveness::new(settings.connection.probe_interval, now),
            coalescing: Coalescing::new(settings.has_own_thread),
            changes: refresh::changes(settings, &link),
            link,
            long_values,
            login,
            is_name_deleted,
            has_announced: false,
            tick: Box::pin(tokio::time::sleep_until(now)),
            stall_check: Box::pin(tokio::time::sleep_until(now)),
            linger: None,
        }
    }

    /// Serves the inbox until the connection ends or the client is gone.
    pub(super) async fn run(mut self, shutdown: &CancellationToken) -> Ended {
        let began = TokioInstant::now();
        let mut cancelled = pin!(shutdown.cancelled());
        let serving = std::future::poll_fn(|cx| {
            if self.linger.is_none() && cancelled.as_mut().poll(cx).is_ready() {
                self.inbox.shut();
                self.linger = Some(TokioInstant::now() + LINGER);
                self.tick.as_mut().reset(TokioInstant::now());
            }
            self.poll(cx).map_or_else(Poll::Ready, |()| Poll::Pending)
        });
        let ended = tokio::task::unconstrained(serving).await;
        self.end(ended, began.elapsed())
    }

    /// Takes calls, writes them, reads replies and delivers them.
    fn poll(&mut self, cx: &mut Context<'_>) -> Result<(), Ended> {
        self.link.connected.io.will_poll();
        self.prober.poll_triggers(cx);
        let callers_gone = self.take_calls(cx)?;

        // This writes to the socket what `Wire::flush` has queued, and reads the replies.
        self.link.connected.io.poll(cx);
        self.deliver_replies(cx)?;
        self.check_connection(cx)?;

        while self.tick.as_mut().poll(cx).is_ready() {
            self.on_tick(cx)?;
        }
        self.poll_prober(cx)?;
        self.follow_probe(cx)?;
        self.check_for_stall(cx);
        if let Some(replicator) = &mut self.replicator {
            replicator.poll(&self.link, cx);
        }
        if self.watch.as_mut().is_some_and(|watch| watch.poll_replaced(cx)) {
            return Err(Leave::Replaced.into());
        }

        if callers_gone && self.pipeline.waiting_since().is_none() {
            Err(Ended::ClientGone)
        } else {
            Ok(())
        }
    }

    /// Moves queued calls into the pipeline. Returns `true` once the inbox is closed and empty.
    fn take_calls(&mut self, cx: &mut Context<'_>) -> Result<bool, Ended> {
        // Once a long foreign value has been seen, stop fetching holders. It is slow, and a plain
        // refusal is enough.
        self.long_values.are_present |= self.link.unread.has_truncated();
        self.pipeline.capabilities.set_get &= !self.long_values.are_present;

        if self.inbox.is_corked(cx) {
            return Ok(false);
        }
        if self.coalescing.should_yield(self.inbox) {
            cx.waker().wake_by_ref();
            return Ok(false);
        }

        let mut taken = 0;
        let callers_gone = loop {
            let call = match self.inbox.poll_call(cx) {
                Poll::Ready(Some(call)) => call,
                other => break other.is_ready(),
            };

            if taken == 0 {
                self.prober.before_requests();
                if let Some(monitor) = &mut self.monitor {
                    monitor.before_requests(&self.link);
                }
                if let Err(ended) = self.poll_prober(cx) {
                    call.refuse(self.settings.clock.now());
                    return Err(ended);
                }
            }

            if !self.has_announced && call.operation().is_some_and(Operation::creates) {
                self.announce_lists();
            }
            match &mut self.replicator {
                _ if Some(call.connection) != self.id => call.refuse(self.settings.clock.now()),
                Some(replicator) if Replicator::serves(&call) => replicator.push(call),
                _ => self.pipeline.push(call),
            }

            taken += 1;
            if taken == CALLS_PER_POLL {
                cx.waker().wake_by_ref();
                break false;
            }
        };

        self.pipeline.flush();
        self.coalescing.handle_taken(taken);
        Ok(callers_gone)
    }

    fn deliver_replies(&mut self, cx: &mut Context<'_>) -> Result<(), Ended> {
        // Replies that this task reads itself need not wake it.
        let waker = if self.link.connected.io.is_inline() { Waker::noop() } else { cx.waker() };
        while !self.holds_replies(cx)?
            && let Poll::Ready(batch) = self.pipeline.poll_replies(&mut Context::from_waker(waker))
        {
            let replies = batch
                .map_err(|error| self.broken(server_error::describe(&error, &self.link.address)))?;
            let sent = replies.sent;
            // Apply any earlier probe first, because it determines whether these replies count.
            self.poll_prober(cx)?;

            self.note_reply(sent);

            match replies.values {
                Ok(mut values) => {
                    if replies.trailer.readback.is_needed() {
                        self.handle_trailer(replies.trailer, &mut values)?;
                    }
                    self.pipeline.handle_replies(values, &self.link.address)?
                }
                Err(Unproven::Refused(error)) => {
                    self.pipeline.handle_refused_ping(&error, &self.link.address)
                }
                Err(Unproven::OutOfSync) => return Err(OutOfSync.into()),
            }
        }

        self.prober.handle_lock_replies(&std::mem::take(&mut self.pipeline.lock_replies));
        if std::mem::take(&mut self.pipeline.wants_probe) {
            self.prober.try_write_soon();
        }
        self.link.unread.reader.register(cx.waker());
        self.link.unread.was_read();
        Ok(())
    }

    /// Records that the server has replied to what was `sent` then.
    fn note_reply(&mut self, sent: TokioInstant) {
        let now = TokioInstant::now();
        self.liveness.handle_reply(now);
        if self.unblocked(sent) == sent {
            self.inbox.note_round_trip(now - sent, self.settings.clock.now());
        } else {
            // A congested group always has a `WAIT` in flight, so admission would otherwise never
            // learn of it.
            self.inbox.note_delay(now - sent, self.settings.clock.now());
        }
        self.inbox.clear_suspect();
    }

    /// An answered probe shows as much as a ping. A failed one leaves open whether the replies are
    /// still in step, which only the pipeline acts on.
    fn follow_probe(&mut self, cx: &mut Context<'_>) -> Result<(), Ended> {
        if let Some(sent) = self.prober.take_answered_probe() {
            self.note_reply(sent);
        } else if !self.prober.is_probing() && self.liveness.handle_no_probe() {
            self.ping(cx)?;
        }
        Ok(())
    }

    fn ping(&mut self, cx: &mut Context<'_>) -> Result<(), Ended> {
        self.pipeline.end_write();
        self.deliver_replies(cx)
    }

    /// Since when the server owes a reply to a write, or to a probe in the place of a ping.
    fn waiting_since(&self) -> Option<TokioInstant> {
        self.liveness.waiting_since(self.pipeline.waiting_since())
    }

    /// Takes the replies to a write's trailer, and applies them before its other replies count.
    fn handle_trailer(&mut self, trailer: Trailer, values: &mut Vec<Value>) -> Result<(), Ended> {
        let evictions = self.prober.handle_trailer(trailer, values, &self.link.address)?;
        self.pipeline.handle_readings(&evictions);
        self.pipeline.set_readback(self.prober.readback(), self.prober.findings().run_id());
        Ok(())
    }

    fn holds_replies(&mut self, cx: &mut Context<'_>) -> Result<bool, Ended> {
        let Some(monitor) = &mut self.monitor else { return Ok(false) };
        monitor.poll(cx)?;
        Ok(monitor.holds_replies())
    }

    fn check_connection(&self, cx: &Context<'_>) -> Result<(), Ended> {
        let has_ended = match &self.link.pushes {
            Some(pushes) if !self.link.connected.io.is_inline() => {
                pushes.on_disconnect.register(cx.waker());
                pushes.disconnected.load(Ordering::SeqCst)
            }
            _ => self.link.connected.io.has_ended(),
        };
        if has_ended { Err(self.broken("closed by the server".into())) } else { Ok(()) }
    }

    fn broken(&self, why: ServerMessage) -> Ended {
        let idle_until = self.waiting_since().unwrap_or_else(TokioInstant::now);
        Ended::Broken(why, idle_until.saturating_duration_since(self.liveness.last_reply()))
    }

    fn check_for_stall(&mut self, cx: &mut Context<'_>) {
        let Some(sent) = self.waiting_since() else { return };
        while self.stall_check.as_mut().poll(cx).is_ready() {
            let waited = self.unblocked(sent).elapsed();
            let now = self.settings.clock.now();
            let Some(due) = self.inbox.check_for_stall(now.before(waited), now) else { return };
            // After a quick reply, the next call can be overdue before `due`.
            self.stall_check
                .as_mut()
                .reset(TokioInstant::now() + due.since(now).min(OVERDUE_MARGIN));
        }
    }

    /// The earliest time at which the server could execute a command that was `sent`, given that
    /// `WAIT` may have blocked the connection.
    fn unblocked(&self, sent: TokioInstant) -> TokioInstant {
        let sent = self
            .replicator
            .as_ref()
            .map_or(sent, |replicator| sent.max(replicator.blocked_until()));
        self.monitor.as_ref().map_or(sent, |monitor| sent.max(monitor.blocked_until()))
    }

    /// Advances the probes and the confirmations.
    fn poll_prober(&mut self, cx: &mut Context<'_>) -> Result<(), Ended> {
        while let Some(event) = self.prober.poll(&self.link.address, cx) {
            match event {
                ProbeEvent::Named(name) => self.inbox.rename(name),
                ProbeEvent::OldConnectionsClosed => {
                    self.pipeline.late.forget();
                    self.inbox.report_old_connections_closed();
                }
                ProbeEvent::Reconnect(reconnection) => return Err(reconnection.into()),
            }
        }
        self.pipeline.set_readback(self.prober.readback(), self.prober.findings().run_id());
        self.monitor.as_mut().map_or(Ok(()), |monitor| Ok(monitor.poll(cx)?))
    }

    /// Runs the periodic work: timeouts, pings, probes, confirmations, and DNS and credential
    /// changes.
    fn on_tick(&mut self, cx: &mut Context<'_>) -> Result<(), Ended> {
        // A probe whose replies have just been read is not overdue.
        self.poll_prober(cx)?;
        self.follow_probe(cx)?;

        let now = TokioInstant::now();
        let timeouts = self.settings.timeouts();
        let since = self.waiting_since().map(|sent| self.unblocked(sent));
        if self.linger.is_some_and(|until| until <= now) {
            return Err(Ended::ClientGone);
        }

        match self.liveness.silence(since, timeouts, self.tick.deadline(), now) {
            Silence::Normal => {}
            Silence::Suspect => self.inbox.set_suspect(self.settings.clock.now()),
            Silence::TooLong(overdue) => {
                return Err(Ended::TimedOut(
                    format!("no answer for {overdue:.1?}, connection given up").into(),
                ));
            }
        }

        self.prober.tick(now, self.pipeline.capabilities);
        if self.liveness.needs_ping(since, now) {
            if self.prober.is_probing() {
                self.liveness.await_probe(now);
            } else {
                self.ping(cx)?;
            }
        }
        self.prober.check_address(&self.link.address);
        self.inbox.report_vote(self.settings.clock.now());
        if let Some(monitor) = &mut self.monitor {
            monitor.tick(&self.link)?;
        }
        if let Some(watch) = &mut self.watch {
            watch.tick(
                &self.link.address,
                self.monitor.as_ref().is_some_and(Monitor::should_search),
            );
        }

        match self.changes.poll_next_unpin(cx) {
            Poll::Ready(Some(Change::NameMoved)) => {
                return Err(Elsewhere("the name leads to another address, or to none").into());
            }
            Poll::Ready(Some(Change::NameIsDeleted(is_deleted))) => {
                *self.is_name_deleted = is_deleted
            }
            Poll::Ready(Some(Change::Authenticated(address))) => self.link.address = *address,
            _ => {}
        }

        self.tick.as_mut().reset(now + timeouts.tick_interval());
        Ok(())
    }

    /// Records the client's node lists before its first lock, because a short job may end before
    /// the first probe. Then reads the record back, so that if two clients start together, at least
    /// one sees the other.
    fn announce_lists(&mut self) {
        let Settings { lists_in_use, node, clock, prefix, .. } = self.settings;
        self.has_announced = true;
        lists_in_use.note_lock(clock.now());
        if let Some(change) = lists_in_use.change(*node, clock.now()) {
            lists::write(prefix, &change)
                .into_iter()
                .for_each(|command| self.pipeline.push_housekeeping(command));
            self.pipeline.push_read_lists(change.time);
        }
    }

    fn end(&mut self, ended: Ended, lived: Duration) -> Ended {
        self.id = None;
        *self.login = Some(self.link.address.clone());
        let ended = match self.link.unread.why() {
            _ if self.linger.is_some() => Ended::ClientGone,
            Some(sent_too_much) => Ended::GivenUp(sent_too_much.clone()),
            None => ended,
        };
        let reason = ended.reason();

        // Update admission first, so that no new call is assigned to this connection while its
        // calls are being failed.
        if ended.lets_calls_wait() {
            self.inbox.reconnect(reason.clone())
        } else {
            self.inbox.close(reason.clone())
        }

        let negotiated = &self.link.negotiated;
        self.long_values.are_present |= self.link.unread.has_truncated();
        self.long_values.handle_end(
            negotiated.run_id.clone(),
            lived,
            self.pipeline.fetches_holder(),
        );
        if self.pipeline.abort(&reason) {
            self.prober.old_connections.add(negotiated.run_id.clone(), negotiated.client_id);
        }
        ended
    }
}

impl Drop for Session<'_> {
    /// If the runtime shuts down during the session, writes as many queued releases as the socket
    /// accepts without blocking. So a guard dropped at the end of `main` still releases its lock.
    fn drop(&mut self) {
        if self.id.is_none() {
            return;
        }
        let cx = &mut Context::from_waker(Waker::noop());
        self.inbox.shut();
        while let Poll::Ready(Some(call)) = self.inbox.poll_call(cx) {
            if Some(call.connection) == self.id && call.operation().is_some_and(Operation::releases)
            {
                self.pipeline.push(call);
            }
        }
        self.pipeline.flush();
        self.pipeline.repeat_releases_as_text();
        // A single release fits into the server's first read. Half-closing would not do, since some
        // proxies then close both ways.
        if self.pipeline.unanswered_releases() > 1 {
            self.pipeline.quit();
            let _ = self.link.unread.linger.set(LINGER);
        }
        self.link.connected.io.poll(cx);
    }
}
