//! `redquorum watch`: nodes and locks, live.

mod draw;
mod model;

use std::fs::File;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use tokio::sync::mpsc;

use crate::client::lock_view::{LockView, State};
use crate::client::nodes::{connect_reader, current};
use crate::client::permits::Permits;
use crate::client::prefixed_name::without_prefix;
use crate::client::waiters::Waiters;
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::duration::parse_duration;
use crate::exit::{self, Failure};
use crate::output::Output;
use crate::output::style::Colours;
use model::{Lock, Model};

/// Shows nodes and locks live, in the terminal.
///
/// A small terminal shows the locks first, then the nodes, then the events. The arrow keys scroll
/// the locks, `q` ends it. Times are in UTC.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// The refresh interval
    #[arg(long, default_value = "500ms", value_name = "TIME", value_parser = parse_duration)]
    pub every: Duration,

    /// Also writes each event as a line of JSON to the end of this file
    #[arg(long, value_name = "FILE")]
    pub events: Option<PathBuf>,

    /// The locks to watch
    pub keys: Vec<String>,
}

/// How often the input thread checks whether `watch` has ended.
const INPUT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A terminal input event.
#[derive(Debug, PartialEq, Eq)]
enum Input {
    Quit,
    Resized,
    /// Scroll by this many locks. Positive is down.
    Scroll(isize),
}

/// The number of locks scrolled by Page Up and Page Down.
const PAGE: isize = 10;

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    if output.json || !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        return Err(Failure::usage("`watch` needs a terminal").next(
            "in scripts, poll instead: redquorum --json status KEY, redquorum --json nodes",
        ));
    }

    let config =
        if args.keys.is_empty() { Config::find(global)? } else { Config::find_for_names(global)? };
    let redlock = connect_reader(&config).await?;
    if global.color == Colours::Never {
        ratatui::crossterm::style::force_color_output(false);
    }
    let mut log = args.events.as_deref().map(Log::open).transpose()?;

    let mut terminal = ratatui::try_init()?;
    let _terminal_guard = TerminalGuard;
    let mut input = keys()?;

    let mut model = Model::default();
    // The screen would hide a note on stderr.
    for key in &args.keys {
        if let Some(rest) = without_prefix(&config, key) {
            model.note(key, &format!("already begins with the prefix: try \"{rest}\""));
        }
    }

    let began = Instant::now();
    let mut ticks = tokio::time::interval(args.every.max(Duration::from_millis(20)));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            input = input.recv() => match input {
                None | Some(Input::Quit) => break,
                Some(Input::Resized) => {}
                Some(Input::Scroll(by)) => model.scroll(by),
            },
            _ = ticks.tick() => {
                let locks = try_join_all(args.keys.iter().map(|key| rows(&redlock, key))).await?.concat();
                let events = model.update(current(&redlock), locks);
                if let Some(log) = &mut log {
                    log.write(model.events.iter().take(events));
                }
            }
        }
        terminal.draw(|frame| draw::draw(frame, &model, began.elapsed()))?;
    }

    redlock.close(Duration::ZERO).await;
    Ok(exit::OK)
}

/// Fetches the table rows for a key: the lock itself, followed by any held or unknown permits of
/// its semaphore.
async fn rows(redlock: &redquorum::Redlock, key: &str) -> Result<Vec<Lock>, Failure> {
    let (lock, permits) =
        tokio::try_join!(LockView::fetch(redlock, key), Permits::fetch(redlock, key))?;
    let mut first = Lock::of(key, &lock);
    if !permits.is_empty() && first.state != State::Held {
        let holder = Some(permits.in_use());
        first = Lock { who: holder.clone(), holder, waiting: permits.waiters(), ..first };
    }
    first.state = permits.state_with(&lock);
    let slots = permits
        .held
        .iter()
        .chain(&permits.unknown)
        .map(|permit| Lock { waiting: Waiters::NONE, ..Lock::of(&permit.name, &permit.lock) });
    Ok([first].into_iter().chain(slots).collect())
}

/// The `--events` file, with one JSON line per event.
struct Log(File);

impl Log {
    fn open(path: &Path) -> Result<Self, Failure> {
        let file = File::options().create(true).append(true).open(path);
        let cannot =
            |error| Failure::system(format!("{} cannot be written: {error}", path.display()));
        Ok(Self(file.map_err(cannot)?))
    }

    /// Appends `events`, which are given newest first, in chronological order. A write error does
    /// not end the watch.
    fn write<'a>(&mut self, events: impl DoubleEndedIterator<Item = &'a model::Event>) {
        let lines: String = events.rev().map(model::Event::json_line).collect();
        let _ = self.0.write_all(lines.as_bytes());
    }
}

/// Restores the terminal on drop, including on errors and panics.
struct TerminalGuard;

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        // `ratatui::restore` would print a failure to stderr, which may be closed.
        let _ = ratatui::try_restore();
    }
}

/// Reads terminal input on a separate thread, because reading blocks.
fn keys() -> std::io::Result<mpsc::Receiver<Input>> {
    let (sender, receiver) = mpsc::channel(8);
    std::thread::Builder::new().spawn(move || {
        while !sender.is_closed() {
            let input = match event::poll(INPUT_POLL_INTERVAL) {
                Ok(false) => continue,
                Ok(true) => event::read(),
                Err(_) => return,
            };

            let action = match input {
                Ok(Event::Key(key)) if key.kind == KeyEventKind::Press => {
                    let interrupted = key.code == KeyCode::Char('c')
                        && key.modifiers.contains(KeyModifiers::CONTROL);
                    match key.code {
                        KeyCode::Char('q') | KeyCode::Esc => Input::Quit,
                        _ if interrupted => Input::Quit,
                        KeyCode::Down | KeyCode::Char('j') => Input::Scroll(1),
                        KeyCode::Up | KeyCode::Char('k') => Input::Scroll(-1),
                        KeyCode::PageDown | KeyCode::Char(' ') => Input::Scroll(PAGE),
                        KeyCode::PageUp => Input::Scroll(-PAGE),
                        _ => continue,
                    }
                }
                Ok(Event::Resize(..)) => Input::Resized,
                Ok(_) => continue,
                Err(_) => return,
            };

            if sender.blocking_send(action).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}
