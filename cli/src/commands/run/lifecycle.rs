//! The steps of `run`: connect, acquire, start the command, supervise it, release.

use std::cell::Cell;
use std::ffi::OsStr;
use std::future::Future;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::join;
use jiff::Timestamp;
use nix::sys::signal::Signal;
use redquorum::{CauseKind, LockGuard, Lost, Redlock};

use super::args::Args;
use super::job::Job;
use super::lock::Lock;
use super::messages::metrics::{Measured, write_metrics};
use super::process::deadlines::Deadlines;
use super::process::exit_status::Ended;
use super::process::group::ProcessGroup;
use super::process::signals::Signals;
use super::process::terminal::Terminal;
use super::process::watchdog::{Target, Watchdog, no_watchdog_message};
use super::process::{launch, signals, watchdog};
use super::scheduled::FailedAttempt;
use super::supervisor;
use crate::client::nested::{READERS_MARKER, enclosing_locks, readers_marker, refuse_nested};
use crate::client::nodes::try_all_nodes;
use crate::client::prefixed_name::note_prefixed_name;
use crate::config::args::GlobalArgs;
use crate::config::duration::Wait;
use crate::config::hidden_nodes::hide_nodes;
use crate::config::{Config, RUN_MARKER, TTL};
use crate::exit::{self, Failure, Kind};
use crate::output::advice::EVICTION_ADVICE;
use crate::output::format::{millis, time};
use crate::output::json::Event;
use crate::output::{Output, stderr};
use crate::runtime::start_runtime;
use crate::signals::{ctrl_c, sigttou};

/// How long to wait at exit for pending releases. Whatever remains expires with its TTL.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long `--metrics` waits at exit for nodes that are still connecting.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for queued messages to reach stderr before the command starts.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(10);

/// How long to wait for the lock before reporting who holds it.
const ANNOUNCE_WAIT_AFTER: Duration = Duration::from_secs(1);

pub fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let signal = signals::parse(&args.signal)?;
    let period = args.period(Timestamp::now())?;
    // A job that its settings stop must raise its alerts too.
    let config = Config::find_for_locks(global, args.ttl)
        .inspect_err(|failure| write_metrics(args, output, Err(failure), Measured::default()))?;
    refuse_password_in_flag(global)?;
    refuse_forking_setsid(args)?;
    args.keys().for_each(|key| note_prefixed_name(&config, key, output));
    let ttl = config.ttl.unwrap_or(TTL);
    let deadlines = match args.max_hold {
        Some(_) => Deadlines::with_max_hold(ttl, args.grace)?,
        None => Deadlines::new(ttl, args.grace)?,
    };

    let runtime = start_runtime(tokio::runtime::Builder::new_current_thread())?;
    // Start the watchdog early, so that its startup overlaps with the acquisition.
    let watchdog = Watchdog::start();

    let began = Instant::now();
    let job = Job {
        args,
        output,
        config,
        ttl,
        deadlines,
        signal,
        period,
        waited: Cell::new(None),
        open_attempt: Cell::new(None),
        is_period_closed: Cell::new(false),
        has_lost_lock: Cell::new(false),
        has_other_standby: Cell::new(false),
        ended: Cell::new(None),
        hazards: Cell::default(),
    };
    job.warn_of_suspect_flags();

    let code = runtime.block_on(job.run(watchdog));
    // A normal shutdown would block on a DNS lookup that is still in progress.
    runtime.shutdown_background();

    if args.metrics.is_some() {
        let took = job.ended.get().unwrap_or_else(Instant::now) - began;
        let measured = Measured { took, waited: job.waited.get(), hazards: job.hazards.take() };
        sigttou::blocked(|| write_metrics(args, output, code.as_ref(), measured));
    }
    code
}

/// Every user of the machine could read such a password for as long as the command runs.
fn refuse_password_in_flag(global: &GlobalArgs) -> Result<(), Failure> {
    if global.has_password() {
        let what = "an address in a flag has a password, which every user of this machine can see \
                    while the command runs";
        return Err(Failure::usage(what).next(
            "put the addresses into REDQUORUM_NODES, or the password into a --password-file",
        ));
    }
    Ok(())
}

