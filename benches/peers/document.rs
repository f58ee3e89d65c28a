//! The document with the figures: everything between `<!-- begin NAME -->` and `<!-- end NAME -->` in it is made here, and
//! everything else is written by hand.

use redquorum_bench::nodes::N;
use redquorum_bench::results::{DEAD, FENCED, HEALTHY, HUNG, OURS, RUNTIMES, Round, Row, ratio};
use redquorum_bench::table::{self, Table, count, time};

use crate::etcd::{self, DURABLE, VOLATILE};
use crate::machine::Machine;
use crate::run::Run;

/// The generated tables, by name.
pub fn tables(run: &Run) -> [(&'static str, Table); 6] {
    [
        ("machine", machine(run)),
        ("cycles", cycles(run)),
        ("peers", peers(run)),
        ("peers-contention", table::contention(&run.contention)),
        ("leftovers", leftovers(run)),
        ("etcd", durability(run)),
    ]
}

/// The document with the figures of this run.
pub fn refreshed(text: String, run: &Run) -> Result<String, String> {
    tables(run).iter().try_fold(text, |text, (name, table)| replaced(&text, name, &table.markdown()))
}

fn rows(run: &Run) -> impl Iterator<Item = &Row> {
    run.rows.iter().filter(|row| row.runtime == RUNTIMES[0])
}

fn cycles(run: &Run) -> Table {
    let mut table =
        Table::new(["case", "tasks", "cycle p50", "cycles/s", "p50 ratio", "rate ratio", "client CPU ratio"]);
    let is_shown = |row: &&Row| {
        row.who == OURS
            && ([HEALTHY, HUNG, FENCED].contains(&&*row.situation) || row.situation.starts_with("Valkey"))
    };
    for row in rows(run).filter(is_shown) {
        let ratios = |figure: fn(&Round) -> f64| {
            let on = |runtime: &&str| {
                let row = run.row(OURS, &row.situation, runtime, N, row.tasks)?;
                Some(format!("{:.2}", ratio(row, table::baseline_of(&run.rows, row)?, figure)))
            };
            RUNTIMES.iter().filter_map(on).collect::<Vec<_>>().join(" / ")
        };
        table.push([
            row.situation.clone(),
            row.tasks.to_string(),
            time(row.cycle.p50),
            count(row.rate),
            ratios(|round| round.cycle.p50),
            ratios(|round| round.rate),
            ratios(|round| round.cpu),
        ]);
    }
    table
}

/// A figure of a row, with any failures that qualify it.
fn cell(row: Option<&Row>, figure: fn(&Row) -> String) -> String {
    match row {
        None => "not measured".to_owned(),
        Some(row) if row.stuck => "blocks".to_owned(),
        Some(row) if row.cycles == 0 => "fails".to_owned(),
        Some(row) if row.failures > 0 => format!("{} ({} failed)", figure(row), row.failures),
        Some(row) => figure(row),
    }
}

fn peers(run: &Run) -> Table {
    let mut table = Table::new([
        "client",
        "cycle p50, 1 task",
        "cycles/s, 64 tasks",
        "p50, one node hung",
        "p50, one node dead",
    ]);
    for Row { who, .. } in rows(run).filter(|row| row.situation == HEALTHY && row.tasks == 1) {
        let p50 = |situation| cell(run.row(who, situation, RUNTIMES[0], N, 1), |row| time(row.cycle.p50));
        let rate = cell(run.row(who, HEALTHY, RUNTIMES[0], N, 64), |row| count(row.rate));
        table.push([who.clone(), p50(HEALTHY), rate, p50(HUNG), p50(DEAD)]);
    }
    table
}

fn durability(run: &Run) -> Table {
    let mut table =
        Table::new(["three servers", "cycle p50, 1 task", "cycle p99, 1 task", "cycles/s, 64 tasks"]);
    for row in rows(run).filter(|row| [DURABLE, VOLATILE].contains(&&*row.situation) && row.tasks == 1) {
        let rate =
            cell(run.row(&row.who, &row.situation, RUNTIMES[0], etcd::MEMBERS, 64), |row| count(row.rate));
        table.push([table::client(row), time(row.cycle.p50), time(row.cycle.p99), rate]);
    }
    table
}

fn leftovers(run: &Run) -> Table {
    let clients: Vec<_> = run.leftovers.chunk_by(|a, b| a.who == b.who).collect();
    let cases = clients.iter().take(1).copied().flatten().map(|case| &*case.after);
    let mut table = Table::new(["keys left after"].into_iter().chain(cases));
    for cases in clients {
        let cells = cases.iter().map(|case| match case.attempts {
            0 => "not possible".to_owned(),
            attempts => format!("{} in {attempts} attempts", case.keys),
        });
        table.push([cases[0].who.clone()].into_iter().chain(cells));
    }
    table
}

fn replaced(text: &str, name: &str, part: &str) -> Result<String, String> {
    let (begin, end) = (format!("<!-- begin {name} -->\n"), format!("<!-- end {name} -->"));
    let (before, rest) =
        text.split_once(&begin).ok_or(format!("docs/benchmarks.md: no line {}", begin.trim()))?;
    let (_, after) = rest.split_once(&end).ok_or(format!("docs/benchmarks.md: no line {end}"))?;
    Ok(format!("{before}{begin}{part}{end}{after}"))
}

fn machine(run: &Run) -> Table {
    let Machine { date, processor, cores, memory, system, rustc, server, versions, load } = &run.machine;
    let versions: Vec<_> = versions.iter().map(|(name, version)| format!("`{name}` {version}")).collect();
    let mut table = Table::new(["setup", "value"]);
    let mut line = |name: &str, value| table.push([name.to_owned(), value]);
    line("date", date.clone());
    line("machine", format!("{processor}, {cores} cores, {memory}, {system}; load {load} before the run"));
    line("servers", format!("{server}, on the same machine, without persistence unless stated"));
    line("built with", format!("{rustc}, {}", versions.join(", ")));
    line(
        "rounds",
        format!(
            "{} of {} s per client, {} s under contention",
            run.rounds, run.section, run.contention_section
        ),
    );
    table
}
