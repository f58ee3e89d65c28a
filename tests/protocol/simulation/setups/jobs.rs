//! The clients start one period's job again and again, under the world's lock, and write its
//! records back to a server that has lost them. Drives the shipped `Job` and `WriteBack`.
//!
//! A job's own calls take no time here, and never fail.

use std::time::Duration;

use redquorum::protocol::lock::message::{HolderValue, Operation, Reply};
use redquorum::protocol::lock::{Instant, NodeSet, Quorum, Ttl};
use redquorum::protocol::primitives::once::{
    Call, Context, End, Job, Knowledge, KnownRecords, Params, Step, Storage, VolatileNodes,
    WriteBack, record_key,
};

use super::bugs::Bug;
use super::client::Client;
use super::coverage::Seen;
use super::server::Disk;
use super::world::{Violation, World};

const PERIOD: &[u8] = b"monday";
const RETENTION: Duration = Duration::from_secs(86_400);

/// For so long after a loss, a write-back may fail.
const TURMOIL: Duration = Duration::from_secs(3);

/// A running client has written its records back by then.
const WRITE_BACK_TIME: Duration = Duration::from_secs(15);

/// What has happened to the period.
#[derive(Debug, Default)]
pub struct Period {
    /// With one attempt, each start ends the period. Otherwise a success or a final failure does.
    pub max_attempts: Option<u32>,
    /// Whether no start may follow.
    is_over: bool,
    has_succeeded: bool,
    /// Whether an operator has deleted its success, so that a start must follow.
    is_deleted: bool,
    lost_at: Instant,
}

/// A client's part in the job.
#[derive(Debug, Default)]
pub struct Host {
    known: KnownRecords,
    write_back: WriteBack,
    /// The job whose work it runs.
    pub running: Option<Job>,
    /// Whether its process has met the period as one that is over, and not as due since.
    knows_end: bool,
}

fn one_node() -> Quorum {
    Quorum::of(1).expect("one node")
}

impl World {
    /// Ends the work that the client runs, or tries to start it.
    pub fn step_job(&mut self, index: usize, server: usize) -> Result<(), Violation> {
        match self.clients[index].host.running.take() {
            Some(job) => self.end_work(index, server, job),
            None => self.start_job(index, server)?,
        }
        Ok(())
    }

    fn start_job(&mut self, index: usize, server: usize) -> Result<(), Violation> {
        let params = Params {
            period: PERIOD.into(),
            retention: Ttl::unchecked(RETENTION),
            max_attempts: self.period.max_attempts,
            again: false,
            runner: index.to_string(),
            utc_offset: None,
        };
        let mut job = Job::new(&self.key, b"", params);
        let volatile = self.volatile_nodes(&job);
        if volatile.refuse_jobs(one_node()) {
            self.seen.insert(Seen::JobRefused);
            return Ok(());
        }
        job.set_volatile_nodes(volatile.all());

        let step = job.handle_connected(self.context(index, server));
        let mut step = self.exchange(index, server, &mut job, step);
        if step == Step::Lock && self.has_lock(index, server) {
            step = job.handle_lock(Some(b"owner"), self.context(index, server));
            step = self.exchange(index, server, &mut job, step);
        }

        match step {
            Step::Start => self.start_work(index, job)?,
            Step::End(End::AlreadyDone) if self.period.is_deleted => {
                return Err(Violation::DeletedRecordReturned);
            }
            Step::End(End::AlreadyDone | End::Exhausted { last: Some(_), .. }) => {
                self.clients[index].host.knows_end = true;
            }
            _ => {}
        }
        Ok(())
    }

    fn volatile_nodes(&self, job: &Job) -> VolatileNodes {
        let storage = Storage {
            can_evict: self.settings.can_evict,
            lacks_append_only_file: self.settings.disk == Disk::NoFile,
            is_replicated: false,
            is_self_hosted: true,
        };
        let storage =
            if self.has(Bug::AcceptsVolatileRecords) { Storage::default() } else { storage };
        VolatileNodes::among(one_node(), |_| storage.for_job(job.max_attempts()))
    }

