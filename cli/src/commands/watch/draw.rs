//! Renders the `watch` screen for any terminal size.
//!
//! When space is short, the events are dropped first, then the borders, then the nodes. The footer
//! always shows how many nodes vote.

use std::time::Duration;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, BorderType, Cell, Padding, Paragraph, Row, Table};

use super::model::{Lock, Model};
use crate::client::lock_view::{Expiry, State};
use crate::client::nodes::{state, vote, votes};
use crate::client::quorum::{is_quorum, needed};
use crate::output::format::time;
use crate::output::style::Tone;

/// Below this width there are no borders and fewer columns.
const MIN_FULL_WIDTH: u16 = 60;

/// Lines taken by a table's top and bottom border and its header.
const FRAME_LINES: usize = 3;

/// Borders are drawn only if this many lines remain for events.
const MIN_EVENT_LINES: usize = 3;

/// The node table is dropped if it would leave room for fewer locks than this.
const MIN_LOCK_LINES: usize = 5;

fn style(tone: Tone) -> Style {
    match tone {
        Tone::Plain => Style::new(),
        Tone::Strong => Style::new().add_modifier(Modifier::BOLD),
        Tone::Faint => Style::new().add_modifier(Modifier::DIM),
        Tone::Good => Style::new().fg(Color::Green),
        Tone::Warning => Style::new().fg(Color::Yellow),
        Tone::Bad => Style::new().fg(Color::Red),
    }
}

/// The height of each section, including its borders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Plan {
    framed: bool,
    nodes: usize,
    locks: usize,
    events: usize,
}

impl Plan {
    /// Divides `lines` among the sections, given the numbers of nodes and locks.
    fn new(lines: usize, is_narrow: bool, nodes: usize, locks: usize) -> Self {
        let framed = |count: usize| if count == 0 { 0 } else { count + FRAME_LINES };
        let wanted = framed(nodes) + framed(locks);
        if !is_narrow && wanted + MIN_EVENT_LINES + 2 <= lines {
            return Self {
                framed: true,
                nodes: framed(nodes),
                locks: framed(locks),
                events: lines - wanted,
            };
        }
        // Without borders, each table still needs a header line.
        let headed = |count: usize| if count == 0 { 0 } else { count + 1 };
        let left = lines.saturating_sub(headed(nodes));
        let nodes = if left >= headed(locks).min(MIN_LOCK_LINES + 1) { headed(nodes) } else { 0 };
        let locks = headed(locks).min(lines - nodes);
        Self { framed: false, nodes, locks, events: lines - nodes - locks }
    }
}

pub fn draw(frame: &mut Frame, model: &Model, since: Duration) {
    let area = frame.area();
    let lines = usize::from(area.height.saturating_sub(1));
    let is_narrow = area.width < MIN_FULL_WIDTH;
    let plan = Plan::new(lines, is_narrow, model.nodes.len(), model.locks.len());
    let length = |lines: usize| Constraint::Length(u16::try_from(lines).unwrap_or(u16::MAX));
    let parts =
        [length(plan.nodes), length(plan.locks), length(plan.events), Constraint::Length(1)];
    let [nodes_at, locks_at, events_at, foot_at] = Layout::vertical(parts).areas(area);

    if plan.nodes > 0 {
        nodes(frame, model, nodes_at, plan.framed, is_narrow);
    }
    if plan.locks > 0 {
        locks(frame, model, locks_at, plan.framed, is_narrow);
    }
    if plan.events > 0 {
        events(frame, model, events_at, plan.framed);
    }

    let voting = model.nodes.iter().filter(|node| votes(node)).count();
    let needed = needed(&model.nodes);
    let tone = if is_quorum(&model.nodes, votes) { Tone::Good } else { Tone::Bad };
    let mut foot = vec![Span::styled(
        format!(" {voting} of {} vote, {needed} needed", model.nodes.len()),
        style(tone),
    )];
    if !is_narrow {
        let text = format!("   watching for {}   arrows scroll, q ends", time(since));
        foot.push(Span::styled(text, style(Tone::Faint)));
    }
    frame.render_widget(Paragraph::new(Line::from(foot)), foot_at);
}

fn framed(title: &str) -> Block<'static> {
    let title = Span::styled(format!(" {title} "), style(Tone::Strong));
    Block::bordered()
        .border_type(BorderType::Rounded)
        .border_style(style(Tone::Faint))
        .title(title)
        .padding(Padding::horizontal(1))
}

/// A table whose columns fit their contents, except for the `flexible` one, which is truncated to
/// the remaining width.
struct Columns {
    head: Vec<&'static str>,
    rows: Vec<Vec<(Tone, String)>>,
    flexible: usize,
    /// Truncates a cell of the flexible column to the given width.
    truncate: fn(&str, usize) -> String,
}

