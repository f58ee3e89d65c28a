//! Drives a [`Job`]: carries out its steps, and leaves only its lock to a [`JobHost`].

use std::time::Duration;

use futures::future::join_all;

use super::admission::{admitted_by, unasked};
use super::broadcast::Broadcast;
use crate::protocol::lock::message::Reply;
use crate::protocol::lock::wait::Wait;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::primitives::once::{
    Batch, Context, End, Job, Knowledge, Step, Storage, Until, VolatileNodes, is_recorded,
};
use crate::protocol::request::NodeStates;
use crate::runtime::epoch::Epoch;

/// How often a job that would be refused looks whether the nodes' settings have been read again.
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The owner of a job's lock.
pub(crate) trait JobHost {
    type Error;

    /// The epoch of the lock. Without one, the client's epoch after the last request.
    fn epoch(&self) -> &Epoch;

    /// The lock's value on the nodes; `None` without a lock.
    fn owner(&self) -> Option<String>;

    /// The lock's remaining validity; zero without a lock.
    fn validity(&self) -> Duration;

    /// Releases the lock if there is one, and asks for it. Finding it held is no failure.
    async fn lock(&mut self, wait: Wait) -> Result<(), LockFailure<Self::Error>>;
}

/// A request for a job's lock that has failed.
pub(crate) struct LockFailure<E> {
    pub(crate) error: E,
    /// See [`End::outage_began`](crate::protocol::waiting::strategy::End::outage_began).
    pub(crate) outage_began: Option<Instant>,
}

/// Why a job's work may not start. Its host may still have the lock.
pub(crate) enum NotStarted<E> {
    Ended(End),
    /// These nodes lose records, and the others are no quorum.
    Refused(VolatileNodes),
    NotLocked(E),
}

/// The steps of a job that come before its work.
pub(crate) struct Preparation<'a, H> {
    pub(crate) job: &'a mut Job,
    pub(crate) host: &'a mut H,
    pub(crate) allows_volatile_records: bool,
}

impl<H: JobHost> Preparation<'_, H> {
    /// Returns once the work may start. `wait` is that of the first request for the lock.
    /// `has_other_standby` carries out [`Step::ClaimStandby`].
    pub(crate) async fn run<F: Future<Output = bool>>(
        mut self,
        wait: Wait,
        mut has_other_standby: impl FnMut() -> F,
    ) -> Result<(), NotStarted<H::Error>> {
        let deadline = wait.deadline(self.now());
        // The first lock gets the whole wait, however long the read before it takes.
        let mut first_wait = Some(wait);

        let mut step = Step::Connect;
        loop {
            step = match step {
                Step::Connect => {
                    connect(self.host.epoch()).await;
                    self.check_records().await?;
                    begin(self.host.epoch(), self.job, deadline).await
                }
                Step::Lock => {
                    let wait = first_wait.take().unwrap_or(self.job.remaining_wait(self.now()));
                    self.lock(wait).await?
                }
                Step::ClaimStandby => {
                    let has_other_standby = has_other_standby().await;
                    self.job.handle_standby(has_other_standby)
                }
                Step::Send(batch) => {
                    let epoch = self.host.epoch();
                    let replies = exchange(epoch, batch).await;
                    handle_replies(epoch, self.job, &replies, self.host.validity())
                }
                Step::Start => {
                    remember_own(self.host.epoch(), self.job);
                    return Ok(());
                }
                Step::End(end) => return Err(NotStarted::Ended(end)),
            };
        }
    }

    /// Carries out [`Step::Lock`].
    async fn lock(&mut self, wait: Wait) -> Result<Step, NotStarted<H::Error>> {
        if let Err(LockFailure { error, outage_began }) = self.host.lock(wait).await {
            let now = self.now();
            let next = outage_began.and_then(|began| self.job.handle_outage(began, now));
            return next.ok_or(NotStarted::NotLocked(error));
        }

        // Nodes that connected during the wait have only now told their settings.
        self.check_records().await?;
        let epoch = self.host.epoch();
        if !self.allows_volatile_records {
            self.job.set_volatile_nodes(volatile_nodes(epoch, self.job.max_attempts()).all());
        }

        let owner = self.host.owner();
        let context = context(epoch, Duration::ZERO);
        Ok(self.job.handle_lock(owner.as_deref().map(str::as_bytes), context))
    }

    /// Fails if too few nodes keep records, unless that is allowed.
    async fn check_records(&self) -> Result<(), NotStarted<H::Error>> {
        if self.allows_volatile_records {
            return Ok(());
        }
        match refusing_nodes(self.host.epoch(), self.job.max_attempts()).await {
            Some(nodes) => Err(NotStarted::Refused(nodes)),
            None => Ok(()),
        }
    }

    fn now(&self) -> Instant {
        self.host.epoch().clock.now()
    }
}

