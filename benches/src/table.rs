//! Figures as tables, for a terminal and for a document.

use std::fmt;

use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{CellAlignment, Table as Drawn};

use crate::results::{BASELINE, Contention, HEALTHY, Round, Row, ratio};

/// Heads and cells; the first column is left-aligned.
pub struct Table {
    heads: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// An empty table.
    pub fn new<'a>(heads: impl IntoIterator<Item = &'a str>) -> Self {
        Self { heads: heads.into_iter().map(str::to_owned).collect(), rows: Vec::new() }
    }

    /// Adds a row.
    pub fn push(&mut self, row: impl IntoIterator<Item = String>) {
        self.rows.push(row.into_iter().collect());
    }

    /// As Markdown for users, so without the columns from the first goal on.
    pub fn markdown(&self) -> String {
        let shown = self.heads.iter().take_while(|head| !head.starts_with("goal")).count();
        let line =
            |cells: &[String]| format!("| {} |\n", cells[..shown.min(cells.len())].join(" | "));
        let rows: String = self.rows.iter().map(|row| line(row)).collect();
        line(&self.heads) + &line(&vec!["---".to_owned(); shown]) + &rows
    }
}

/// As text for a terminal.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut drawn = Drawn::new();
        drawn.load_style(UTF8_FULL_CONDENSED).set_header(&self.heads).add_rows(&self.rows);
        for column in drawn.column_iter_mut().skip(1) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        drawn.fmt(f)
    }
}

/// What a cycle costs. Each row is compared with the baseline of the same runtime, nodes and tasks,
/// if `rows` has one.
pub fn cycles(rows: &[Row]) -> Table {
    let mut table = Table::new([
        "client",
        "runtime, nodes, tasks",
        "acquire µs\np50 / p99",
        "cycle µs\np50 / p99",
        "cycles/s",
        "CPU µs\nclient / servers",
        "ratio to baseline\np50 / rate / CPU",
    ]);
    for row in rows {
        let ratios = baseline_of(rows, row).filter(|_| row.who != BASELINE && row.cycles > 0).map(
            |baseline| {
                let figures: [fn(&Round) -> f64; 3] =
                    [|it| it.cycle.p50, |it| it.rate, |it| it.cpu];
                figures.map(|figure| format!("{:.2}", ratio(row, baseline, figure))).join(" / ")
            },
        );
        table.push([
            client(row),
            format!("{}, {}, {}", row.runtime, row.nodes, row.tasks),
            format!("{:.0} / {:.0}", row.acquire.p50, row.acquire.p99),
            format!("{:.0} / {:.0}", row.cycle.p50, row.cycle.p99),
            count(row.rate),
            format!("{:.0} / {:.0}", row.cpu, row.served),
            ratios.unwrap_or_default(),
        ]);
    }
    table
}

/// The baseline with which a row is compared: in the same situation, or else on healthy nodes.
pub fn baseline_of<'a>(rows: &'a [Row], row: &Row) -> Option<&'a Row> {
    [&row.situation, HEALTHY].into_iter().find_map(|situation| {
        let wanted = (BASELINE, situation, &row.runtime, row.nodes, row.tasks);
        rows.iter().find(|it| (&*it.who, &*it.situation, &it.runtime, it.nodes, it.tasks) == wanted)
    })
}

/// The name of a row, with its failures.
pub fn client(row: &Row) -> String {
    let situation = match row.situation.as_str() {
        HEALTHY => String::new(),
        other => format!(", {other}"),
    };
    let trouble = match (row.stuck, row.failures) {
        (true, _) => ": does not end".to_owned(),
        (false, 0) => String::new(),
        (false, failures) => format!(": {failures} of {} failed", failures + row.cycles),
    };
    format!("{}{situation}{trouble}", row.who)
}

/// Processes that contend.
pub fn contention(contentions: &[Contention]) -> Table {
    let mut table = Table::new([
        "client",
        "locks/s",
        "hand-over p50",
        "wait p50",
        "wait p99",
        "longest wait",
        "fairness (Jain)",
        "commands per lock",
        "overlaps",
    ]);
    for contention in contentions {
        let of = |of: fn(&crate::results::Turns) -> f64| contention.median(of);
        table.push([
            contention.who.clone(),
            count(of(|turns| turns.rate)),
            time(of(|turns| turns.gap_p50)),
            time(of(|turns| turns.wait_p50) * 1e3),
            time(of(|turns| turns.wait_p99) * 1e3),
            time(of(|turns| turns.longest) * 1e3),
            format!("{:.3}", of(|turns| turns.jain)),
            format!("{:.1}", of(|turns| turns.commands)),
            contention.rounds.iter().map(|turns| turns.overlaps).sum::<u64>().to_string(),
        ]);
    }
    table
}

/// Microseconds, printed with the unit that fits. Zero means that nothing was measured.
pub fn time(micros: f64) -> String {
    let (number, unit) = match micros {
        nothing if !nothing.is_finite() || nothing <= 0.0 => return "none".to_owned(),
        short if short < 999.5 => return format!("{short:.0} µs"),
        middle if middle < 999_500.0 => (middle / 1e3, "ms"),
        long => (long / 1e6, "s"),
    };
    match number {
        small if small < 9.95 => format!("{small:.2} {unit}"),
        middle if middle < 99.5 => format!("{middle:.1} {unit}"),
        large => format!("{large:.0} {unit}"),
    }
}

/// A round number of microseconds, for an axis.
pub fn tick(micros: f64) -> String {
    let round = |number: f64| (number * 1e6).round() / 1e6;
    match micros {
        0.0 => "0".to_owned(),
        short if short < 1e3 => format!("{} µs", round(short)),
        middle if middle < 1e6 => format!("{} ms", round(middle / 1e3)),
        long => format!("{} s", round(long / 1e6)),
    }
}

/// A share from 0 to 1, in percent.
pub fn percent(share: f64) -> String {
    format!("{:.0} %", 100.0 * share)
}

/// A whole number with its thousands separated.
pub fn count(number: f64) -> String {
    if !number.is_finite() {
        return "none".to_owned();
    }
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