    fn start_work(&mut self, index: usize, job: Job) -> Result<(), Violation> {
        self.note(format!("c{index} starts attempt {} of the job", job.attempt()));
        if self.period.is_over {
            return Err(Violation::JobRepeated);
        }
        if self.period.is_deleted {
            self.seen.insert(Seen::DeletedPeriodStarted);
        }

        self.period.is_over = self.period.max_attempts.is_some();
        self.period.has_succeeded = false;
        self.clients[index].host.knows_end = self.period.is_over;
        self.learn_own(index, &job);
        self.clients[index].host.running = Some(job);
        Ok(())
    }

    /// A run that has lost its lock fails, and its process exits at once.
    fn end_work(&mut self, index: usize, server: usize, mut job: Job) {
        let (has_lock, context) = (self.has_lock(index, server), self.context(index, server));
        let succeeds = has_lock && self.draw.chance(400);
        // Only a success can be deleted, and only that is written back without a limit.
        let is_final =
            has_lock && !succeeds && job.max_attempts().is_some() && self.draw.chance(300);
        self.note(format!("c{index} ends the work; locked: {has_lock}, succeeded: {succeeds}"));
        let step = if is_final {
            job.handle_final_failure(String::new(), context)
        } else {
            job.handle_result(succeeds.then_some(()).ok_or_else(String::new), context)
        };
        self.learn_own(index, &job);
        if has_lock || !self.has(Bug::LostRunWritesNothing) {
            self.exchange(index, server, &mut job, step);
        }

        if succeeds {
            self.period =
                Period { is_over: true, has_succeeded: true, is_deleted: false, ..self.period };
            self.clients[index].host.knows_end = true;
        }
        if !has_lock {
            self.clients[index] = Client::new(self.clients[index].ttl, self.kind);
            if self.period.max_attempts.is_none() {
                self.excuse_unknown_records();
            }
        }
    }

    /// This world's holder never learns of a loss, so its job is told the truth instead.
    fn has_lock(&mut self, index: usize, server: usize) -> bool {
        let holder = self.servers[server].store.holder(&self.key, self.now);
        let client = &self.clients[index];
        client.holds(self.now)
            && holder.map(|it| it.value) == client.guard.map(|it| HolderValue::Owner(it.owner))
    }

    fn context(&mut self, index: usize, server: usize) -> Context {
        let guard = self.clients[index].guard.filter(|_| self.has_lock(index, server));
        Context {
            quorum: one_node(),
            groups: NodeSet::EMPTY,
            now: self.now,
            wall: self.now.as_nanos() / 1_000_000,
            validity: guard.map_or_default(|guard| guard.validity.remaining(self.now)),
        }
    }

    /// Carries out the job's batches, and returns its first other step.
    fn exchange(&mut self, index: usize, server: usize, job: &mut Job, mut step: Step) -> Step {
        let context = self.context(index, server);
        while let Step::Send(batch) = step {
            let execute = |Call { key, request, .. }| {
                vec![self.execute_auxiliary(index, server, &Operation::Auxiliary { key, request })]
            };
            let replies: Vec<_> = batch.calls.into_iter().map(execute).collect();

            if !self.has(Bug::ReadsAreForgotten) {
                self.learn(index, job.knowledge_in(&replies, context));
            }
            if self.has(Bug::ForgetsByReadWithoutLock) && replies[0] == [Reply::Absent] {
                self.learn(index, vec![Knowledge::Deleted(record_key(&self.key, b"", PERIOD))]);
            }
            step = job.handle_replies(&replies, context);
        }
        step
    }

