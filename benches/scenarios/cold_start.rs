//! The first lock of `redquorum run`, on five nodes 40 ms away.
//!
//! A delaying proxy would hide TCP's handshake and slow start. So the scenario runs in a network
//! namespace of its own, where `delay.py` delays IP packets. `REDQUORUM_CLI` names another build to
//! measure.
//!
//! The figures are medians from the start of the process, with the scripts already loaded. "Bare
//! SET" opens one connection and sends one command.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::{PREFIX, Server, ServerSet};
use redquorum_bench::goal::Goal::{self, AtMost};
use redquorum_bench::nodes::N;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::Table;

const ROUND_TRIP: Duration = Duration::from_millis(40);

/// The servers listen on the first address, and clients reach them at the second. Both exist only
/// in the namespace.
const LOCAL: &str = "192.0.2.1";
const REMOTE: &str = "192.0.2.2";

/// Set inside the namespace, to the path of the CLI.
const INSIDE: &str = "REDQUORUM_COLD_START_CLI";

/// What one run took to get the lock, and how much it sent to one node.
#[derive(Clone, Copy)]
struct Cost {
    time: Duration,
    bytes: u64,
    bytes_until_exit: u64,
}

pub fn run(settings: &Settings) -> crate::Outcome {
    if let Some(cli) = std::env::var_os(INSIDE) {
        return measure(cli.as_ref(), if settings.quick { 1 } else { 15 });
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--map-root-user"]);
        command
    };
    let trial = unshare().arg("python3").args(delay_arguments()).stdin(Stdio::null()).output();
    if !trial.is_ok_and(|output| output.status.success()) {
        println!(
            "skipped: needs Linux, unshare, ip, python3, and permission for a network namespace and /dev/net/tun"
        );
        return Ok(());
    }
    let cli = crate::cli::program()?;
    let mut inside = unshare();
    inside
        .arg(std::env::current_exe()?)
        .arg("cold-start")
        .args(settings.quick.then_some("--quick"));
    if inside.env(INSIDE, cli).status()?.success() {
        Ok(())
    } else {
        Err("the measurement failed".into())
    }
}

fn delay_arguments() -> [String; 5] {
    let one_way = (ROUND_TRIP / 2).as_millis().to_string();
    ["-c", include_str!("delay.py"), LOCAL, REMOTE, &one_way].map(str::to_owned)
}

fn measure(cli: &Path, runs: usize) -> crate::Outcome {
    let mut delay = Command::new("python3")
        .args(delay_arguments())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    read_until(delay.stdout.as_mut(), "ready")?;
    let cluster = ServerSet::start_with(N, |_| {
        Server::builder().args(["--bind", "127.0.0.1", LOCAL, "--protected-mode", "no"])
    });
    let urls: Vec<_> =
        cluster.iter().map(|server| format!("redis://{REMOTE}:{}", server.port())).collect();
    let received = || -> io::Result<u64> {
        let bytes =
            cluster[0].info("stats", "total_net_input_bytes").and_then(|bytes| bytes.parse().ok());
        bytes.ok_or_else(|| io::Error::other("a node does not report its traffic"))
    };
    let lock = || -> io::Result<Cost> {
        let mut command = Command::new(cli);
        command.args(["run", "--json", "--nodes", &urls.join(","), "--prefix", PREFIX]);
        command.args(["job", "--", "true"]);
        command
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .stdin(Stdio::null())
            .stderr(Stdio::piped());
        let before = received()?;
        let began = Instant::now();
        let mut child = command.spawn()?;
        let locked = read_until(child.stderr.as_mut(), "\"acquired\"")
            .and_then(|()| Ok((began.elapsed(), received()?)));
        child.wait_with_output()?;
        let (time, bytes) = locked?;
        Ok(Cost { time, bytes: bytes - before, bytes_until_exit: received()? - before })
    };
    let bare = || -> io::Result<Cost> {
        let set = b"SET bare owner NX PX 1\r\n";
        let began = Instant::now();
        let mut stream = TcpStream::connect((REMOTE, cluster[0].port()))?;
        stream.write_all(set)?;
        read_until(Some(&mut stream), "")?;
        Ok(Cost {
            time: began.elapsed(),
            bytes: set.len() as u64,
            bytes_until_exit: set.len() as u64,
        })
    };
    let mut table = Table::new([
        "client",
        "round trips to the lock",
        "KB sent to a node by then",
        "KB sent by the exit",
        "goals",
    ]);
    let mut row = |name: &str,
                   goals: &[Goal],
                   client: &dyn Fn() -> io::Result<Cost>|
     -> io::Result<()> {
        let mut costs = (0..runs).map(|_| client()).collect::<io::Result<Vec<_>>>()?;
        costs.sort_by_key(|cost| cost.time);
        let Cost { time, bytes, bytes_until_exit } = costs[runs / 2];
        let figures =
            [time.div_duration_f64(ROUND_TRIP), bytes as f64 / 1e3, bytes_until_exit as f64 / 1e3];
        let goals: Vec<_> =
            goals.iter().zip(figures).map(|(goal, figure)| goal.judge(&[figure])).collect();
        let [round_trips, bytes, bytes_until_exit] = figures.map(|figure| format!("{figure:.1}"));
        table.push([name.to_owned(), round_trips, bytes, bytes_until_exit, goals.join("; ")]);
        Ok(())
    };

    // The first client of new nodes gives them their markers and scripts.
    lock()?;
    row("bare SET", &[], &bare)?;
    row("redquorum run", &[AtMost(5.0), AtMost(8.0)], &lock)?;
    cluster[N - 1].freeze();
    row("the same with one node hung", &[AtMost(7.0), AtMost(8.0)], &lock)?;
    println!("{table}");
    // This closes its standard input.
    delay.wait()?;
    Ok(())
}

/// Reads until a line contains `text`.
fn read_until(stream: Option<&mut impl Read>, text: &str) -> io::Result<()> {
    for line in stream.into_iter().flat_map(|stream| BufReader::new(stream).lines()) {
        if line?.contains(text) {
            return Ok(());
        }
    }
    Err(io::Error::other(format!("the output ended without {text:?}")))
}
