//! Spawns the library's tasks.

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Takes a boxed future, because Tokio compiles its task machinery twice for each type of future
/// that is spawned.
pub(crate) fn spawn(runtime: &Handle, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    runtime.spawn(task)
}
