//! Step-by-step tests of a job on three nodes.

use super::*;
use crate::protocol::fixtures::{at, ms, ttl};
use crate::protocol::lock::NodeId;
use crate::protocol::lock::message::{Data, Unknown};

const SERVERS: NodeSet = NodeSet::EMPTY;
const GROUPS: NodeSet = NodeSet::first(3);
const VALIDITY: Duration = ms(10_000);
const RETENTION: u64 = 60_000;
const SILENT: Reply = Reply::Unknown(Unknown::Closed);

fn keys() -> Keys {
    Keys::new(&Key::new(*b"job"), b"", b"p")
}

fn params(max_attempts: Option<u32>) -> Params {
    let retention = ttl(RETENTION);
    Params {
        period: b"p".into(),
        retention,
        max_attempts,
        again: false,
        runner: "me".into(),
        utc_offset: Some(60),
    }
}

fn all(reply: Reply) -> Vec<Reply> {
    vec![reply; 3]
}

/// Only the first node replies.
fn one(reply: Reply) -> Vec<Reply> {
    vec![reply, SILENT, SILENT]
}

fn record(text: &str) -> Reply {
    Reply::Data(Data::Record(text.as_bytes().into()))
}

fn expires_in(millis: u64) -> Reply {
    Reply::Data(Data::Ttl(ms(millis)))
}

fn partly_replicated() -> Reply {
    Reply::Data(Data::PartlyReplicated(5 * SETTLING_PAUSE))
}

fn run(serial: u64, period: &str, attempt: u32, result: Option<Result<(), String>>) -> Run {
    Run {
        serial,
        period: period.into(),
        attempt,
        ended: result.map(|result| (1, result)),
        ..Run::default()
    }
}

/// The positions of the records among the calls of a read. Each is followed by its TTL.
const DONE: usize = 0;
const COUNT: usize = 2;
const HISTORY: usize = 4;

/// The replies to a read that finds nothing, except in the given calls.
fn stored<const N: usize>(found: [(usize, Vec<Reply>); N]) -> Vec<Vec<Reply>> {
    let mut replies = vec![all(Reply::Absent); 6];
    for (call, found) in found {
        replies[call] = found;
    }
    replies
}

/// A job with its current step. Time passes only in the pauses that the job asks for, and in
/// [`Caller::wait`].
struct Caller {
    job: Job,
    context: Context,
    step: Step,
}

impl Caller {
    fn connected(params: Params, groups: NodeSet) -> Self {
        let quorum = Quorum::of(3).unwrap();
        let context = Context { quorum, groups, now: at(1_000), wall: 7, validity: Duration::ZERO };
        let mut job = Job::new(&keys().lock, b"", params);
        Self { step: job.handle_connected(context), job, context }
    }

    /// A caller that has the lock and is about to read the records.
    fn locked(params: Params, groups: NodeSet) -> Self {
        let mut caller = Self::connected(params, groups);
        caller.lock();
        caller
    }

    /// A caller that has read under the lock that the period is due.
    fn due(max_attempts: Option<u32>, groups: NodeSet) -> Self {
        let mut caller = Self::locked(params(max_attempts), groups);
        caller.reply(&stored([]));
        caller
    }

    /// A caller without an attempt limit whose work is running.
    fn working(groups: NodeSet) -> Self {
        let mut caller = Self::due(None, groups);
        assert_eq!(caller.reply(&[]), Step::Start);
        caller
    }

    fn lock(&mut self) {
        self.context.validity = VALIDITY;
        self.step = self.job.handle_lock(Some(b"owner"), self.context);
    }

    fn finish(&mut self, result: Result<(), String>) {
        self.step = self.job.handle_result(result, self.context);
    }

    fn wait(&mut self, time: Duration) {
        self.context.now = self.context.now.after(time);
        self.context.validity = self.context.validity.saturating_sub(time);
    }

    fn batch(&self) -> &Batch {
        let Step::Send(batch) = &self.step else { panic!("nothing to send: {:?}", self.step) };
        batch
    }

    /// Describes each call of the current batch by its action and its record.
    fn calls(&self) -> Vec<String> {
        let Keys { lock, done, attempts, history } = keys();
        let names = [(lock, "lock"), (done, "success"), (attempts, "count"), (history, "history")];
        let describe = |call: &Call| {
            let action = match call.request {
                Auxiliary::WriteRecord { .. } => "write",
                Auxiliary::RaiseCount { .. } => "raise",
                Auxiliary::AwaitReplicas { .. } => "await",
                _ => "read",
            };
            format!("{action} {}", names.iter().find(|(key, _)| *key == call.key).unwrap().1)
        };
        self.batch().calls.iter().map(describe).collect()
    }

