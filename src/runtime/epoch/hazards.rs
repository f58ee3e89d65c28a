//! The lasting hazards that concern a client as a whole. Each node's task keeps those of its node.

use crate::hazard::{Hazard, Lasting};

pub(crate) struct Hazards {
    pub(crate) short_restart_delay: Lasting,
    pub(crate) volatile_records: Lasting,
    stray_prefix: Lasting,
}

impl Hazards {
    pub(crate) fn new(has_stray_prefix: bool) -> Self {
        let stray_prefix = Lasting::absent(Hazard::StrayPrefix);
        stray_prefix.set_present(has_stray_prefix);

        Self {
            short_restart_delay: Lasting::absent(Hazard::ShortRestartDelay),
            volatile_records: Lasting::absent(Hazard::NoAppendOnlyFile),
            stray_prefix,
        }
    }

    /// Withdraws them all. An application may keep a client long after it has closed it.
    pub(super) fn clear(&self) {
        self.short_restart_delay.clear();
        self.volatile_records.clear();
        self.stray_prefix.clear();
    }
}
