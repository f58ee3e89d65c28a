//! When a session probes its node.

use std::sync::Mutex;

use super::*;
use crate::protocol::fixtures::{ms, ttl};
use crate::protocol::nodes::restart::{CLOCK_SETTLES, RestartDelay};

/// A client with three nodes and a restart delay.
fn delayed() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.settings.node_table = NodeTable::new(Quorum::of(3).unwrap());
    fixture.settings.delay = Some(RestartDelay::new(ttl(10_000), Default::default()));
    fixture.history = History::new(&fixture.settings);
    fixture
}

/// Runs a session until `event` ends, and returns the commands with their times. The server's clock
/// jumps a minute ahead at `step`.
async fn commands_during(
    fixture: &mut Fixture,
    tracked: bool,
    step: Duration,
    event: impl Future<Output = ()>,
) -> Vec<(Duration, String)> {
    let (mut link, server) = link().await;
    link.negotiated.tracked = tracked;

    let started = TokioInstant::now();
    let commands = Arc::new(Mutex::new(Vec::new()));
    let log = commands.clone();
    tokio::spawn(serve(server, move |command| {
        let elapsed = started.elapsed();
        log.lock().unwrap().push((elapsed, command.to_owned()));
        let time = Duration::from_secs(if elapsed < step { 1_000 } else { 1_060 }) + elapsed;
        match command.split(' ').next().unwrap() {
            "TIME" => format!("*2\r\n:{}\r\n:{}\r\n", time.as_secs(), time.subsec_micros()),
            "GET" => "$3\r\nx:0\r\n".into(),
            _ => "*0\r\n".into(),
        }
    }));

    let Fixture { inbox, history, settings, shutdown, .. } = fixture;
    tokio::select! {
        _ = Session::new(inbox, link, history, settings).run(shutdown) => panic!("the connection was given up"),
        () = event => {}
    }
    commands.lock().unwrap().clone()
}

fn probes(commands: &[(Duration, String)]) -> Vec<Duration> {
    commands.iter().filter(|(_, command)| command == "INFO server").map(|(at, _)| *at).collect()
}

#[tokio::test(start_paused = true)]
async fn an_invalidation_or_a_request_causes_a_probe_at_once() {
    for trigger in [|table: &NodeTable| table.doubt(NodeId::new(0)), NodeTable::request_probes] {
        let mut fixture = delayed();
        let table = fixture.settings.node_table.clone();
        let event = async {
            tokio::time::sleep(ms(1_100)).await;
            trigger(&table);
            tokio::time::sleep(ms(2_000)).await;
        };

        let commands = commands_during(&mut fixture, true, Duration::MAX, event).await;

        // An invalidation is still unchecked while the first probe is in flight, which can schedule
        // a second.
        let probes = probes(&commands);
        assert!(probes.first() == Some(&ms(1_100)) && probes.len() <= 2, "{probes:?}");
    }
}

/// By then the other nodes have shown whether the client's own clock was paused.
#[tokio::test(start_paused = true)]
async fn a_jump_of_the_nodes_clock_is_probed_again_once_it_has_settled() {
    let commands =
        commands_during(&mut delayed(), true, ms(7_000), tokio::time::sleep(ms(14_000))).await;

    let settled = 2 * PROBE_INTERVAL + CLOCK_SETTLES;
    let probes = probes(&commands);
    // Two regular probes, and one that the jump has requested from all nodes.
    assert!(
        matches!(probes[..], [_, _, _, last] if (settled..settled + ms(300)).contains(&last)),
        "{probes:?}"
    );
}

/// Until that probe the marker is not replaced, and new clients trust it.
#[tokio::test(start_paused = true)]
async fn a_jump_seen_before_the_session_began_is_probed_again_once_it_has_settled() {
    let mut earlier = delayed();
    commands_during(&mut earlier, true, ms(7_000), tokio::time::sleep(ms(10_500))).await;
    let mut fixture = Fixture { history: earlier.history, ..delayed() };

    let commands =
        commands_during(&mut fixture, true, Duration::ZERO, tokio::time::sleep(ms(5_500))).await;

    let probes = probes(&commands);
    assert!((CLOCK_SETTLES..CLOCK_SETTLES + ms(300)).contains(&probes[0]), "{probes:?}");
}