    /// The value and TTL that a call of the current batch writes.
    fn written(&self, call: usize) -> (&[u8], Duration) {
        let Auxiliary::WriteRecord { value, ttl } = &self.batch().calls[call].request else {
            panic!("no write")
        };
        (value, ttl.duration())
    }

    fn reply(&mut self, replies: &[Vec<Reply>]) -> Step {
        self.wait(self.batch().delay);
        self.step = self.job.handle_replies(replies, self.context);
        self.step.clone()
    }

    fn grant(&mut self) -> Step {
        self.reply(&[all(Reply::Granted)])
    }

    /// Gives every batch the same replies until the job takes another step. Returns how long that
    /// took.
    fn repeat(&mut self, replies: &[Reply]) -> Duration {
        let started = self.context.now;
        let has_ended =
            (0..1_000).any(|_| !matches!(self.reply(&[replies.to_vec()]), Step::Send(_)));
        assert!(has_ended, "the job retries forever");
        self.context.now.since(started)
    }
}

#[test]
fn a_due_period_runs_under_the_lock_and_records_its_success() {
    let mut caller = Caller::connected(params(None), SERVERS);
    assert_eq!(
        [DONE, COUNT, HISTORY].map(|call| caller.calls().remove(call)),
        ["read success", "read count", "read history"]
    );
    assert_eq!(caller.reply(&stored([])), Step::Lock);
    caller.lock();
    let earlier = run(4, "p", 2, None);
    caller.reply(&stored([(COUNT, all(record("2"))), (HISTORY, one(record(&earlier.encode())))]));
    assert_eq!(caller.calls(), ["write count", "write history"]);
    assert_eq!(
        (caller.written(0), caller.batch().until),
        ((&b"3"[..], ms(RETENTION)), Until::Sent)
    );
    assert_eq!((caller.reply(&[]), caller.job.attempt()), (Step::Start, 3));

    caller.context.wall = 9;
    caller.finish(Ok(()));
    assert_eq!(caller.calls(), ["write success", "write history"]);
    let ended = Some((9, Ok(())));
    let expected = Run {
        runner: "me".into(),
        utc_offset: Some(60),
        started: 7,
        ended,
        ..run(5, "p", 3, None)
    };
    assert_eq!(
        [0, 1].map(|call| Run::decode(caller.written(call).0).unwrap()),
        [expected.clone(), expected]
    );
    assert_eq!(caller.grant(), Step::End(End::Finished { recorded: true }));
    assert!(!caller.job.met_failover());
}

#[test]
fn the_keys_of_a_jobs_records_are_stable() {
    let Keys { done, attempts, history, .. } = keys();
    assert_eq!(done, "{job}:70:redquorum:done");
    assert_eq!(attempts, "{job}:70:redquorum:attempts");
    assert_eq!(history, "{job}:redquorum:history");
}

#[test]
fn one_success_record_proves_a_period_done_but_only_a_quorum_proves_it_due() {
    for (replies, period) in [
        (vec![Reply::Absent, record("1"), SILENT], Period::Done { missing: NodeSet::first(1) }),
        (vec![Reply::Absent, Reply::Absent, SILENT], Period::Due),
        (one(Reply::Absent), Period::Unknown),
    ] {
        assert_eq!(Period::of(Quorum::of(3).unwrap(), &replies), period);
    }
}

#[test]
fn the_latest_successful_run_is_reported() {
    let [first, second] = [1, 2].map(|started| Run { started, ..Run::default() });
    assert_eq!(
        success(&[record(&second.encode()), record(&first.encode()), record("1")]),
        Some(second)
    );
}

/// The read took 10 ms, so the longest-lived original may have that much less time left.
#[test]
fn a_success_record_is_copied_to_the_nodes_that_lack_it_and_expires_with_the_original() {
    let partial = vec![Reply::Absent, record("1"), record("1")];
    for (done, left, copied_for) in
        [(partial.clone(), 500, Some(490)), (partial, 10, None), (all(record("1")), 500, None)]
    {
        for start in [Caller::connected, Caller::locked] {
            let mut caller = start(params(None), SERVERS);
            caller.wait(ms(10));
            let ttls = vec![Reply::Absent, expires_in(left), expires_in(5)];
            caller.reply(&stored([(DONE, done.clone()), (DONE + 1, ttls)]));
            if let Some(millis) = copied_for {
                let request = Auxiliary::RestoreRecord { value: b"1"[..].into(), ttl: ttl(millis) };
                assert_eq!(
                    caller.batch().calls,
                    [Call { nodes: NodeSet::first(1), key: keys().done, request }]
                );
                caller.grant();
            }
            assert_eq!(caller.step, Step::End(End::AlreadyDone));
        }
    }
}

