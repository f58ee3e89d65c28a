//! The spans that every lock passes through.

use tracing::level_filters::LevelFilter;
use tracing::{Level, Span};

/// This span of the level `DEBUG`, if a subscriber wants it. A disabled one would still prepare a
/// record for `log` when it is made, entered and left.
pub(super) fn if_enabled(span: impl FnOnce() -> Span) -> Span {
    if LevelFilter::current() < Level::DEBUG {
        return Span::none();
    }
    let span = span();
    if span.is_disabled() { Span::none() } else { span }
}