/// In a terminal, `sudo` makes its command the leader of a group, which `run` cannot prevent.
fn refuse_forking_setsid(args: &Args) -> Result<(), Failure> {
    if launch::has_plain_setsid_behind_sudo(&args.command) && Terminal::open().is_some() {
        let what = "behind sudo in a terminal, setsid can exit at once, and its work would go on \
                    without the lock";
        return Err(Failure::usage(what)
            .next("write `setsid --wait`, or `setsid -f` for a service that needs no lock"));
    }
    Ok(())
}

/// Runs the watchdog or the launcher if `name`, the first program argument, selects one, and
/// returns its exit code.
pub fn run_helper(name: &OsStr) -> Option<u8> {
    match name.to_str()? {
        watchdog::NAME => Some(watchdog::run()),
        launch::NAME => Some(launch::launch()),
        _ => None,
    }
}

/// Why `run` ended before the command started.
enum Stopped {
    By(Signal),
    Failed(Failure),
}

impl Job<'_> {
    async fn run(&self, watchdog: std::io::Result<Watchdog>) -> Result<u8, Failure> {
        let began = Instant::now();
        let mut signals = Signals::listen()?;
        let wait = self.config.wait(self.args.wait);
        let redlock = match until_signal(&mut signals, self.config.client(self.ttl, wait)).await {
            Ok(redlock) => redlock,
            Err(stopped) => return self.stopped(stopped),
        };

        let guard = match until_signal(&mut signals, self.acquire(&redlock, wait, began)).await {
            Ok(Some(guard)) => guard,
            Ok(None) => {
                self.warn_of_other_times(&redlock).await;
                self.close(&redlock).await;
                return Ok(exit::OK);
            }
            Err(stopped) => {
                // Remove any keys that the interrupted acquisition has set.
                self.close(&redlock).await;
                return self.stopped(stopped);
            }
        };

        let token = guard.named(&self.config.prefix, &self.args.key).fencing_token().map(u64::from);
        let valid = guard.remaining();
        let after = began.elapsed();
        self.waited.set(Some(after));
        let fenced = token.map_or_else(String::new, |token| format!(", fencing token {token}"));
        self.progress(
            Event::Acquired {
                fencing_token: token,
                slot: guard.slot(),
                validity_ms: millis(valid),
                after_ms: millis(after),
            },
            &format!("lock \"{}\" acquired after {}{fenced}", self.args.key, time(after)),
        );

        let (code, ..) = tokio::join!(
            self.hold(&redlock, guard, watchdog, &mut signals),
            self.warn_of_namesake(&redlock),
            self.warn_of_other_times(&redlock)
        );
        self.report_failed_attempt();

        if code.as_ref().is_err_and(|failure| matches!(failure.kind, Kind::StillRunning { .. })) {
            // The command survived SIGKILL. Its lock must stay until it expires, so there is no
            // release to wait for.
            self.note_hazards();
            return code;
        }
        tokio::select! {
            biased;
            _ = self.close(&redlock) => {}
            // The release has been sent. Another termination signal cancels the wait for the
            // replies.
            _ = signals.next_termination() => {}
        }
        code
    }

    /// Closes the client. That withdraws its hazards, so they are noted first, for `--metrics`.
    async fn close(&self, redlock: &Redlock) {
        self.ended.set(Some(Instant::now()));
        if self.args.metrics.is_some() {
            // A short command can end before a distant node has shown its settings.
            let _ = tokio::time::timeout(SURVEY_TIMEOUT, try_all_nodes(redlock)).await;
        }
        self.note_hazards();
        redlock.close(CLOSE_TIMEOUT).await;
    }

    fn note_hazards(&self) {
        let mut counts = redquorum::Hazard::lasting_counts();
        // A zero would deny a hazard that a short run had no time to find.
        counts.retain(|_, count| *count > 0);
        self.hazards.set(counts);
    }

    /// Acquires the lock, and reports its holder or an outage if the wait is long.
    async fn acquire(
        &self,
        redlock: &Redlock,
        wait: Wait,
        began: Instant,
    ) -> Result<Option<Lock>, Failure> {
        for key in self.args.keys() {
            refuse_nested(redlock, key, self.args.access()).await?;
        }
        let mut acquiring = Box::pin(Lock::acquire(redlock, self, wait, began));
        tokio::select! {
            biased;
            acquired = &mut acquiring => return acquired,
            () = tokio::time::sleep(ANNOUNCE_WAIT_AFTER) => {}
        }
        let reporting = join(self.announce_wait(redlock), self.warn_of_outages(redlock));
        tokio::select! {
            biased;
            acquired = acquiring => acquired,
            ((), never) = reporting => match never {},
        }
    }

    /// Runs the command, and releases the lock after it.
    async fn hold(
        &self,
        redlock: &Redlock,
        guard: Lock,
        watchdog: std::io::Result<Watchdog>,
        signals: &mut Signals,
    ) -> Result<u8, Failure> {
        let mut watchdog = match watchdog {
            Ok(watchdog) => Some(watchdog),
            Err(error) => {
                self.event(Event::Unguarded, &no_watchdog_message(&error));
                None
            }
        };

        let named = |key| guard.named(&self.config.prefix, key);
        let tokens: Vec<_> = self
            .args
            .keys()
            .filter_map(|key| Some(named(key).fencing_token()?.to_string()))
            .collect();
        let value = named(&self.args.key).value();
        let mark = value.clone().unwrap_or_else(|| format!("{:032X}", rand::random::<u128>()));
        let others =
            guard.locks().iter().filter_map(LockGuard::value).filter(|value| *value != mark);
        let marks: Vec<_> = enclosing_locks().chain(others).chain([mark.clone()]).collect();

        let environment = [
            ("REDQUORUM_KEY", Some(self.args.key.clone())),
            ("REDQUORUM_TTL_MS", Some(self.ttl.as_millis().to_string())),
            ("REDQUORUM_HOLDER", value),
            ("REDQUORUM_FENCING_TOKEN", tokens.first().cloned()),
            ("REDQUORUM_FENCING_TOKENS", (tokens.len() > 1).then(|| tokens.join(" "))),
            ("REDQUORUM_SLOT", guard.slot().map(|slot| slot.to_string())),
            (RUN_MARKER, Some(marks.join(","))),
        ];
        let nodes = if self.args.pass_nodes { Vec::new() } else { hide_nodes(&self.config) };
        let period = self.period.iter().map(|period| ("REDQUORUM_PERIOD", Some(period.id.clone())));
        let reader = self
            .args
            .shared
            .then(|| (READERS_MARKER, Some(readers_marker(redlock, &self.args.key))));
        let environment: Vec<_> =
            environment.into_iter().chain(nodes).chain(period).chain(reader).collect();

        // Earlier messages should appear before the command's output.
        stderr::flush(FLUSH_TIMEOUT);
        let mut terminal = Terminal::open();
        let pid = watchdog.as_ref().map(Watchdog::pid);
        let (mut group, mut launch) =
            match ProcessGroup::start(&self.args.command, &environment, pid) {
                Ok(started) => started,
                Err(failure) => {
                    return Err(not_run(guard, failure).await);
                }
            };
        // A job gets the terminal only when it asks for it. Until then Ctrl-C passes through `run`,
        // which must know of it if the command catches it and exits with 0. A command that
        // starts a session would leave the terminal to an empty group.
        if let Some(terminal) = &mut terminal
            && self.period.is_none()
            && !group.may_call_setsid
        {
            terminal.lend_unless_piped(group.id());
        }

        let target = Target {
            group: group.id().as_raw(),
            leader: Some(group.leader().as_raw()),
            leader_start: group.leader_start,
            mark,
            signal: self.signal as i32,
            signals_leader_only: self.args.signal_main_only,
            spares_detached: false,
            claimed_sessions: Vec::new(),
            grace: self.deadlines.time_to_kill(),
            key: self.output.json.then(|| self.args.key.clone()),
        };
        if let Some(watchdog) = &mut watchdog {
            watchdog.set_target(&target);
        }

        let supervisor = supervisor::Supervisor::new(
            self,
            &guard,
            target,
            &mut group,
            &mut watchdog,
            &mut terminal,
        );
        let outcome = supervisor.run(&launch, signals).await;
        drop(terminal);

        let ended = group.ended.map_or(exit::SYSTEM, Ended::code);
        match outcome {
            supervisor::End::Finished => match launch.failure() {
                Some(failure) => Err(not_run(guard, failure).await),
                None => self.release(guard, ended, &group, signals).await,
            },
            supervisor::End::Interrupted(signal) => {
                ctrl_c::record_interruption(signal);
                self.release(guard, Ended::Signal(signal as i32).code(), &group, signals).await
            }
            supervisor::End::Stopped { failure, attempt } => {
                self.record_stop(&guard, attempt).await;
                if guard.lost().now_or_never() == Some(Lost::TakenOver) {
                    // The command has stopped, so release the revoked lock now. Otherwise it would
                    // block others for the rest of its TTL.
                    let _ = guard.release().await;
                    return Err(failure);
                }

                // Dropping the guard removes the remaining keys without waiting for replies.
                drop(guard);
                Err(failure)
            }
            supervisor::End::StillRunning { failure, attempt } => {
                self.record_stop(&guard, attempt).await;
                // The command may still be running, so leak the guard and let the keys expire with
                // their TTL.
                std::mem::forget(guard);
                Err(failure)
            }
        }
    }

    async fn record_stop(&self, guard: &Lock, attempt: Option<FailedAttempt>) {
        self.has_lost_lock.set(!guard.is_valid());
        let (Lock::Once(guard), Some(attempt)) = (guard, attempt) else { return };
        if attempt.is_final {
            self.is_period_closed.set(guard.mark_failed_finally(attempt.reason).await);
        } else {
            guard.mark_failed(attempt.reason).await;
        }
    }

    async fn release(
        &self,
        guard: Lock,
        ended: u8,
        group: &ProcessGroup,
        signals: &mut Signals,
    ) -> Result<u8, Failure> {
        supervisor::report_survivors(self, group);

        let (code, result) = self.judge(ended, signals.stop_requested());
        let finished = async {
            if let Lock::Once(guard) = &guard {
                self.record(guard, result).await;
            }
            guard.release().await
        };
        let released = tokio::select! {
            biased;
            released = finished => Some(released),
            // A termination signal ends the wait for the release's replies. The command has already
            // exited, so its exit code is kept.
            _ = signals.next_termination() => None,
        };

        let is_confirmed = matches!(released, Some(Ok(())));
        let fate = if !is_confirmed {
            "has no confirmed release"
        } else if self.args.hold_at_least.is_some() {
            "is free within its TTL"
        } else {
            "is released"
        };
        self.progress(
            Event::Released { code: ended, released: is_confirmed },
            &format!("the command ended with {ended}; lock \"{}\" {fate}", self.args.key),
        );

        let Some(Err(error)) = released else { return Ok(code) };
        use redquorum::ReleaseError::{Expired, TakenOver};
        match error {
            _ if error.report().cause_kind() == CauseKind::RanOut => {
                let text = format!(
                    "lock \"{}\" covered the command, but expired before its release",
                    self.args.key
                );
                self.event(Event::Unconfirmed, &text);
                Ok(code)
            }
            Expired { .. } | TakenOver { .. } => {
                let next = match error.report().cause_kind() {
                    CauseKind::Failover => supervisor::FAILOVER_ADVICE,
                    CauseKind::Eviction => EVICTION_ADVICE,
                    _ => "check what the command did; find out who deletes keys on the nodes",
                };
                let failure = Failure::from(error);
                let what = format!(
                    "the command ended with {ended}, but the lock was lost before that: {}",
                    failure.what
                );
                Err(Failure { what, ..failure }.next(next))
            }
            _ => {
                let text = format!("{error}; the TTL frees it within {}", time(self.ttl));
                self.event(Event::Unconfirmed, &text);
                Ok(code)
            }
        }
    }

    fn stopped(&self, stopped: Stopped) -> Result<u8, Failure> {
        match stopped {
            Stopped::By(signal) => {
                ctrl_c::record_interruption(signal);
                self.report_stopped(signal);
                Ok(exit::SIGNALLED.saturating_add(signal as u8))
            }
            Stopped::Failed(failure) if failure.code == exit::HELD => {
                Err(Failure { code: self.args.held_code, ..failure })
            }
            Stopped::Failed(failure) => Err(failure),
        }
    }
}

/// Releases the lock after the command failed to start. A release error is ignored in favour of
/// `failure`.
async fn not_run(guard: Lock, failure: Failure) -> Failure {
    guard.mark_failed("could not be run").await;
    let _ = guard.release().await;
    failure
}

/// Awaits `future`, unless a termination signal arrives first.
async fn until_signal<T, E: Into<Failure>>(
    signals: &mut Signals,
    future: impl Future<Output = Result<T, E>>,
) -> Result<T, Stopped> {
    tokio::select! {
        biased;
        signal = signals.next_termination() => Err(Stopped::By(signal)),
        done = future => done.map_err(|error| Stopped::Failed(error.into())),
    }
}