#[test]
fn a_rerun_ignores_an_earlier_success_and_the_attempt_limit() {
    let mut caller = Caller::connected(Params { again: true, ..params(Some(1)) }, SERVERS);
    assert_eq!(caller.step, Step::Lock);
    caller.lock();
    caller.reply(&stored([(DONE, all(record("1"))), (COUNT, all(record("1")))]));
    assert_eq!(
        caller.batch().calls[0].request,
        Auxiliary::RaiseCount { count: 2, ttl: ttl(RETENTION) }
    );
}

#[test]
fn a_write_keeps_the_ttl_of_its_record_and_of_the_attempt_count() {
    let mut caller = Caller::locked(params(None), SERVERS);
    caller.reply(&stored([
        (COUNT + 1, one(expires_in(100_000))),
        (HISTORY + 1, one(expires_in(200_000))),
    ]));
    caller.wait(ms(1_000));
    caller.finish(Ok(()));
    assert_eq!([0, 1].map(|call| caller.written(call).1), [ms(99_000), ms(199_000)]);
}

#[test]
fn a_read_without_a_quorum_is_repeated_once() {
    for (max_attempts, call) in [(None, DONE), (Some(1), DONE), (Some(1), COUNT)] {
        let mut caller = Caller::locked(params(max_attempts), SERVERS);
        let read = caller.batch().clone();
        let unread = stored([(call, one(Reply::Absent))]);
        assert_eq!(caller.reply(&unread), Step::Send(Batch { delay: RECORD_RETRY_PAUSE, ..read }));
        assert_eq!(caller.reply(&unread), Step::End(End::Unknown(one(Reply::Absent))));
    }
}

#[test]
fn a_job_without_an_attempt_limit_runs_even_if_the_count_is_unreadable() {
    let mut caller = Caller::locked(params(None), SERVERS);
    caller.reply(&stored([(COUNT, all(SILENT))]));
    assert_eq!(caller.reply(&[]), Step::Start);
}

#[test]
fn an_exhausted_period_does_not_run_and_its_count_is_copied_to_nodes_with_a_lower_one() {
    let last = run(1, "p", 2, Some(Err("no".into())));
    let history = one(record(&[run(2, "q", 1, None).encode(), last.encode()].join("\n")));
    let exhausted = Step::End(End::Exhausted { attempts: 2, last: Some(last) });
    let read = |counts| {
        let mut caller = Caller::locked(params(Some(2)), SERVERS);
        let ttls = vec![expires_in(900), expires_in(500), expires_in(400)];
        caller.reply(&stored([(COUNT, counts), (COUNT + 1, ttls), (HISTORY, history.clone())]));
        caller
    };
    assert_eq!(read(all(record("2"))).step, exhausted);

    let mut caller = read(vec![record("1"), record("2"), record("2")]);
    let request = Auxiliary::RaiseCount { count: 2, ttl: ttl(500) };
    assert_eq!(
        caller.batch().calls,
        [Call { nodes: NodeSet::first(1), key: keys().attempts, request }]
    );
    assert_eq!(caller.grant(), exhausted);
}

#[test]
fn without_the_lock_a_period_is_exhausted_only_once_its_last_attempt_is_over() {
    let failed = |attempt| run(1, "p", attempt, Some(Err("no".into())));
    let absent = || all(Reply::Absent);
    for (what, count, runs, done, is_exhausted) in [
        ("it failed", "2", vec![failed(2)], absent(), true),
        (
            "a later run started",
            "2",
            vec![run(1, "p", 2, None), run(2, "q", 1, None)],
            absent(),
            true,
        ),
        ("it is running", "2", vec![run(1, "p", 2, None)], absent(), false),
        ("it succeeded", "2", vec![run(1, "p", 2, Some(Ok(())))], absent(), false),
        ("the history lacks it", "2", vec![failed(1)], absent(), false),
        ("an attempt is left", "1", vec![failed(1)], absent(), false),
        ("a success may be unread", "2", vec![failed(2)], one(Reply::Absent), false),
    ] {
        let mut caller = Caller::connected(params(Some(2)), SERVERS);
        caller.step = caller.job.handle_lock(None, caller.context);
        let history = runs.iter().map(|run| record(&run.encode())).collect();

        let step =
            caller.reply(&stored([(DONE, done), (COUNT, all(record(count))), (HISTORY, history)]));

        let exhausted = End::Exhausted { attempts: 2, last: Some(runs[0].clone()) };
        assert_eq!(
            step,
            Step::End(if is_exhausted { exhausted } else { End::InProgress }),
            "{what}"
        );
    }
}

