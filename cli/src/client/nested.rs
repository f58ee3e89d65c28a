//! Detects a call that would wait for a lock held by an enclosing `redquorum run`.

use std::hash::{DefaultHasher, Hash, Hasher};

use redquorum::Redlock;

use super::lock_view::LockView;
use super::permits::Permits;
use crate::config::RUN_MARKER;
use crate::exit::{self, Failure};
use crate::output::format::sanitize;

/// Names the read locks that a command runs under. Unlike an owner, a reader does not show in the lock's value.
pub const READERS_MARKER: &str = "REDQUORUM_READERS";

/// How a call wants its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Exclusive,
    Shared,
    /// One of this many permits.
    Permit(usize),
}

fn marks(variable: &str) -> Vec<String> {
    let marks = std::env::var(variable).unwrap_or_default();
    marks.split(',').filter(|mark| !mark.is_empty()).map(str::to_owned).collect()
}

/// The values of the locks that this process runs under: `run` hands them to its command.
pub fn enclosing_locks() -> impl Iterator<Item = String> {
    marks(RUN_MARKER).into_iter()
}

/// [`READERS_MARKER`] for the command of a process that reads `key`.
pub fn readers_marker(redlock: &Redlock, key: &str) -> String {
    [marks(READERS_MARKER), vec![format!("{}:{}", std::process::id(), digest(redlock, key))]]
        .concat()
        .join(",")
}

/// The client's name ends with digests of its nodes and prefix, so the same name elsewhere is another lock.
fn digest(redlock: &Redlock, key: &str) -> String {
    let mut hasher = DefaultHasher::new();
    (redlock.client_name().rsplit('@').next(), key).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

fn is_read_around(redlock: &Redlock, key: &str) -> bool {
    // A daemon keeps the variable after the `run` that started it has ended.
    let is_alive = |pid: i32| {
        #[cfg(unix)]
        return nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), None)
            != Err(nix::errno::Errno::ESRCH);
        #[cfg(not(unix))]
        return pid > 0;
    };
    let (marks, wanted) = (marks(READERS_MARKER), digest(redlock, key));
    let mut readers = marks.iter().filter_map(|mark| mark.split_once(':'));
    readers.any(|(pid, lock)| lock == wanted && pid.parse().is_ok_and(is_alive))
}

/// Refuses to wait for a `run` around this process, since that waits for this process.
pub async fn refuse_nested(redlock: &Redlock, key: &str, access: Access) -> Result<(), Failure> {
    let around = marks(RUN_MARKER);
    if around.is_empty() {
        return Ok(());
    }
    let is_around =
        |lock: &LockView| lock.value().is_some_and(|holder| around.iter().any(|value| value == holder));
    let obstacle = if let Access::Permit(permits) = access {
        let used = Permits::fetch(redlock, key).await?.held;
        let enclosing = used.iter().filter(|permit| permit.slot < permits && is_around(&permit.lock));
        (enclosing.count() == permits).then_some("has all its permits held by")
    } else {
        let lock = LockView::fetch(redlock, key).await?;
        match lock.details().readers.is_some() && is_read_around(redlock, key) {
            true if access == Access::Exclusive => Some("is read by"),
            true => lock.is_writer_waiting().then_some("has a writer that waits for"),
            false => is_around(&lock).then_some("is held by"),
        }
    };
    let Some(obstacle) = obstacle else { return Ok(()) };
    let what = format!(
        "lock \"{}\" {obstacle} a `redquorum run` around this command: it would wait for itself",
        sanitize(key)
    );
    Err(Failure::new(exit::HELD, "held_around", what)
        .next("leave out the inner call, or give it another key"))
}
