//! Users' text, made safe for a terminal.

use std::fmt::{self, Write as _};

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};

use crate::protocol::lock::message::Key;

/// Text on one line, with control and invisible characters escaped.
pub(super) struct Printable<'a>(pub(super) &'a str);

impl fmt::Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_printable(f, self.0, 0)
    }
}

/// Writes `text`, which begins at byte `offset` of the user's whole text.
fn write_printable(f: &mut fmt::Formatter<'_>, text: &str, offset: usize) -> fmt::Result {
    let categories = CodePointMapData::<GeneralCategory>::new();
    for (index, character) in text.char_indices() {
        // Many scripts need combining marks. At the start, one would join the text before it.
        let is_mark = GeneralCategoryGroup::Mark.contains(categories.get(character));
        if matches!(character, '"' | '\'') || (is_mark && offset + index > 0) {
            f.write_char(character)?;
        } else {
            write!(f, "{}", character.escape_debug())?;
        }
    }
    Ok(())
}

/// Printable UTF-8 as it is; control characters, invisible characters and other bytes escaped.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut offset = 0;
        for run in self.chunk_by(|a, b| a.is_ascii() == b.is_ascii()) {
            match std::str::from_utf8(run) {
                Ok(text) if !text.is_ascii() => write_printable(f, text, offset)?,
                _ => write!(f, "{}", run.escape_ascii())?,
            }
            offset += run.len();
        }
        Ok(())
    }
}
