//! Detects a call that would wait for a lock held by an enclosing `redquorum run`.

use redquorum::Redlock;

use super::lock_view::LockView;
use crate::config::RUN_MARKER;
use crate::exit::{self, Failure};
use crate::output::format::sanitize;

/// The values of the locks that this process runs under: `run` hands them to its command.
pub fn enclosing_locks() -> impl Iterator<Item = String> {
    let marks = std::env::var(RUN_MARKER).unwrap_or_default();
    marks.split(',').filter(|mark| !mark.is_empty()).map(str::to_owned).collect::<Vec<_>>().into_iter()
}

/// Refuses to wait for a lock that a `run` around this process holds: that one waits for this process.
pub async fn refuse_nested(redlock: &Redlock, key: &str) -> Result<(), Failure> {
    let around: Vec<_> = enclosing_locks().collect();
    if around.is_empty() {
        return Ok(());
    }
    let found = LockView::fetch(redlock, key).await?;
    if !found.value().is_some_and(|holder| around.iter().any(|value| value == holder)) {
        return Ok(());
    }
    let what = format!(
        "lock \"{}\" is held by a `redquorum run` around this command: it would wait for itself",
        sanitize(key)
    );
    Err(Failure::new(exit::HELD, "held_around", what)
        .next("leave out the inner call, or give it another key"))
}
