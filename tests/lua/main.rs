//! Every small change of a Lua script is noticed. The scripts are compared with
//! [`Store`](redquorum::node::store::Store) over many histories on a real server. A changed script
//! must fail in one of them.
//!
//! Changed scripts are run as they are, so nothing is compiled for them. `make mutants-lua` runs
//! all of them, and the normal tests a sample. `crowd.rs` looks at what they cost with many in the
//! queue, and `costs.rs` measures what each costs.
//!
//! The scripts are also replayed in Lua 5.4, which some Redis-compatible servers use. Those in
//! `batch/` are tested only on real servers: they are neither changed nor replayed. Those in
//! `primitives/` are compared with the store, but not changed. `ledger.rs` compares the ledger's
//! script with the store, and changes each of its rules. `fresh_grants.rs` does both for that
//! script's fast path, against the rest of the script.

#![cfg(unix)]

mod costs;
mod crowd;
mod equivalent;
mod fresh_grants;
mod history;
mod ledger;
mod lua54;
mod mutants;
mod permissions;
mod primitives;
mod runner;
mod ttls;
mod turns;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use std::{fs, thread};

use equivalent::EQUIVALENT;
use harness::Server;
use history::History;
use mutants::{Change, changes};
use redquorum::testing::hooks::script_text;
use runner::{Bench, Digests};

/// Enough histories to notice every change that can be noticed.
const HISTORIES: u64 = 1_000;

/// The histories for this server and others of its version.
fn histories(server: &Server, count: u64) -> Vec<History> {
    let compares = compares(server);
    (0..count).map(|seed| history::draw(seed, compares)).collect()
}

/// Whether the server compares lives by itself.
fn compares(server: &Server) -> bool {
    server.version().at_least((7, 0), (7, 2))
}

/// One file of the scripts.
struct File {
    name: String,
    text: String,
}

fn files() -> Vec<File> {
    let folder = harness::top().join("src/node/scripts");
    let mut files: Vec<File> = fs::read_dir(folder)
        .expect("the folder of the scripts")
        .map(|entry| entry.expect("a file").path())
        // `primitives.rs`, `ledger.rs` and tests on servers cover the scripts of these subfolders.
        .filter(|path| !["primitives", "batch", "upkeep"].iter().any(|it| path.ends_with(it)))
        .map(|path| {
            let name = path.file_name().expect("a name").to_string_lossy().into_owned();
            File { name, text: fs::read_to_string(path).expect("a script") }
        })
        .collect();
    files.sort_by(|a, b| a.name.cmp(&b.name));
    files
}

/// The scripts as clients run them. Each is made of one file or several.
fn scripts(histories: &[History]) -> BTreeSet<Vec<u8>> {
    histories.iter().flat_map(|history| history.scripts.iter().cloned()).collect()
}

fn load(bench: &mut Bench, scripts: &BTreeSet<Vec<u8>>) -> Digests {
    let each = scripts.iter().map(|script| {
        let text = std::str::from_utf8(script).expect("scripts are text");
        (script.clone(), bench.load(text).expect("scripts are Lua"))
    });
    each.collect()
}

/// In every history, the scripts' answers and the data on the server are those that `Store`
/// computes.
#[test]
fn scripts_match_the_in_memory_store() {
    let server = Server::start();
    let mut bench = Bench::new(&server);
    let histories = histories(&server, harness::repeats(300, HISTORIES));
    let scripts = scripts(&histories);
    for File { name, text } in files() {
        let used = scripts
            .iter()
            .any(|script| String::from_utf8_lossy(script).contains(&script_text(&text)));
        assert!(used, "{name} is in no script that a history runs");
    }
    let digests = load(&mut bench, &scripts);

    for (seed, history) in histories.iter().enumerate() {
        if let Err(why) = bench.play(history, &digests) {
            panic!("history {seed}: {why}");
        }
    }
}

/// Changes that no test noticed in the past. They are always tried.
const KNOWN: [(&str, &str); 1] = [
    // With this change, a client that hangs was never skipped.
    ("polls.lua", "return poll, age and age <= 3000000 and age"),
];

/// Tries one in a hundred of the changes of [`every_script_mutant_is_caught`].
#[test]
fn a_sample_of_script_mutants_is_caught() {
    notice(100);
}

/// Every small change of a script is noticed, except those that make no difference.
#[test]
#[ignore = "some minutes"]
fn every_script_mutant_is_caught() {
    notice(100 / harness::soak_size::<usize>(100));
}