/// The current time and quorum, for a job whose lock has this `validity` left.
pub(crate) fn context(epoch: &Epoch, validity: Duration) -> Context {
    Context {
        quorum: epoch.quorum,
        groups: epoch.quorum.all().filter(|node| is_replicated(epoch, *node)).collect(),
        now: epoch.clock.now(),
        wall: epoch.clock.wall_micros() / 1_000,
        validity,
    }
}

pub(crate) fn is_replicated(epoch: &Epoch, node: NodeId) -> bool {
    epoch.node_table.group(node).confirm.is_some_and(|confirm| confirm > 0)
}

/// The nodes that are known to lose the records of a job with this limit.
pub(crate) fn volatile_nodes(epoch: &Epoch, max_attempts: Option<u32>) -> VolatileNodes {
    VolatileNodes::among(epoch.quorum, |node| {
        let server = epoch.node_table.server_info(node);
        let storage = Storage {
            can_evict: server.active_eviction().is_some(),
            lacks_append_only_file: server.append_only == Some(false),
            is_replicated: is_replicated(epoch, node),
            is_self_hosted: server.has_append_only_setting,
        };
        storage.for_job(max_attempts)
    })
}

/// The nodes that lose records, if the others are no quorum. Their settings are read again first,
/// so that a running service notices that a server has been corrected.
pub(crate) async fn refusing_nodes(
    epoch: &Epoch,
    max_attempts: Option<u32>,
) -> Option<VolatileNodes> {
    let volatile = || volatile_nodes(epoch, max_attempts);
    let asked = epoch.clock.now();
    let deadline = asked.after(epoch.config.timeouts(epoch.config.ttl).longest());
    let is_awaited = |node| {
        epoch.is_usable(node) && epoch.node_table.server_info(node).settings_read <= Some(asked)
    };
    if !volatile().refuse_jobs(epoch.quorum) {
        return None;
    }

    epoch.node_table.request_probes();
    while volatile().all().any(is_awaited) && epoch.clock.now() < deadline {
        epoch.clock.pause(SETTINGS_POLL_INTERVAL).await;
    }
    Some(volatile()).filter(|nodes| nodes.refuse_jobs(epoch.quorum))
}

/// Carries out [`Step::Connect`].
pub(crate) async fn connect(epoch: &Epoch) {
    epoch.stop_waiting.run_until_cancelled(epoch.first_connections()).await;
}

/// Begins a connected job with the read that may save it its lock. The job does without that read
/// if it gets no admission by `deadline`, or the client is overloaded with attempts.
async fn begin(epoch: &Epoch, job: &mut Job, deadline: Instant) -> Step {
    let step = job.handle_connected(context(epoch, Duration::ZERO));
    let Step::Send(batch) = step else { return step };
    let calls = batch.calls.len();
    // Reads for jobs that then get no lock would take the capacity from those that do.
    let read = if epoch.backlog.change(None, |attempts| attempts.is_overloaded(epoch.clock.now())) {
        Err(unasked(epoch))
    } else {
        admitted_by(epoch, deadline, calls as u32, || exchange(epoch, batch)).await
    };
    let replies = read.unwrap_or_else(|unasked| vec![unasked; calls]);
    handle_replies(epoch, job, &replies, Duration::ZERO)
}

/// Passes the replies to the job, and the records that they show to its client.
fn handle_replies(
    epoch: &Epoch,
    job: &mut Job,
    replies: &[Vec<Reply>],
    validity: Duration,
) -> Step {
    let context = context(epoch, validity);
    remember(epoch, || job.knowledge_in(replies, context));
    job.handle_replies(replies, context)
}

/// Passes the records of the job's own attempt to its client.
pub(crate) fn remember_own(epoch: &Epoch, job: &Job) {
    remember(epoch, || job.own_knowledge(context(epoch, Duration::ZERO)));
}

fn remember(epoch: &Epoch, knowledge: impl FnOnce() -> Vec<Knowledge>) {
    let Some(known) = &epoch.known_records else { return };
    for knowledge in knowledge() {
        known.lock().learn(knowledge, epoch.clock.now());
    }
}

/// Sends a batch, and returns the replies to each of its calls.
pub(crate) async fn exchange(
    epoch: &Epoch,
    Batch { delay, calls, until }: Batch,
) -> Vec<Vec<Reply>> {
    if !delay.is_zero() {
        epoch.clock.pause(delay).await;
    }
    let mut pending = Vec::with_capacity(calls.len());
    for call in calls {
        let sent = Broadcast::send(epoch, call.nodes, &call.key, call.request);
        let sent = if until == Until::Exhaustive { sent.exhaustive() } else { sent };
        pending.push(sent.until(move |replies| match until {
            Until::Sent => true,
            Until::Confirmed => is_recorded(epoch.quorum, replies),
            Until::Replied | Until::Exhaustive => false,
        }));
    }
    join_all(pending).await
}
