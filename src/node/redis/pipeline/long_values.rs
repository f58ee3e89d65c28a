//! Notices that a foreign value under a lock's key is too long to fetch. From then on `SET` goes without `GET`.

use std::sync::Arc;
use std::time::Duration;

/// A server that closes the connection rather than send a long value does so again within this time.
const SHORT_LIVED: Duration = Duration::from_secs(3);

/// The evidence from all connections to one address.
#[derive(Debug, Default)]
pub(crate) struct LongValues {
    pub(crate) are_present: bool,
    /// The run of the server, if its last connection ended during a `SET … GET`.
    suspected: Option<Option<Arc<str>>>,
}

impl LongValues {
    /// A connection to this run has ended. One end during a `SET … GET` proves nothing, since a restart looks the same.
    pub(crate) fn handle_end(&mut self, run_id: Option<Arc<str>>, lived: Duration, was_fetching: bool) {
        let before = std::mem::replace(&mut self.suspected, was_fetching.then_some(run_id));
        self.are_present |= was_fetching && lived < SHORT_LIVED && before == self.suspected;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_short_lived_connections_indicate_an_oversized_value() {
        let short = SHORT_LIVED - Duration::from_millis(1);
        for (run, lived, was_fetching, expected) in [
            ("a", short, true, true),
            ("b", short, true, false),
            ("a", SHORT_LIVED, true, false),
            ("a", short, false, false),
        ] {
            let mut values = LongValues::default();
            values.handle_end(Some("a".into()), short, true);
            assert!(!values.are_present);
            values.handle_end(Some(run.into()), lived, was_fetching);
            assert_eq!(values.are_present, expected, "{run} {lived:?} {was_fetching}");
        }
    }
}
