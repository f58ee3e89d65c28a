//! Starts the tokio runtime and runs a command on it.

use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::exit::Failure;

/// Runs a command on the current thread, which suits commands that mostly wait for I/O.
pub fn single_threaded(command: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    block_on(Builder::new_current_thread(), command)
}

/// Runs a command with a thread for each core.
pub fn multi_threaded(command: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    block_on(Builder::new_multi_thread(), command)
}

fn block_on(
    runtime: Builder,
    command: impl Future<Output = Result<u8, Failure>>,
) -> Result<u8, Failure> {
    let runtime = start_runtime(runtime)?;
    #[cfg(unix)]
    let command = crate::signals::startup::until_terminated(command);
    let code = runtime.block_on(command);
    // A normal shutdown would block on a DNS lookup that is still in progress.
    runtime.shutdown_background();
    code
}

/// The file descriptors needed by the runtime and its tasks, not counting node connections.
#[cfg(unix)]
const MIN_DESCRIPTORS: usize = 12;

/// Builds a runtime. Returns an error where tokio would panic for lack of file descriptors or
/// threads.
pub fn start_runtime(mut runtime: Builder) -> Result<Runtime, Failure> {
    let lacking = |what: &str, error: &str, limit: &str| {
        Failure::system(format!("the system allows too few {what}{error}"))
            .next(format!("raise the limit, for instance with `{limit}`"))
    };

    #[cfg(unix)]
    {
        use std::os::fd::AsFd;
        let open = |_| io::stdin().as_fd().try_clone_to_owned();
        let opened = (0..MIN_DESCRIPTORS).map(open).collect::<Result<Vec<_>, _>>();
        opened.map_err(|error| lacking("files", &format!(": {error}"), "ulimit -n 1024"))?;
    }

    let start = move || -> io::Result<Runtime> {
        let runtime = runtime.enable_all().thread_keep_alive(Duration::MAX).build()?;
        // Start the first blocking thread, used for DNS lookups, now. Once it exists, tokio
        // tolerates failures to spawn more.
        runtime.spawn_blocking(|| ());
        Ok(runtime)
    };

    // A panic here means that no thread could be spawned, so keep the hook from reporting it as a
    // bug.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let started = panic::catch_unwind(AssertUnwindSafe(start));
    panic::set_hook(hook);
    Ok(started.map_err(|_| lacking("threads", "", "ulimit -u 4096"))??)
}