    fn execute_auxiliary(&mut self, index: usize, server: usize, operation: &Operation) -> Reply {
        let reply = self.servers[server].execute(operation, self.settings, self.now);
        self.verdict(index).for_held_keys().weigh_auxiliary(reply)
    }

    fn learn(&mut self, index: usize, knowledge: Vec<Knowledge>) {
        for knowledge in knowledge {
            let is_deletion = matches!(knowledge, Knowledge::Deleted(_));
            if !(is_deletion && self.has(Bug::RemembersDeletedRecord)) {
                self.clients[index].host.known.learn(knowledge, self.now);
            }
        }
    }

    fn learn_own(&mut self, index: usize, job: &Job) {
        let context = self.context(index, self.route[0]);
        if !self.has(Bug::OwnAttemptIsForgotten) {
            self.learn(index, job.own_knowledge(context));
        }
    }

    /// Begins a write-back if the judge has seen a loss. `is_delayed` says that it has just
    /// postponed the server's vote.
    pub fn watch_records(&mut self, index: usize, is_delayed: bool) {
        let trusts_no_restart = self.has(Bug::WritesBackAfterAnyRestart) && is_delayed;
        let Client { task, host, .. } = &mut self.clients[index];
        if task.judge.take_seen_loss() || trusts_no_restart {
            host.write_back.handle_loss(&host.known, self.now);
        }
    }

    /// Sends the copies that are due. A task of its own does that, so it needs no step.
    pub fn write_back(&mut self, index: usize) {
        let client = &self.clients[index];
        let Some(server) = client.server.filter(|_| client.paused_until <= self.now) else {
            return;
        };
        loop {
            let Host { known, write_back, .. } = &mut self.clients[index].host;
            let Some((call, operation)) = write_back.poll_send(known, self.now) else { return };

            let fails = self.now.since(self.period.lost_at) < TURMOIL && self.draw.chance(700);
            let reply =
                if self.has(Bug::NoWriteBack) || (fails && self.has(Bug::FailedWriteIsFinal)) {
                    Reply::Granted
                } else if fails {
                    Reply::Refused("LOADING".into())
                } else {
                    self.seen.insert(Seen::RecordWrittenBack);
                    self.execute_auxiliary(index, server, &operation)
                };
            self.clients[index].host.write_back.handle_reply(call, &reply, self.now);
        }
    }

    /// A client that has not seen a deletion would rightly write the record back.
    pub fn may_lose_records(&self) -> bool {
        !(self.period.is_deleted && self.clients.iter().any(|client| client.host.knows_end))
    }

    pub fn lose_records(&mut self) {
        self.period.lost_at = self.now;
        self.excuse_unknown_records();
    }

    pub fn is_writing_back(&self) -> bool {
        self.now.since(self.period.lost_at) < WRITE_BACK_TIME
    }

    /// A lost record that no running client knows is lost for good.
    pub fn excuse_unknown_records(&mut self) {
        let writes_back =
            |client: &Client| client.host.knows_end && client.paused_until <= self.now;
        if self.is_writing_back() && !self.clients.iter().any(writes_back) {
            self.period.is_over = false;
        }
    }

    /// Whether a success can be deleted, since no earlier loss will cause a write-back.
    pub fn may_delete_record(&self) -> bool {
        let is_settled = |client: &Client| {
            client.probed > self.changed_at && client.host.write_back.poll_timeout().is_none()
        };
        // Each new connection takes a promoted server without the canary for a further failover.
        let server = &self.servers[self.route[0]];
        let looks_promoted = server.former.is_some() && !server.has_canary;
        self.period.has_succeeded
            && !looks_promoted
            && self.period.max_attempts.is_none()
            && self.clients.iter().all(is_settled)
    }

    pub fn delete_record(&mut self, server: usize) {
        self.servers[server].store.remove_record(&record_key(&self.key, b"", PERIOD));
        self.period =
            Period { is_over: false, has_succeeded: false, is_deleted: true, ..self.period };
    }
}
