//! The Prometheus text file that `run --metrics` writes.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::commands::run::args::Args;
use crate::exit::{self, Failure};
use crate::output::Output;
use crate::output::file::{AtomicFile, MODE_PUBLIC};
use crate::output::json::Event;
use crate::output::metrics::Metrics;

const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// What the file says about a run, besides its result.
#[derive(Default)]
pub struct Measured {
    pub took: Duration,
    /// How long it took to get the lock, if the run got it.
    pub waited: Option<Duration>,
    pub hazards: BTreeMap<&'static str, i64>,
}

/// Writes the outcome of the run, if `--metrics` asks for that. Gives up after [`WRITE_TIMEOUT`],
/// so that a hung disk cannot block the exit.
pub fn write_metrics(
    args: &Args,
    output: &Output,
    result: Result<&u8, &Failure>,
    measured: Measured,
) {
    let Some(path) = args.metrics.clone() else { return };
    let Measured { took, waited, hazards } = measured;
    let code = result.map_or_else(|failure| failure.code, |code| *code);
    // The failure's kind decides, because the command or `--held-code` may produce the same exit
    // code as a lost lock.
    let is_lost = result.is_err_and(|failure| failure.kind.code() == exit::LOST);
    let labels = [("key", args.key.clone())];
    let mut metrics = Metrics::default();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let held = waited.map_or(Duration::ZERO, |waited| took.saturating_sub(waited));
    let wait = waited.unwrap_or(took);

    for (name, help, value) in [
        ("end_time_seconds", "When the last run ended, since 1970", now.as_secs_f64()),
        ("exit_code", "The exit code of the last run", f64::from(code)),
        ("acquired", "Whether the last run got the lock", f64::from(u8::from(waited.is_some()))),
        ("lost", "Whether the last run lost the lock", f64::from(u8::from(is_lost))),
        ("wait_seconds", "How long the last run waited for the lock", wait.as_secs_f64()),
        ("held_seconds", "How long the last run held the lock", held.as_secs_f64()),
    ] {
        metrics.add(&format!("redquorum_run_{name}"), help, [(&labels[..], value)]);
    }

    // The library's name for this gauge, so that the same alert fires. With `key`, the files of
    // several jobs repeat no series, which the collector would refuse.
    let hazard_labels: Vec<_> = hazards
        .keys()
        .map(|hazard| [("key", args.key.clone()), ("hazard", hazard.to_string())])
        .collect();
    let counts = hazards.values().map(|count| *count as f64);
    metrics.add(
        "redquorum_lasting_hazards",
        "Mistakes of the set-up at the end of the last run, by name",
        hazard_labels.iter().map(|labels| &labels[..]).zip(counts),
    );

    let (done, written) = mpsc::channel();
    let write = move || {
        let draft = AtomicFile::new(&path, MODE_PUBLIC);
        done.send(draft.and_then(|draft| draft.finish(metrics.text.as_bytes())))
    };
    // If no thread can be spawned, the file is not written.
    let _ = std::thread::Builder::new().spawn(write);
    if let Ok(Err(failure)) = written.recv_timeout(WRITE_TIMEOUT)
        && (output.json || !args.quiet)
    {
        output.remark(&Event::Unmeasured, Some(&args.key), &failure.what);
    }
}