/// Tries one in `every` changes of the scripts. Fails if a change is missed that is not
/// [`EQUIVALENT`].
fn notice(every: usize) {
    let (started, server) = (Instant::now(), Server::start());
    if !compares(&server) {
        return harness::skip_version(
            "parts of the scripts do nothing on a server before Redis 7.0",
        );
    }
    let histories = histories(&server, HISTORIES);
    let scripts = scripts(&histories);
    let files = files();
    let mut all = Vec::new();
    for File { name, text } in &files {
        all.extend(changes(text).into_iter().map(|change| (name.clone(), change)));
    }
    for (name, to) in KNOWN {
        let is_there = all.iter().any(|(file, change)| file == name && change.to == to);
        assert!(is_there, "{name} has no change that makes it {to}");
    }
    for entry in &EQUIVALENT {
        assert!(
            all.iter().any(|(_, change)| entry.is(change)),
            "no change is left for which this holds: {}",
            entry.why
        );
    }
    let mut number = 0;
    all.retain(|(file, change)| {
        number += 1;
        // An equivalent change runs all histories, and only the full run asserts anything about it.
        let is_wanted = every == 1 || !EQUIVALENT.iter().any(|entry| entry.is(change));
        (number % every == 0 && is_wanted)
            || KNOWN.iter().any(|(name, to)| file == name && change.to == *to)
    });

    let fates = fates(&histories, &scripts, &files, &all);
    let made = || all.iter().zip(&fates);
    let noticed = fates.iter().filter_map(|fate| match fate {
        Fate::Noticed { history } => Some(*history),
        Fate::NoLua | Fate::Missed => None,
    });
    let (latest, noticed) = (noticed.clone().max(), noticed.count());
    let no_lua = fates.iter().filter(|fate| matches!(fate, Fate::NoLua)).count();
    let missed = made().filter(|(_, fate)| matches!(fate, Fate::Missed)).map(|(change, _)| change);
    let (equal, missed): (Vec<_>, Vec<_>) =
        missed.partition(|(_, change)| EQUIVALENT.iter().any(|entry| entry.is(change)));
    println!(
        "{} changes: {noticed} noticed (the last in history {}), {no_lua} are no Lua, {} change nothing, {} missed; {:.0?}",
        all.len(),
        latest.unwrap_or_default(),
        equal.len(),
        missed.len(),
        started.elapsed()
    );
    for (file, Change { line, from, to, .. }) in &missed {
        println!("{file}:{line}\n    {from}\n    {to}");
    }
    assert!(missed.is_empty(), "{} small changes of scripts are noticed by no test", missed.len());
    for entry in EQUIVALENT.iter().filter(|_| every == 1) {
        assert!(
            equal.iter().any(|(_, change)| entry.is(change)),
            "a test notices what should change nothing: {}",
            entry.why
        );
    }
}

/// The result of a changed script.
enum Fate {
    /// It is not valid Lua.
    NoLua,
    /// It differed from the store in this history.
    Noticed {
        history: usize,
    },
    Missed,
}

/// Tries changes, with a server for each processor.
fn fates(
    histories: &[History],
    scripts: &BTreeSet<Vec<u8>>,
    files: &[File],
    all: &[(String, Change)],
) -> Vec<Fate> {
    let (next, found) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        let server = Server::start();
        let mut bench = Bench::new(&server);
        let as_they_are = load(&mut bench, scripts);
        loop {
            let index = next.fetch_add(1, Ordering::SeqCst);
            let Some((name, change)) = all.get(index) else { return };
            let file = files.iter().find(|file| file.name == *name).expect("the file of a change");
            let fate = fate(
                &mut bench,
                histories,
                &as_they_are,
                &script_text(&file.text),
                &script_text(&change.text),
            );
            found.lock().expect("no panic of another thread").push((index, fate));
        }
    };
    let workers = thread::available_parallelism().map_or(2, usize::from).min(8);
    thread::scope(|scope| (0..workers).for_each(|_| drop(scope.spawn(work))));
    let mut found = found.into_inner().expect("no panic of a thread");
    found.sort_by_key(|(index, _)| *index);
    found.into_iter().map(|(_, fate)| fate).collect()
}

/// Puts `to` in place of the file `from` in all scripts, and runs the histories until one fails.
fn fate(
    bench: &mut Bench,
    histories: &[History],
    as_they_are: &Digests,
    from: &str,
    to: &str,
) -> Fate {
    let mut digests = as_they_are.clone();
    let mut changed = BTreeSet::new();
    for (script, digest) in &mut digests {
        let text = std::str::from_utf8(script).expect("scripts are text");
        if text.contains(from) {
            let Some(other) = bench.load(&text.replacen(from, to, 1)) else { return Fate::NoLua };
            *digest = other;
            changed.insert(script.clone());
        }
    }
    let mut concerned =
        histories.iter().enumerate().filter(|(_, it)| !it.scripts.is_disjoint(&changed));
    let noticed = concerned.find(|(_, history)| bench.play(history, &digests).is_err());
    noticed.map_or(Fate::Missed, |(history, _)| Fate::Noticed { history })
}
