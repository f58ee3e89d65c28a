//! Borderless tables that fit the terminal.

use comfy_table::{Attribute, Cell, Color, ColumnConstraint, ContentArrangement, Width, presets};

use super::format::escape_controls;
use super::style::Tone;

const GAP: u16 = 2;

pub struct Table(comfy_table::Table);

/// A cell in this tone, with control characters escaped.
pub fn cell(tone: Tone, text: impl AsRef<str>) -> Cell {
    let cell = Cell::new(escape_controls(text.as_ref()));
    match tone {
        Tone::Plain => cell,
        Tone::Strong => cell.add_attribute(Attribute::Bold),
        Tone::Faint => cell.add_attribute(Attribute::Dim),
        Tone::Good => cell.fg(Color::DarkGreen),
        Tone::Warning => cell.fg(Color::DarkYellow),
        Tone::Bad => cell.fg(Color::DarkRed),
    }
}

pub fn plain(text: impl AsRef<str>) -> Cell {
    cell(Tone::Plain, text)
}

/// Whether the text is a number and a short unit, which stay on one line.
fn is_quantity(text: &str) -> bool {
    text.split_once(' ')
        .is_some_and(|(number, unit)| number.parse::<f64>().is_ok() && unit.len() <= 2)
}

impl Table {
    pub fn new(head: &[&str]) -> Self {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).force_no_tty();
        table.add_row(head.iter().map(|name| cell(Tone::Strong, name))).style_text_only();
        Self(table)
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        self.0.add_row(cells);
    }

    pub fn lines(&self, width: u16, coloured: bool) -> Vec<String> {
        let mut table = self.0.clone();

        // Allow one extra gap, because the padding after the last column is trimmed from the
        // output.
        let room = width.saturating_add(GAP);
        let wanted: u32 = table
            .column_max_content_widths()
            .into_iter()
            .map(|text| u32::from(text) + u32::from(GAP))
            .sum();
        // Enable wrapping only if the table is too wide. comfy-table's dynamic arrangement would
        // otherwise shrink columns even though everything fits.
        if width < u16::MAX && wanted > room.into() {
            table.set_content_arrangement(ContentArrangement::Dynamic).set_width(room);
        }

        for column in table.column_iter_mut() {
            // Keep a column as wide as its longest word, so that an address is not split while
            // other columns can wrap at spaces.
            let cells: Vec<_> =
                self.0.column_cells_iter(column.index).flatten().map(Cell::content).collect();
            let words = cells
                .iter()
                .flat_map(|text| text.splitn(if is_quantity(text) { 1 } else { usize::MAX }, ' '));
            let longest = words.map(textwrap::core::display_width).max().unwrap_or(0);
            let min_width = u16::try_from(longest).unwrap_or(u16::MAX).min(width / 3 * 2) + GAP;
            column
                .set_padding((0, GAP))
                .set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(min_width)));
        }

        if coloured {
            // `--color always` overrides NO_COLOR.
            ratatui::crossterm::style::force_color_output(true);
            table.enforce_styling();
        }
        table.lines().map(|line| line.trim_end().to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(width: u16, colours: bool) -> Vec<String> {
        let mut table = Table::new(&["node", "state"]);
        table.row([
            plain("10.0.0.1:6379"),
            cell(Tone::Bad, "down: connection refused by the server there"),
        ]);
        table.lines(width, colours)
    }

    /// Cells are wrapped, not truncated, and only if they do not fit.
    #[test]
    fn cells_wrap_to_fit_the_width() {
        assert_eq!(lines(80, false).len(), 2);
        let narrow = lines(30, false);
        assert!(narrow.iter().all(|line| line.chars().count() <= 30), "{narrow:?}");
        assert!(narrow.len() > 3 && narrow.concat().contains("refused"), "{narrow:?}");
    }

    /// An address is not broken while another column can wrap at spaces.
    #[test]
    fn wrapping_does_not_split_an_address() {
        let mut table = Table::new(&["node", "state"]);
        table.row(["redis-primary-3.internal:6379", "a trouble with some words"].map(plain));
        let lines = table.lines(45, false);
        assert!(lines[1].starts_with("redis-primary-3.internal:6379  "), "{lines:#?}");
    }

    #[test]
    fn wrapping_does_not_separate_a_number_from_its_unit() {
        let mut table = Table::new(&["p50", "p99", "max"]);
        table.row(["0.39 ms", "1.54 ms", "3.52 ms"].map(plain));
        assert_eq!(table.lines(23, false)[1..], ["0.39 ms  1.54 ms  3.52 ms"]);
    }

    #[test]
    fn colours_do_not_change_the_layout() {
        let coloured = lines(30, true);
        assert_eq!(coloured.len(), lines(30, false).len());
        assert!(coloured.concat().contains("\x1b["), "{coloured:?}");
    }
}