#[tokio::test(start_paused = true)]
async fn the_marker_is_tracked_only_for_a_restart_delay_and_on_a_server_that_allows_it() {
    let mut queued = Fixture::new();
    queued.settings.in_queue = true;
    for (mut fixture, tracked, expected) in
        [(delayed(), true, true), (delayed(), false, false), (queued, true, false)]
    {
        let commands =
            commands_during(&mut fixture, tracked, Duration::MAX, tokio::time::sleep(ms(5_500)))
                .await;

        assert_eq!(probes(&commands).len(), 1);
        assert_eq!(commands.iter().any(|(_, command)| command == "CLIENT CACHING YES"), expected);
    }
}

/// Runs a session until 3.5 s after its first probe, on a server that echoes the password in `INFO`
/// and refuses to write a marker. Also returns the number of refused writes.
async fn probe_a_full_server() -> (Fixture, u64) {
    let mut fixture = Fixture::new();
    fixture.settings.address = Address::parse("redis://:S3ntinel@192.0.2.1").unwrap();
    fixture.settings.in_queue = true;
    let (link, server) = link().await;
    let link = Link { address: fixture.settings.address.clone(), ..link };

    let marks = Arc::new(AtomicU64::new(0));
    let counted = marks.clone();
    tokio::spawn(serve(server, move |command| {
        let answer = match command.split(' ').next().unwrap() {
            "INFO" => "+master_replid:S3ntinel",
            "TIME" => "*2\r\n$2\r\n10\r\n$1\r\n5",
            "GET" => "$-1",
            "SET" => {
                counted.fetch_add(
                    u64::from(command.starts_with("SET redquorum:node")),
                    Ordering::Relaxed,
                );
                "-OOM no"
            }
            _ => "*0",
        };
        format!("{answer}\r\n")
    }));

    let Fixture { inbox, history, settings, shutdown, .. } = &mut fixture;
    let session = Session::new(inbox, link, history, settings);
    tokio::select! {
        _ = session.run(shutdown) => panic!("the connection was given up"),
        () = tokio::time::sleep(PROBE_INTERVAL + Duration::from_millis(3_500)) => {}
    }
    (fixture, marks.load(Ordering::Relaxed))
}

/// Rule 10.
#[tokio::test(start_paused = true)]
async fn a_probe_masks_an_echoed_password() {
    let (fixture, _) = probe_a_full_server().await;
    let server_info = fixture.settings.node_table.server_info(NodeId::new(0));
    assert_eq!(server_info.replication.as_deref(), Some("***"));
}

#[tokio::test(start_paused = true)]
async fn a_refused_marker_write_is_retried_once_a_second() {
    let (_, writes) = probe_a_full_server().await;
    assert_eq!(writes, 4);
}

/// The commands that a session sends if it is idle for `idle` and then sets a key.
async fn commands_after(mut fixture: Fixture, idle: Duration) -> Vec<String> {
    let (link, server) = link().await;
    let (sender, commands) = std::sync::mpsc::channel();
    tokio::spawn(serve_all(server, move |command| {
        sender.send(command.to_owned()).unwrap();
        echo(command).unwrap_or_else(|| "+OK\r\n".into())
    }));
    set_after(&mut fixture, link, idle).await;
    commands.try_iter().collect()
}

/// With a long probe interval an idle client sends nothing, and a probe goes ahead of its next
/// request.
#[tokio::test(start_paused = true)]
async fn an_idle_client_sends_nothing_between_probes() {
    let mut fixture = Fixture::new();
    fixture.settings.connection.probe_interval = Duration::from_secs(300);
    fixture.history = History::new(&fixture.settings);

    let commands = commands_after(fixture, Duration::from_secs(290)).await;

    assert_eq!(
        commands[..5],
        ["INFO replication", "INFO memory", "TIME", "INFO server", "SET redquorum:none  XX"]
    );
    assert!(commands[5].starts_with("PING ") && commands[6].starts_with("SET k"), "{commands:?}");
}
