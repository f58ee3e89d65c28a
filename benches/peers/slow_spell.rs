//! Requests for free keys while other programs slow the one server down, beside rslock (part of
//! `make bench`).
//!
//! Other connections keep the server busy with `DEBUG SLEEP`, which delays every reply. The
//! client's own load is light, so no request needs to fail. rslock gives a node only 500 ms, so its
//! requests fail once replies take longer.

use std::error::Error;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use comparison::rslock::Rslock;
use harness::Server;
use redquorum_bench::goal::Goal;
use redquorum_bench::load::{Arrivals, Callers, LOOPBACK};
use redquorum_bench::locker::Locker;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{OURS, median};
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, percent, time};

/// With only one, the server would be free while that connection reads its reply.
const SLEEPERS: u32 = 4;

type Fallible<T> = Result<T, Box<dyn Error>>;

struct Spell {
    name: &'static str,
    /// How long the server sleeps between two polls of its connections.
    sleep: Duration,
    arrivals: Arrivals,
    /// Whether the callers use each client's default retries. Otherwise they make one attempt.
    retries: bool,
}

const SPELLS: [Spell; 2] = [
    Spell {
        name: "50 single attempts every 5 s",
        sleep: Duration::from_millis(250),
        arrivals: Arrivals::Bursts(50, Duration::from_secs(5)),
        retries: false,
    },
    Spell {
        name: "20 a second, with default retries",
        sleep: Duration::from_millis(800),
        arrivals: Arrivals::Random(20.0),
        retries: true,
    },
];

fn main() -> ExitCode {
    redquorum_bench::ended("slow-spell", run().map_err(|error| error.to_string()))
}

fn run() -> Fallible<()> {
    let settings =
        Settings::read(std::env::args().skip(1).filter(|argument| argument != "--bench"))?;
    println!("slow-spell, on {}", redquorum_bench::nodes::version()?);
    let length = 3 * settings.contention;
    let mut table =
        Table::new(["requests", "a reply takes", "failed: redquorum", "failed: rslock", "goal"]);
    for spell in &SPELLS {
        step(&format!("{}, {OURS}", spell.name));
        let how = if spell.retries { How::Plain } else { How::Once };
        let (ours, reply) =
            measure(spell, length, async |urls| Ok(Ours::connect(urls, how).await?))?;
        step(&format!("{}, rslock", spell.name));
        let (rslock, _) = measure(spell, length, async |urls| {
            // With `TCP_NODELAY`, more of its requests fail.
            let client = Rslock::connect(urls, None);
            Ok(if spell.retries { client } else { client.without_retries() })
        })?;
        let goal = Goal::AtMost(0.0).judge(&[ours]);
        table.push([spell.name.to_owned(), time(reply), percent(ours), percent(rslock), goal]);
    }
    println!("{table}");
    Ok(())
}

/// The share of failed requests of a client that connected before the spell, and the median reply
/// time in microseconds.
fn measure<L: Locker>(
    spell: &Spell,
    length: Duration,
    connect: impl AsyncFn(&[String]) -> Fallible<L>,
) -> Fallible<(f64, f64)> {
    // Redis 6.2 lacks the setting, and allows the command anyway.
    let server = Server::builder().args(["--enable-debug-command", "yes"]).try_start();
    let server = server.unwrap_or_else(|_| Server::start());
    let urls = [server.url()];
    let callers = Callers::connect(LOOPBACK, true, async || connect(&urls).await)?;
    let client = redis::Client::open(server.url())?;
    let is_over = AtomicBool::new(false);
    let repeat = |command: &redis::Cmd| -> redis::RedisResult<Vec<f64>> {
        let (mut connection, mut micros) = (client.get_connection()?, Vec::new());
        while !is_over.load(Relaxed) {
            let began = Instant::now();
            command.exec(&mut connection)?;
            micros.push(began.elapsed().as_secs_f64() * 1e6);
        }
        Ok(micros)
    };
    let mut sleep = redis::cmd("DEBUG");
    sleep.arg("SLEEP").arg((spell.sleep / SLEEPERS).as_secs_f64());
    thread::scope(|scope| {
        let sleepers: Vec<_> = (0..SLEEPERS).map(|_| scope.spawn(|| repeat(&sleep))).collect();
        thread::sleep(2 * spell.sleep);
        let failed = callers.failed_share(spell.arrivals, length);
        is_over.store(true, Relaxed);
        let mut replies = Vec::new();
        for sleeper in sleepers {
            replies.extend(sleeper.join().map_err(|_| "a thread panicked")??);
        }
        Ok((failed, median(replies)))
    })
}
