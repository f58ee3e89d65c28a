//! Records the locks of other clients that outlast this client's restart delay.

use super::Epoch;
use crate::protocol::lock::message::{Holder, Key};
use crate::protocol::primitives::long_lock::outlasting_ttl;

impl Epoch {
    /// Lets this client's restart delay cover a lock whose remaining TTL exceeds it. Returns
    /// whether that lock is redquorum's. It then also warns once, since it may not meet the next
    /// one.
    pub(crate) fn check_holder_ttl(&self, key: &Key, holder: Option<&Holder>) -> bool {
        let Some((holder, delay)) = holder.zip(self.delay) else { return false };
        let Some(remaining) = outlasting_ttl(holder, delay) else { return false };
        self.node_table.note_long_lock(key, remaining, delay, self.clock.now());

        // Another library's lock looks like a session's token, whose TTL is no restart delay.
        if holder.value.is_foreign() {
            return false;
        }
        self.warn_of_long_lock(key, remaining, delay.min_age());
        true
    }
}
