//! The lasting hazards that concern a client as a whole. Each node's task keeps those of its node.

use crate::hazard::{Hazard, Lasting};

pub(crate) struct Hazards {
    pub(crate) short_restart_delay: Lasting,
}

impl Hazards {
    pub(crate) fn new() -> Self {
        Self { short_restart_delay: Lasting::absent(Hazard::ShortRestartDelay) }
    }

    /// Withdraws them all. An application may keep a client long after it has closed it.
    pub(super) fn clear(&self) {
        self.short_restart_delay.clear();
    }
}
