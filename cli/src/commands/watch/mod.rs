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
use crate::client::nodes::{connect_observer, current};
use crate::client::permits::Permits;
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::duration::parse_duration;
use crate::exit::{self, Failure};
use crate::output::Output;
use crate::output::style::Colours;
use model::{Lock, Model};

/// Shows nodes and locks live, in the terminal.
///
/// A small terminal shows the locks first, then the nodes, then the events. The arrow keys scroll the locks, `q` ends it.
/// Times are in UTC.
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

/// How soon the thread that waits for keys notices the end of the watch.
const KEY: Duration = Duration::from_millis(100);

/// What was typed.
#[derive(Debug, PartialEq, Eq)]
enum Typed {
    End,
    Resized,
    /// By so many locks, down or up.
    Scroll(isize),
}

/// A page of locks.
const PAGE: isize = 10;

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    if output.json || !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        return Err(Failure::usage("`watch` needs a terminal")
            .next("in scripts, poll instead: redquorum --json status KEY, redquorum --json nodes"));
    }
    let config = Config::find(global)?;
    let redlock = connect_observer(&config).await?;
    if global.color == Colours::Never {
        ratatui::crossterm::style::force_color_output(false);
    }
    let mut log = args.events.as_deref().map(Log::open).transpose()?;
    let mut terminal = ratatui::try_init()?;
    let _restored = Restored;
    let mut typed = keys()?;
    let mut model = Model::default();
    let began = Instant::now();
    let mut ticks = tokio::time::interval(args.every.max(Duration::from_millis(20)));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            typed = typed.recv() => match typed {
                None | Some(Typed::End) => break,
                Some(Typed::Resized) => {}
                Some(Typed::Scroll(by)) => model.scroll(by),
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

/// A lock, or a semaphore with its permits.
async fn rows(redlock: &redquorum::Redlock, key: &str) -> Result<Vec<Lock>, Failure> {
    let (lock, permits) = tokio::try_join!(LockView::fetch(redlock, key), Permits::fetch(redlock, key))?;
    let mut first = Lock::of(key, &lock);
    if !permits.is_empty() && first.state != State::Held {
        let holder = Some(permits.in_use());
        first = Lock { who: holder.clone(), holder, waiting: permits.waiting(), ..first };
    }
    first.state = permits.state_with(&lock);
    let slots = permits
        .held
        .iter()
        .chain(&permits.unknown)
        .map(|permit| Lock { waiting: 0, ..Lock::of(&permit.name, &permit.lock) });
    Ok([first].into_iter().chain(slots).collect())
}

/// The file of `--events`: one line of JSON for each.
struct Log(File);

impl Log {
    fn open(path: &Path) -> Result<Self, Failure> {
        let file = File::options().create(true).append(true).open(path);
        let cannot = |error| Failure::system(format!("{} cannot be written: {error}", path.display()));
        Ok(Self(file.map_err(cannot)?))
    }

    /// Takes the events with the newest first. What finds no room is lost: the watch goes on.
    fn write<'a>(&mut self, events: impl DoubleEndedIterator<Item = &'a model::Event>) {
        let lines: String = events.rev().map(model::Event::json_line).collect();
        let _ = self.0.write_all(lines.as_bytes());
    }
}

/// Gives the terminal back as it was, however the watch ends.
struct Restored;

impl Drop for Restored {
    fn drop(&mut self) {
        // Its words about a failure would go to standard error, which may be closed.
        let _ = ratatui::try_restore();
    }
}

/// Waits for keys on a thread of its own, since reading them blocks.
fn keys() -> std::io::Result<mpsc::Receiver<Typed>> {
    let (sender, receiver) = mpsc::channel(8);
    std::thread::Builder::new().spawn(move || {
        while !sender.is_closed() {
            let typed = match event::poll(KEY) {
                Ok(false) => continue,
                Ok(true) => event::read(),
                Err(_) => return,
            };
            let meant = match typed {
                Ok(Event::Key(key)) if key.kind == KeyEventKind::Press => {
                    let interrupted =
                        key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
                    match key.code {
                        KeyCode::Char('q') | KeyCode::Esc => Typed::End,
                        _ if interrupted => Typed::End,
                        KeyCode::Down | KeyCode::Char('j') => Typed::Scroll(1),
                        KeyCode::Up | KeyCode::Char('k') => Typed::Scroll(-1),
                        KeyCode::PageDown | KeyCode::Char(' ') => Typed::Scroll(PAGE),
                        KeyCode::PageUp => Typed::Scroll(-PAGE),
                        _ => continue,
                    }
                }
                Ok(Event::Resize(..)) => Typed::Resized,
                Ok(_) => continue,
                Err(_) => return,
            };
            if sender.blocking_send(meant).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}
