//! Routine maintenance on servers with default settings, beside three kinds of user: a running job,
//! a service that takes short locks, and a cron line that starts after the event.

mod causes;
mod failovers;
mod independent;
mod replicas;

use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use harness::PREFIX;
use redquorum::{Redlock, RedlockBuilder};

use crate::support::{Running, Scratch, cli_with, code, err, eventually, run_to_end, spawn};

/// A job and a service on the same nodes.
struct Drill {
    nodes: Vec<String>,
    flags: Vec<String>,
    job: Running,
    service: Service,
    scratch: Scratch,
}

impl Drill {
    fn start(nodes: Vec<String>) -> Self {
        Self::start_with(nodes, &[], |builder| builder)
    }

    /// Every command gets `flags`, and `configure` does the same for the service.
    fn start_with(
        nodes: Vec<String>,
        flags: &[&str],
        configure: impl FnOnce(RedlockBuilder) -> RedlockBuilder,
    ) -> Self {
        let scratch = Scratch::new();
        let work =
            ["job", "--", "sh", "-c", "touch started; until [ -e done ]; do sleep 0.5; done"];
        let mut command = cli_with(&nodes, &[&["run"], flags, &work].concat());
        command.current_dir(scratch.dir());
        let mut job = spawn(command);
        let service = Service::start(configure(Redlock::builder().nodes(&nodes).prefix(PREFIX)));
        eventually("the job starts", || {
            scratch.path("started").exists() || job.ends_within(Duration::ZERO)
        });
        assert!(scratch.path("started").exists(), "{}", err(&job.end()));
        service.until_granted();
        service.take_refusals();
        Self {
            nodes,
            flags: flags.iter().map(ToString::to_string).collect(),
            job,
            service,
            scratch,
        }
    }

    fn cron(&self, flags: &[&str]) -> Output {
        cron(&self.nodes, &self.flags, flags)
    }

    /// Checks that `event` has paused neither the service nor a new process.
    #[track_caller]
    fn assert_no_pause(&self, event: &str) {
        let cron = self.cron(&["--nonblock"]);
        assert_eq!(code(&cron), 0, "{event}: {}", err(&cron));
        // The service's next confirmation is due within a second.
        thread::sleep(Duration::from_millis(1_200));
        self.service.until_granted();
        assert_eq!(self.service.take_refusals(), [""; 0], "{event}");
    }

    /// Checks that new locks resume within the default wait.
    #[track_caller]
    fn assert_locks_resume(&self) {
        let cron = self.cron(&[]);
        assert_eq!(code(&cron), 0, "{}", err(&cron));
        self.service.until_granted();
    }

    /// Checks that the job has survived, and returns its warnings.
    #[track_caller]
    fn finish(self) -> String {
        std::fs::write(self.scratch.path("done"), "").expect("a file");
        let output = self.job.end();
        assert_eq!(code(&output), 0, "{}", err(&output));
        err(&output).lines().filter(|line| !line.contains("waiting for lock")).collect()
    }
}

fn cron(nodes: &[String], common: &[String], flags: &[&str]) -> Output {
    let common: Vec<_> = common.iter().map(String::as_str).collect();
    run_to_end(cli_with(nodes, &[&["run"], &common[..], flags, &["cron", "--", "true"]].concat()))
}

/// Takes and releases a lock twenty times a second, without waiting.
struct Service(Arc<Attempts>);

#[derive(Default)]
struct Attempts {
    was_granted: AtomicBool,
    refusals: Mutex<Vec<String>>,
}

impl Service {
    fn start(builder: RedlockBuilder) -> Self {
        let attempts = Arc::<Attempts>::default();
        let shared = Arc::downgrade(&attempts);
        let serve = async move {
            let redlock = builder.build().await.expect("connected");
            // A new name each time, so that a release that a failover has lost blocks nothing.
            for number in 0.. {
                let result = redlock.try_acquire(format!("service:{number}")).await;
                let Some(attempts) = shared.upgrade() else { break };
                match result {
                    Ok(_) => attempts.was_granted.store(true, Ordering::SeqCst),
                    Err(error) => {
                        attempts.refusals.lock().expect("no panic").push(format!("{error:#}"))
                    }
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        thread::spawn(move || runtime.block_on(serve));
        Self(attempts)
    }

    #[track_caller]
    fn until_granted(&self) {
        self.0.was_granted.store(false, Ordering::SeqCst);
        eventually("the service gets a lock", || self.0.was_granted.load(Ordering::SeqCst));
    }

    fn take_refusals(&self) -> Vec<String> {
        std::mem::take(&mut self.0.refusals.lock().expect("no panic"))
    }
}
