//! The spans that every lock passes through.

use tracing::Span;

/// The span, if a subscriber wants it. A disabled one would still prepare a record for `log` each
/// time that it is entered and left.
pub(super) fn if_enabled(span: Span) -> Span {
    if span.is_disabled() { Span::none() } else { span }
}
