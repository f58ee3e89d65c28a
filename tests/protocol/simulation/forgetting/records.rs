//! Two hosts start one period's job again and again, on a server that is flushed and restarted.
//! They have the shipped `Job`, and write their known records back by the shipped `Memory`.
//!
//! A job's own calls take no time here, and never fail.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::message::{Key, Operation, Reply};
use redquorum::protocol::lock::{Drift, Instant, NodeSet, Quorum, Ttl};
use redquorum::protocol::nodes::restart::{
    Id, Marker, MarkerSeen, Memory, Reading, RestartDelay, Run,
};
use redquorum::protocol::primitives::once::{
    Call, Context, End, Job, Knowledge, KnownRecords, Params, Step, WriteBack, record_key,
};

use crate::simulation::engine::draw::Draw;

const TTL: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(250);
const TICKS: u32 = 400;
const PERIOD: &[u8] = b"monday";

/// For so long after a flush, a write-back may fail.
const TURMOIL: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Violation {
    JobRepeated,
    DeletedRecordReturned,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    NoWriteBack,
    FailedWriteIsFinal,
    ReadsAreForgotten,
    OwnAttemptIsForgotten,
    ForgetsByReadWithoutLock,
    LostRunWritesNothing,
    WritesBackAfterAnyRestart,
    RemembersDeletedRecord,
}

pub const BUGS: &[(Bug, Violation)] = &[
    (Bug::NoWriteBack, Violation::JobRepeated),
    (Bug::FailedWriteIsFinal, Violation::JobRepeated),
    (Bug::ReadsAreForgotten, Violation::JobRepeated),
    (Bug::OwnAttemptIsForgotten, Violation::JobRepeated),
    (Bug::ForgetsByReadWithoutLock, Violation::JobRepeated),
    (Bug::LostRunWritesNothing, Violation::JobRepeated),
    (Bug::WritesBackAfterAnyRestart, Violation::DeletedRecordReturned),
    (Bug::RemembersDeletedRecord, Violation::DeletedRecordReturned),
];

struct Host {
    memory: Memory,
    known: KnownRecords,
    write_back: WriteBack,
    /// The job whose work it runs, and the server's marker at its start.
    running: Option<(Job, u64)>,
    /// Whether its process has met the period as one that is over, and not as due since.
    knows_end: bool,
}

impl Host {
    fn new() -> Self {
        let delay = RestartDelay::new(Ttl::unchecked(TTL), Drift::default());
        Self {
            memory: Memory::new(Some(delay)),
            known: KnownRecords::default(),
            write_back: WriteBack::default(),
            running: None,
            knows_end: false,
        }
    }
}

struct World {
    draw: Draw,
    bug: Option<Bug>,
    now: Instant,
    key: Key,
    /// With one attempt, each start ends the period. Otherwise a success does, and an operator may
    /// delete its record.
    max_attempts: Option<u32>,
    store: Store,
    /// The server's marker and run, and when the last of them changed.
    marker: u64,
    run: u64,
    changed_at: Instant,
    hosts: [Host; 2],
    /// Whether no start may follow, and whether one must.
    is_over: bool,
    is_deleted: bool,
}

pub fn run(seed: u64, bug: Option<Bug>) -> Result<(), Violation> {
    let mut draw = Draw::new(seed);
    let mut world = World {
        bug,
        now: Instant::default().after(100 * TTL),
        key: Key::new(*b"job"),
        max_attempts: draw.pick(&[None, Some(1)]),
        store: Store::default(),
        marker: 0,
        run: 0,
        changed_at: Instant::default(),
        hosts: [Host::new(), Host::new()],
        is_over: false,
        is_deleted: false,
        draw,
    };

    for _ in 0..TICKS {
        world.now = world.now.after(TICK);
        for host in 0..world.hosts.len() {
            world.probe(host);
        }
        world.strike();

        let host = world.draw.below(2) as usize;
        match world.hosts[host].running.take() {
            Some((job, marker)) if world.draw.chance(100) => world.end_work(host, job, marker),
            Some(running) => world.hosts[host].running = Some(running),
            None if world.draw.chance(100) => world.start_job(host)?,
            None => {}
        }
        for host in 0..world.hosts.len() {
            world.write_back(host);
        }
    }
    Ok(())
}

impl World {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn is_in_delay(&self) -> bool {
        self.now.since(self.changed_at) <= TTL
    }

    fn strike(&mut self) {
        let is_known = self.hosts.iter().any(|host| host.knows_end);
        match self.draw.below(100) {
            // A host that has not seen the deletion would rightly write the record back.
            0 | 1 if !(self.is_deleted && is_known) => {
                self.store.wipe();
                self.marker += 1;
                self.changed_at = self.now;
                // A record that no living client knows is lost for good.
                self.is_over &= is_known;
            }
            2 => {
                self.run += 1;
                self.changed_at = self.now;
            }
            3 if self.max_attempts.is_none() && self.is_over && !self.is_in_delay() => {
                self.store.remove_record(&record_key(&self.key, b"", PERIOD));
                (self.is_over, self.is_deleted) = (false, true);
            }
            4 if !self.is_in_delay() && self.hosts[0].running.is_none() => {
                self.hosts[0] = Host::new();
                self.probe(0);
            }
            _ => {}
        }
    }

