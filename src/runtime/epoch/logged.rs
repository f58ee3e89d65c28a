//! Which of the [notices](super::notices) a client has logged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

#[derive(Default)]
pub(crate) struct Logged {
    /// The warning about a lock that outlasts the restart delay.
    pub(super) short_restart_delay: AtomicBool,
    /// The warning about a key that seems to hold data, in any epoch.
    pub(super) data: Arc<AtomicBool>,
    /// The current wait for the restart delay.
    pub(super) restart_delay_wait: AtomicBool,
    /// Any such wait.
    pub(super) has_waited: AtomicBool,
    /// The guards that were dropped after their expiry since the last summary of them.
    pub(crate) expired_guards: Arc<AtomicU64>,
}

impl Logged {
    pub(crate) fn new(has_warned_of_data: Arc<AtomicBool>) -> Self {
        Self { data: has_warned_of_data, ..Self::default() }
    }
}
