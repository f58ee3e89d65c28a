//! Detects a call that would wait for a lock held by an enclosing `redquorum run`.

use std::hash::{DefaultHasher, Hash, Hasher};

use redquorum::Redlock;

use super::lock_view::LockView;
use super::permits::Permits;
use crate::config::RUN_MARKER;
use crate::exit::{Failure, Kind};
use crate::output::format::sanitize;

/// The environment variable that lists the enclosing read locks. It is needed because, unlike an
/// exclusive owner, a reader does not appear in the lock's value.
pub const READERS_MARKER: &str = "REDQUORUM_READERS";

/// The kind of access requested for a key.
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

/// The values of the locks that enclosing `run` processes hold.
pub fn enclosing_locks() -> impl Iterator<Item = String> {
    marks(RUN_MARKER).into_iter()
}

/// The value of [`READERS_MARKER`] for a command that runs under a read lock on `key`.
pub fn readers_marker(redlock: &Redlock, key: &str) -> String {
    [marks(READERS_MARKER), vec![format!("{}:{}", std::process::id(), digest(redlock, key))]]
        .concat()
        .join(",")
}

/// A hash that identifies a lock by its key, its node list and its prefix, so that the same key on
/// other nodes does not match. The fingerprints of list and prefix are taken from the end of the
/// client's name.
fn digest(redlock: &Redlock, key: &str) -> String {
    let mut hasher = DefaultHasher::new();
    (redlock.client_name().rsplit('@').next(), key).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

fn has_enclosing_reader(redlock: &Redlock, key: &str) -> bool {
    // Ignore entries whose `run` process has exited. A daemon that it started still has them in its
    // environment.
    let is_alive = |pid: i32| {
        #[cfg(unix)]
        return nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), None)
            != Err(nix::errno::Errno::ESRCH);
        #[cfg(not(unix))]
        return pid > 0;
    };
    let marks = marks(READERS_MARKER);
    let wanted = digest(redlock, key);
    let mut readers = marks.iter().filter_map(|mark| mark.split_once(':'));
    readers.any(|(pid, lock)| lock == wanted && pid.parse().is_ok_and(is_alive))
}

/// Fails if the request could only be granted after an enclosing `run` has ended, which would
/// deadlock.
pub async fn refuse_nested(redlock: &Redlock, key: &str, access: Access) -> Result<(), Failure> {
    let enclosing_values = marks(RUN_MARKER);
    if enclosing_values.is_empty() {
        return Ok(());
    }

    let is_enclosing = |lock: &LockView| {
        lock.value().is_some_and(|holder| enclosing_values.iter().any(|value| value == holder))
    };
    let obstacle = if let Access::Permit(permits) = access {
        let used = Permits::fetch(redlock, key).await?.held;
        let enclosing =
            used.iter().filter(|permit| permit.slot < permits && is_enclosing(&permit.lock));
        (enclosing.count() == permits).then_some("has all its permits held by")
    } else {
        let lock = LockView::fetch(redlock, key).await?;
        match lock.details().readers.is_some() && has_enclosing_reader(redlock, key) {
            true if access == Access::Exclusive => Some("is read by"),
            true => lock.is_writer_waiting().then_some("has a writer that waits for"),
            false => is_enclosing(&lock).then_some("is held by"),
        }
    };
    let Some(obstacle) = obstacle else { return Ok(()) };

    let what = format!(
        "lock \"{}\" {obstacle} a `redquorum run` around this command: it would wait for itself",
        sanitize(key)
    );
    Err(Failure::new(Kind::HeldByOuterRun, what)
        .next("leave out the inner call, or give it another key"))
}