#[test]
fn a_limited_attempt_starts_only_after_a_quorum_has_counted_it() {
    let mut caller = Caller::due(Some(1), SERVERS);
    caller.reply(&[one(Reply::Granted)]);
    assert_eq!(caller.calls(), ["raise count"]);
    caller.grant();
    assert_eq!(caller.calls(), ["write history"]);
    assert_eq!(caller.reply(&[]), Step::Start);
}

#[test]
fn a_limited_attempt_does_not_start_once_the_lock_has_ended() {
    let mut reading = Caller::locked(params(Some(1)), SERVERS);
    reading.wait(VALIDITY);
    assert_eq!(reading.reply(&stored([])), Step::End(End::StartUnrecorded(all(Reply::Absent))));

    for replies in [all(Reply::Granted), all(SILENT)] {
        let mut counting = Caller::due(Some(1), SERVERS);
        counting.context.validity = Duration::ZERO;
        assert_eq!(
            counting.reply(std::slice::from_ref(&replies)),
            Step::End(End::StartUnrecorded(replies))
        );
    }
}

#[test]
fn counting_an_attempt_is_retried_for_one_validity_unless_it_is_forbidden() {
    for (replies, retried_for) in
        [(all(SILENT), VALIDITY), (all(Reply::Forbidden("NOPERM".into())), Duration::ZERO)]
    {
        let mut caller = Caller::due(Some(1), SERVERS);
        // Renewals of the lock do not prolong the retries.
        caller.context.validity = 2 * VALIDITY;
        assert_eq!(caller.repeat(&replies), retried_for);
        assert_eq!(caller.step, Step::End(End::StartUnrecorded(replies)));
    }
}

#[test]
fn a_failure_rewrites_the_count_and_the_history_only_under_the_lock() {
    let unrecorded = Step::End(End::Finished { recorded: false });
    let mut caller = Caller::working(SERVERS);
    caller.finish(Err("no".into()));
    assert_eq!(caller.calls(), ["write count", "write history"]);
    assert_eq!(caller.grant(), unrecorded);

    let mut late = Caller::working(SERVERS);
    late.wait(VALIDITY);
    late.finish(Err("no".into()));
    assert_eq!(late.step, unrecorded);
}

/// Only a rewrite on replicated groups, after work that ended under the lock, indicates a failover.
#[test]
fn recording_a_success_is_retried_while_the_lock_lasts_and_through_a_failover() {
    for (groups, worked_for, retried_for, met_failover) in [
        (SERVERS, Duration::ZERO, VALIDITY, false),
        (SERVERS, VALIDITY, Duration::ZERO, false),
        (GROUPS, Duration::ZERO, VALIDITY + FAILOVER_ALLOWANCE, true),
        (GROUPS, VALIDITY, FAILOVER_ALLOWANCE, false),
    ] {
        let mut caller = Caller::working(groups);
        caller.wait(worked_for);
        caller.finish(Ok(()));
        assert_eq!(caller.calls().contains(&"write history".to_owned()), worked_for < VALIDITY);
        assert_eq!(
            (caller.repeat(&one(Reply::Granted)), caller.job.met_failover()),
            (retried_for, met_failover)
        );
        assert_eq!(caller.step, Step::End(End::Finished { recorded: false }));
    }
}

#[test]
fn on_groups_the_replicas_get_the_lock_and_then_the_count_before_the_work_starts() {
    let mut caller = Caller::due(Some(1), GROUPS);
    assert_eq!(
        caller.batch().calls[0].request,
        Auxiliary::AwaitReplicas { value: b"owner"[..].into() }
    );
    for call in ["await lock", "raise count", "await count", "write history"] {
        assert_eq!(caller.calls(), [call]);
        caller.grant();
    }
    assert_eq!(caller.step, Step::Start);
}

#[test]
fn replicas_are_awaited_only_if_the_quorum_depends_on_a_group() {
    for (replies, awaits) in
        [(all(Reply::Granted), false), (vec![Reply::Granted, Reply::Granted, SILENT], true)]
    {
        let mut caller = Caller::working(NodeSet::first(1));
        caller.finish(Ok(()));
        caller.reply(&[replies]);
        if awaits {
            assert_eq!(caller.batch().calls[0].nodes, NodeSet::first(1));
            caller.reply(&[one(Reply::Granted)]);
        }
        assert_eq!(caller.step, Step::End(End::Finished { recorded: true }));
    }
}

