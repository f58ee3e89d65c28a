//! Formatting for messages.

use std::time::Duration;

/// A duration in the unit that a reader would choose.
pub(crate) fn rounded(duration: Duration) -> String {
    match duration.as_secs_f64() {
        ..1.0 => format!("{} ms", duration.as_millis()),
        seconds @ ..120.0 => format!("{seconds:.1} s"),
        seconds @ ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        seconds => format!("{:.0} h", seconds / 3_600.0),
    }
}