    fn probe(&mut self, index: usize) {
        let id = |number: u64| Id::of(&number.to_le_bytes());
        let uptime = Some(self.now.since(self.changed_at));
        let reading = Reading {
            time: Some(self.now.as_nanos() / 1_000),
            marker: MarkerSeen::Found(Marker { id: id(self.marker), since: 0 }),
            run: Some(Run { id: Some(id(self.run)), uptime, ..Run::default() }),
            ..Reading::nothing(self.now, self.now)
        };

        let trusts_no_restart = self.has(Bug::WritesBackAfterAnyRestart);
        let host = &mut self.hosts[index];
        let cause = host.memory.handle_reading(&reading);
        if host.memory.take_seen_loss() || (trusts_no_restart && cause.is_some()) {
            host.write_back.handle_loss(&host.known, self.now);
        }
    }

    fn write_back(&mut self, index: usize) {
        let is_in_turmoil = self.now.since(self.changed_at) < TURMOIL;
        let host = &mut self.hosts[index];
        while let Some((call, operation)) = host.write_back.poll_send(&host.known, self.now) {
            let fails = is_in_turmoil && self.draw.chance(700);
            let reply = match self.bug {
                Some(Bug::NoWriteBack) => Reply::Granted,
                Some(Bug::FailedWriteIsFinal) if fails => Reply::Granted,
                _ if fails => Reply::Refused("LOADING".into()),
                _ => self.store.execute(&operation, self.now),
            };
            host.write_back.handle_reply(call, &reply, self.now);
        }
    }

    fn context(&self, has_lock: bool) -> Context {
        Context {
            quorum: Quorum::of(1).expect("one node"),
            groups: NodeSet::EMPTY,
            now: self.now,
            wall: self.now.as_nanos() / 1_000_000,
            validity: if has_lock { TTL } else { Duration::ZERO },
        }
    }

    fn learn(&mut self, host: usize, knowledge: Vec<Knowledge>) {
        for knowledge in knowledge {
            let is_deletion = matches!(knowledge, Knowledge::Deleted(_));
            if !(is_deletion && self.has(Bug::RemembersDeletedRecord)) {
                self.hosts[host].known.learn(knowledge, self.now);
            }
        }
    }

    /// Carries out the job's batches, and returns its first other step.
    fn exchange(&mut self, host: usize, job: &mut Job, mut step: Step, has_lock: bool) -> Step {
        let context = self.context(has_lock);
        while let Step::Send(batch) = step {
            let execute = |call: Call| {
                let operation = Operation::Auxiliary { key: call.key, request: call.request };
                vec![self.store.execute(&operation, self.now)]
            };
            let replies: Vec<_> = batch.calls.into_iter().map(execute).collect();

            if !self.has(Bug::ReadsAreForgotten) {
                self.learn(host, job.knowledge_in(&replies, context));
            }
            if self.has(Bug::ForgetsByReadWithoutLock) && replies[0] == [Reply::Absent] {
                self.learn(host, vec![Knowledge::Deleted(record_key(&self.key, b"", PERIOD))]);
            }
            step = job.handle_replies(&replies, context);
        }
        step
    }

    fn start_job(&mut self, host: usize) -> Result<(), Violation> {
        let params = Params {
            period: PERIOD.into(),
            retention: Ttl::unchecked(100 * TTL),
            max_attempts: self.max_attempts,
            again: false,
            runner: host.to_string(),
            utc_offset: None,
        };
        let mut job = Job::new(&self.key, b"", params);
        let step = job.handle_connected(self.context(false));
        let mut step = self.exchange(host, &mut job, step, false);

        let is_free = !self.is_in_delay() && self.hosts.iter().all(|it| it.running.is_none());
        if step == Step::Lock && is_free {
            step = job.handle_lock(Some(b"owner"), self.context(true));
            step = self.exchange(host, &mut job, step, true);
        }

        match step {
            Step::Start if self.is_over => return Err(Violation::JobRepeated),
            Step::Start => {
                self.is_over = self.max_attempts.is_some();
                self.hosts[host].knows_end = self.is_over;
                self.learn_own(host, &job);
                self.hosts[host].running = Some((job, self.marker));
            }
            Step::End(End::AlreadyDone) if self.is_deleted => {
                return Err(Violation::DeletedRecordReturned);
            }
            Step::End(End::AlreadyDone | End::Exhausted { .. }) => {
                self.hosts[host].knows_end = true
            }
            _ => {}
        }
        Ok(())
    }

    fn learn_own(&mut self, host: usize, job: &Job) {
        if !self.has(Bug::OwnAttemptIsForgotten) {
            self.learn(host, job.own_knowledge(self.context(true)));
        }
    }

    /// `marker` is the server's at the start of the work. A run that has lost its lock fails, and
    /// its process exits at once.
    fn end_work(&mut self, host: usize, mut job: Job, marker: u64) {
        let has_lock = marker == self.marker;
        let succeeds = has_lock && self.draw.chance(400);
        let result = succeeds.then_some(()).ok_or_else(String::new);
        let step = job.handle_result(result, self.context(has_lock));
        self.learn_own(host, &job);
        if has_lock || !self.has(Bug::LostRunWritesNothing) {
            self.exchange(host, &mut job, step, has_lock);
        }

        if succeeds {
            (self.is_over, self.is_deleted) = (true, false);
            self.hosts[host].knows_end = true;
        }
        if !has_lock {
            self.hosts[host] = Host::new();
            self.probe(host);
        }
    }
}
