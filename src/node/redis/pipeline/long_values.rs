//! Detects that some lock key holds a foreign value too long to fetch. From then on, `SET` is sent
//! without `GET`.

use std::sync::Arc;
use std::time::Duration;

/// A connection that ends this soon during a `SET … GET` may have been closed because of a long
/// value.
const SHORT_LIVED: Duration = Duration::from_secs(3);

/// The evidence from all connections to one address.
#[derive(Debug, Default)]
pub(crate) struct LongValues {
    pub(crate) are_present: bool,
    /// The server's run ID, if the last connection ended during a `SET … GET`.
    suspected: Option<Option<Arc<str>>>,
}

impl LongValues {
    /// Records the end of a connection. It takes two in a row that end during a `SET … GET`, on the
    /// same server run, since a single one could be a restart.
    pub(crate) fn handle_end(
        &mut self,
        run_id: Option<Arc<str>>,
        lived: Duration,
        was_fetching: bool,
    ) {
        let before = std::mem::replace(&mut self.suspected, was_fetching.then_some(run_id));
        self.are_present |= was_fetching && lived < SHORT_LIVED && before == self.suspected;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_disconnects_while_reading_a_value_mark_it_as_oversized() {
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