impl Columns {
    fn show(mut self, frame: &mut Frame, at: Rect, title: Option<&str>) {
        let length = |text: &str| text.chars().count();
        let column = |index: usize| {
            let cells =
                self.rows.iter().filter_map(|row| row.get(index)).map(|(_, text)| length(text));
            cells.chain([length(self.head[index])]).max().unwrap_or_default()
        };
        let mut widths: Vec<_> = (0..self.head.len()).map(column).collect();

        // Subtract the border, its padding and the gaps between columns.
        let edges = if title.is_some() { 4 } else { 0 };
        let gap = if at.width < MIN_FULL_WIDTH { 1 } else { 2 };
        let room =
            usize::from(at.width).saturating_sub(edges + usize::from(gap) * (widths.len() - 1));
        let others = widths.iter().sum::<usize>() - widths[self.flexible];
        let flexible = widths[self.flexible].min(room.saturating_sub(others));
        widths[self.flexible] = flexible;
        for (_, text) in self.rows.iter_mut().filter_map(|row| row.get_mut(self.flexible)) {
            if length(text) > flexible {
                *text = (self.truncate)(text, flexible);
            }
        }

        let rows = self.rows.into_iter().map(|row| {
            Row::new(
                row.into_iter().map(|(tone, text)| Cell::from(Span::styled(text, style(tone)))),
            )
        });
        let widths = widths
            .into_iter()
            .map(|width| Constraint::Length(u16::try_from(width).unwrap_or(u16::MAX)));
        let head = Row::new(self.head).style(style(Tone::Faint));
        let table = Table::new(rows, widths).header(head).column_spacing(gap);
        frame.render_widget(title.map_or(table.clone(), |title| table.block(framed(title))), at);
    }
}

/// Truncates `text` to `width` characters, ending in an ellipsis.
fn truncate_end(text: &str, width: usize) -> String {
    text.chars().take(width.saturating_sub(1)).chain(['…']).take(width).collect()
}

/// Truncates the middle of `text`, because lock names often differ only at the end.
fn truncate_middle(text: &str, width: usize) -> String {
    let end = width.saturating_sub(1) / 2;
    let skipped = text.chars().count().saturating_sub(end);
    truncate_end(text, width - end).chars().chain(text.chars().skip(skipped)).collect()
}

fn nodes(frame: &mut Frame, model: &Model, at: Rect, is_framed: bool, is_narrow: bool) {
    let rows = (1..).zip(&model.nodes).map(|(number, node)| {
        let (state, state_tone) = state(node);
        let (vote, vote_tone) = vote(node);
        let cells = [
            (Tone::Plain, format!("n{number}")),
            (Tone::Plain, node.address.to_string()),
            (state_tone, state),
            (vote_tone, vote),
            (Tone::Plain, node.version.as_deref().unwrap_or("-").to_owned()),
            (Tone::Plain, node.round_trip.map_or("-".to_owned(), time)),
        ];
        cells.into_iter().take(if is_narrow { 3 } else { 6 }).collect()
    });
    let head = ["", "node", "state", "vote", "server", "answers"];
    let head = head[..if is_narrow { 3 } else { 6 }].to_vec();
    let columns = Columns { head, rows: rows.collect(), flexible: 2, truncate: truncate_end };
    columns.show(frame, at, is_framed.then_some("nodes"));
}

fn locks(frame: &mut Frame, model: &Model, at: Rect, is_framed: bool, is_narrow: bool) {
    let room = usize::from(at.height).saturating_sub(if is_framed { FRAME_LINES } else { 1 });
    let total = model.locks.len();
    // Reserve a line for the number of hidden locks.
    let shown = if total > room { room.saturating_sub(1) } else { total };
    let above = model.above.min(total - shown);

    let widest = usize::from(at.width) / 2;
    let row = |lock: &Lock| {
        let (holder, tone) = match (lock.state, &lock.who) {
            (State::Unknown, _) => ("not known".to_owned(), Tone::Bad),
            (_, Some(_)) if is_narrow => ("held".to_owned(), Tone::Good),
            (_, Some(holder)) if holder.chars().count() > widest => {
                (truncate_end(holder, widest), Tone::Good)
            }
            (_, Some(holder)) => (holder.clone(), Tone::Good),
            (_, None) => ("free".to_owned(), Tone::Faint),
        };
        let waiting = if lock.waiting.seen > 0 { Tone::Warning } else { Tone::Faint };
        let cells = [
            (Tone::Strong, lock.key.clone()),
            (tone, holder),
            (Tone::Plain, lock.remaining.map_or("-".to_owned(), Expiry::describe)),
            (waiting, lock.waiting.cell()),
        ];
        cells.into_iter().take(if is_narrow { 3 } else { 4 }).collect()
    };
    let mut rows: Vec<Vec<_>> = model.locks.iter().skip(above).take(shown).map(row).collect();

    if shown < total {
        let before = above;
        let after = total - shown - above;
        let more = match (before, after) {
            (0, after) => format!("+{after} more"),
            (before, 0) => format!("+{before} above"),
            (before, after) => format!("+{before} above, +{after} more"),
        };
        rows.push(vec![(Tone::Warning, more)]);
    }

    let head = match is_narrow {
        true => vec!["lock", "", "left"],
        false => vec!["lock", "holder", "remaining", "waiting"],
    };
    let columns = Columns { head, rows, flexible: 0, truncate: truncate_middle };
    columns.show(frame, at, is_framed.then_some("locks"));
}

