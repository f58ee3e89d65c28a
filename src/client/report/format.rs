//! Formatting for messages.

use std::fmt::{self, Write as _};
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

/// Text on one line, with control and invisible characters escaped.
pub(crate) struct Printable<'a>(pub(crate) &'a str);

impl fmt::Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Unlike that of a character, the `escape_debug` of a string keeps the combining marks
        // after its first character.
        self.0.split_inclusive(['"', '\'']).try_for_each(|part| {
            let text = part.trim_end_matches(['"', '\'']);
            text.escape_debug()
                .chain(part[text.len()..].chars())
                .try_for_each(|character| f.write_char(character))
        })
    }
}
