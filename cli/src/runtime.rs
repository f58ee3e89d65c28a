//! Starts the tokio runtime and runs a command on it.

use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::exit::Failure;

/// Runs a command on this thread: for what waits far more than it works.
pub fn single_threaded(command: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    block_on(Builder::new_current_thread(), command)
}

/// Runs a command with a thread for each core.
pub fn multi_threaded(command: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    block_on(Builder::new_multi_thread(), command)
}

fn block_on(runtime: Builder, command: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    let runtime = start_runtime(runtime)?;
    #[cfg(unix)]
    let command = crate::signals::startup::until_terminated(command);
    let code = runtime.block_on(command);
    // A name that is still being looked up would be waited for.
    runtime.shutdown_background();
    code
}

/// How many files a runtime and what it starts need at least, nodes not counted.
#[cfg(unix)]
const DESCRIPTORS: usize = 12;

/// Starts a runtime, if the system gives enough files and threads. Without them a runtime panics.
pub fn start_runtime(mut runtime: Builder) -> Result<Runtime, Failure> {
    let lacking = |what: &str, error: &str, limit: &str| {
        Failure::system(format!("the system allows too few {what}{error}"))
            .next(format!("raise the limit, for instance with `{limit}`"))
    };
    #[cfg(unix)]
    {
        use std::os::fd::AsFd;
        let open = |_| io::stdin().as_fd().try_clone_to_owned();
        let opened = (0..DESCRIPTORS).map(open).collect::<Result<Vec<_>, _>>();
        opened.map_err(|error| lacking("files", &format!(": {error}"), "ulimit -n 1024"))?;
    }
    let start = move || -> io::Result<Runtime> {
        let runtime = runtime.enable_all().thread_keep_alive(Duration::MAX).build()?;
        // The first thread for names. If there is one, later ones may be refused.
        runtime.spawn_blocking(|| ());
        Ok(runtime)
    };
    // This panic is an answer, and no flaw.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let started = panic::catch_unwind(AssertUnwindSafe(start));
    panic::set_hook(hook);
    Ok(started.map_err(|_| lacking("threads", "", "ulimit -u 4096"))??)
}