fn events(frame: &mut Frame, model: &Model, at: Rect, is_framed: bool) {
    let block = if is_framed { framed("events, UTC") } else { Block::new() };
    let width = usize::from(block.inner(at).width);
    let line = |event: &super::model::Event| {
        let clock = format!("{}  ", event.clock());
        let text = fit(event.line(), width.saturating_sub(clock.len()));
        Line::from(vec![
            Span::styled(clock, style(Tone::Faint)),
            Span::styled(text, style(event.tone)),
        ])
    };
    let lines: Vec<_> = match model.events.is_empty() {
        true => vec![Line::styled("nothing has changed yet", style(Tone::Faint))],
        false => model.events.iter().map(line).collect(),
    };
    frame.render_widget(Paragraph::new(lines).block(block), at);
}

/// Shortens `text` to `columns` with an ellipsis, if it is wider.
fn fit(mut text: String, columns: usize) -> String {
    let mut length = columns;
    // Some characters take two columns.
    while Span::raw(&text).width() > columns {
        text = truncate_end(&text, length);
        length = length.saturating_sub(1);
    }
    text
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;
    use crate::client::waiters::Waiters;
    use crate::commands::watch::model::{Event, Subject};

    /// Renders fifteen locks and no nodes at the given size and scroll offset.
    fn screen(width: u16, height: u16, above: usize) -> Vec<String> {
        let lock = |number: usize| Lock {
            key: format!("lock-{number}"),
            state: State::Held,
            holder: Some("4C4CBB5B1F893CD1…".to_owned()),
            who: Some("4C4CBB5B1F893CD1…".to_owned()),
            remaining: Some(Expiry::In(Duration::from_secs(9))),
            waiting: Waiters::NONE,
            answered: 3,
            nodes: 3,
        };
        let model = Model { locks: (1..=15).map(lock).collect(), above, ..Model::default() };
        render(&model, width, height)
    }

    fn render(model: &Model, width: u16, height: u16) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("a terminal");
        terminal.draw(|frame| draw(frame, model, Duration::ZERO)).expect("a picture");
        let cells = terminal.backend().buffer().content();
        cells
            .chunks(usize::from(width))
            .map(|row| row.iter().map(|cell| cell.symbol()).collect())
            .collect()
    }

    #[test]
    fn an_event_that_is_cut_ends_in_an_ellipsis() {
        for (key, is_cut) in
            [("k".to_owned(), false), ("k".repeat(100), true), ("鍵".repeat(40), true)]
        {
            let at = "2030-01-01T12:00:00Z".to_owned();
            let event =
                Event { at, tone: Tone::Plain, of: Subject::Lock(key), text: "is free".to_owned() };
            let model = Model { events: [event].into(), ..Model::default() };
            for width in [30, 80] {
                let screen = render(&model, width, 10).concat();
                assert_eq!(
                    (screen.contains('…'), screen.contains("is free")),
                    (is_cut, !is_cut),
                    "{screen}"
                );
            }
        }
    }

    #[test]
    fn long_names_are_cut_in_the_middle() {
        assert_eq!(truncate_middle("reports:nightly:berlin", 11), "repor…erlin");
        assert_eq!(truncate_middle("reports:nightly:berlin", 8), "repo…lin");
        assert_eq!(
            (truncate_middle("reports", 1), truncate_middle("reports", 0)),
            ("…".to_owned(), String::new())
        );
        assert_eq!(truncate_end("down: no answer", 6), "down:…");
    }

    /// Hidden locks are counted and can be scrolled to, and tiny terminals cause no panic.
    #[test]
    fn locks_that_do_not_fit_are_counted() {
        let small = screen(30, 8, 0);
        assert!(small[1].starts_with("lock-1 ") && small[6].starts_with("+10 more"), "{small:#?}");
        let end = screen(30, 8, 14);
        assert!(end[5].starts_with("lock-15") && end[6].starts_with("+10 above"), "{end:#?}");
        assert!(screen(80, 24, 0).concat().contains("lock-15"));
        for (width, height) in [(1, 1), (5, 2), (20, 5), (300, 3)] {
            screen(width, height, 3);
        }
    }

    /// Locks have priority over nodes, and nodes over events.
    #[test]
    fn a_small_terminal_hides_the_event_list_first() {
        let plan = |lines, nodes, locks| Plan::new(lines, false, nodes, locks);
        let usual = plan(23, 5, 1);
        let full = plan(23, 5, 15);
        assert_eq!(usual, Plan { framed: true, nodes: 8, locks: 4, events: 11 });
        assert_eq!(full, Plan { framed: false, nodes: 6, locks: 16, events: 1 });
        assert_eq!(plan(23, 5, 40), Plan { framed: false, nodes: 6, locks: 17, events: 0 });
        assert_eq!(plan(7, 5, 15), Plan { framed: false, nodes: 0, locks: 7, events: 0 });
    }
}