#[test]
fn with_a_replica_missing_a_success_counts_after_the_settling_time() {
    let mut caller = Caller::working(GROUPS);
    caller.finish(Ok(()));
    caller.grant();
    caller.reply(&[vec![Reply::Granted, partly_replicated(), SILENT]]);
    assert_eq!(caller.batch().calls[0].nodes, [1, 2].map(NodeId::new).into_iter().collect());
    assert_eq!(caller.repeat(&[SILENT, partly_replicated(), SILENT]), 5 * SETTLING_PAUSE);
    assert_eq!(caller.step, Step::End(End::Finished { recorded: true }));
}

#[test]
fn a_success_that_the_primaries_or_their_replicas_do_not_get_is_written_again() {
    let mut caller = Caller::working(GROUPS);
    caller.finish(Ok(()));
    caller.reply(&[one(Reply::Granted)]);
    assert_eq!(caller.calls(), ["write success", "write history"]);
    caller.grant();
    caller.reply(&[vec![partly_replicated(), Reply::Absent, SILENT]]);
    assert_eq!(caller.calls(), ["write success", "write history"]);
}

#[test]
fn a_start_on_groups_is_retried_under_the_same_lock_while_a_quorum_may_have_that_lock() {
    for (batches, replies) in [(0, one(Reply::Absent)), (2, all(Reply::Absent))] {
        let mut caller = Caller::due(Some(1), GROUPS);
        for _ in 0..batches {
            caller.grant();
        }
        caller.reply(&[replies]);
        assert_eq!(caller.calls(), ["await lock"]);
    }
}

#[test]
fn a_lock_that_ends_while_the_replicas_are_awaited_is_acquired_again() {
    for batches in [0, 2] {
        let mut caller = Caller::due(Some(1), GROUPS);
        for _ in 0..batches {
            caller.grant();
        }
        caller.wait(VALIDITY);
        assert_eq!(caller.grant(), Step::Lock);
    }
}

#[test]
fn a_lock_from_replaced_primaries_is_acquired_again_a_limited_number_of_times() {
    let mut caller = Caller::due(Some(1), GROUPS);
    for _ in 0..MAX_RELOCKS {
        assert_eq!(caller.reply(&[all(Reply::Absent)]), Step::Lock);
        caller.lock();
        caller.reply(&stored([]));
    }
    assert_eq!(
        caller.reply(&[all(Reply::Absent)]),
        Step::End(End::StartUnrecorded(all(Reply::Absent)))
    );
}

#[test]
fn after_the_wait_a_start_is_retried_only_if_its_attempt_may_be_counted() {
    let overdue = |batches| {
        let mut caller = Caller::due(Some(1), GROUPS);
        for _ in 0..batches {
            caller.grant();
        }
        caller.job.set_wait(JobWait::fixed(Wait::AtMost(Duration::ZERO), caller.context.now));
        caller
    };
    for replies in [one(Reply::Absent), all(Reply::Absent)] {
        assert_eq!(
            overdue(0).reply(std::slice::from_ref(&replies)),
            Step::End(End::StartUnrecorded(replies))
        );
    }

    let mut counted = overdue(2);
    counted.reply(&[all(Reply::Absent)]);
    assert_eq!(counted.calls(), ["await lock"]);
}

#[test]
fn a_final_failure_is_retried_until_the_replicas_have_it_and_writes_no_success() {
    let mut caller = Caller::working(GROUPS);
    caller.step = caller.job.handle_final_failure("cut".into(), caller.context);
    assert_eq!(caller.written(0).0, b"1000000001");

    caller.reply(&[one(Reply::Granted)]);
    assert_eq!(caller.calls(), ["write count", "write history"]);
    caller.grant();
    assert_eq!(caller.calls(), ["await count"]);
    assert_eq!(caller.grant(), Step::End(End::Finished { recorded: true }));
}

#[test]
fn a_closed_period_runs_only_if_forced_and_stays_closed() {
    let closed = stored([(COUNT, vec![record("1"), record("1000000001"), Reply::Absent])]);
    for limit in [None, Some(5)] {
        let step = Caller::locked(params(limit), SERVERS).reply(&closed);
        assert_eq!(step, Step::End(End::Exhausted { attempts: 1, last: None }));
    }

    let mut forced = Caller::locked(Params { again: true, ..params(None) }, SERVERS);
    forced.reply(&closed);
    assert_eq!((forced.job.attempt(), forced.written(0).0), (2, &b"1000000002"[..]));
}
