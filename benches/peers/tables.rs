//! The tables of the comparison.

use redquorum_bench::contention;
use redquorum_bench::nodes::N;
use redquorum_bench::results::{DEAD, HEALTHY, HUNG, Row};
use redquorum_bench::table::{self, Table, count, time};

use crate::etcd;
use crate::machine::Machine;
use crate::run::Run;

/// The tables, by their names in the manual.
pub fn all(run: &Run) -> [(&'static str, Table); 4] {
    [
        ("machine", machine(run)),
        ("failed-node", failed_node(run)),
        ("peers-contention", table::contention(&run.contention)),
        ("etcd", durability(run)),
    ]
}

/// The tables that are only printed.
pub fn further(run: &Run) -> [(&'static str, Table); 2] {
    [("latency", latency(run)), ("leftovers", leftovers(run))]
}

/// Every client on five healthy nodes, and then this library in its other set-ups.
///
/// A cycle takes and releases a free key on loopback, in one task. "CPU" is the client's time for
/// one cycle. The `redlock` crate opens a connection for each command.
fn latency(run: &Run) -> Table {
    let mut table = Table::new(["five nodes", "acquire p50", "acquire p99", "cycle p50", "CPU"]);
    for row in
        run.rows.iter().filter(|row| row.nodes == N && !matches!(&*row.situation, HUNG | DEAD))
    {
        let times = [row.acquire.p50, row.acquire.p99, row.cycle.p50, row.cpu].map(time);
        table.push([table::client(row)].into_iter().chain(times));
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

fn failed_node(run: &Run) -> Table {
    let mut table = Table::new(["cycle p50", HUNG, DEAD]);
    for Row { who, .. } in run.rows.iter().filter(|row| row.situation == HEALTHY && row.tasks == 1)
    {
        let p50 = |situation| cell(run.row(who, situation, N, 1), |row| time(row.cycle.p50));
        table.push([who.clone(), p50(HUNG), p50(DEAD)]);
    }
    table
}

fn durability(run: &Run) -> Table {
    let mut table = Table::new([
        "three servers",
        "cycle p50, 1 task",
        "cycle p99, 1 task",
        "cycles/s, 64 tasks",
    ]);
    for row in run.rows.iter().filter(|row| row.nodes == etcd::MEMBERS && row.tasks == 1) {
        let rate =
            cell(run.row(&row.who, &row.situation, etcd::MEMBERS, 64), |row| count(row.rate));
        table.push([table::client(row), time(row.cycle.p50), time(row.cycle.p99), rate]);
    }
    table
}

fn leftovers(run: &Run) -> Table {
    let clients: Vec<_> = run.leftovers.chunk_by(|a, b| a.who == b.who).collect();
    let cases = clients.iter().take(1).copied().flatten().map(|case| &*case.after);
    let mut table = Table::new(["keys left by 100 attempts, after"].into_iter().chain(cases));
    for cases in clients {
        let cells = cases.iter().map(|case| match case.attempts {
            0 => "not possible".to_owned(),
            attempts => (100 * case.keys).div_ceil(attempts).to_string(),
        });
        table.push([cases[0].who.clone()].into_iter().chain(cells));
    }
    table
}

fn machine(run: &Run) -> Table {
    let Machine { date, processor, cores, memory, system, rustc, server, versions } = &run.machine;
    let versions: Vec<_> =
        versions.iter().map(|(name, version)| format!("`{name}` {version}")).collect();
    let mut table = Table::new(["set-up", "value"]);
    let mut line = |name: &str, value| table.push([name.to_owned(), value]);
    line("date", date.clone());
    line("machine", format!("{processor}, {cores} cores, {memory}, {system}"));
    line("servers", format!("{server}, on the same machine, without persistence unless stated"));
    line("built with", format!("{rustc}, {}", versions.join(", ")));
    line(
        "rounds",
        format!(
            "{} of {} s per client, {} of {} s under contention",
            run.rounds,
            run.section,
            contention::ROUNDS,
            run.contention_section
        ),
    );
    table
}
