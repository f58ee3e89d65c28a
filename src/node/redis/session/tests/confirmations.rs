//! What a session publishes and logs about the confirmations of a group's primary.

use super::*;
use crate::node::redis::group::confirm::Confirming;
use crate::protocol::fixtures::ms;
use crate::protocol::group::{CONFIRMATION_VALIDITY, Confirmation};
use crate::protocol::restart::Eligibility;
use crate::registry::warnings::Warnings;

/// Runs a busy session with `confirm=1` on a primary with this many replicas, which stop acknowledging after a second.
/// Returns the node's eligibility after each of these pauses.
async fn eligibility_after(replicas: usize, pauses: &[Duration]) -> Vec<Eligibility> {
    let mut fixture = Fixture::new();
    fixture.settings.address = Address::parse("redis://192.0.2.1?confirm=1").unwrap();
    fixture.history = History::new(&fixture.settings);
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut fixture;
    let (mut link, server) = link().await;
    let started = TokioInstant::now();
    let listed = (0..replicas)
        .map(|n| format!("slave{n}:ip=192.0.2.2,port={},state=online,offset=7,lag=0\r\n", n + 1));
    let info = format!(
        "role:master\r\nmaster_replid:a\r\nsync_full:1\r\nsync_partial_ok:0\r\n{}",
        String::from_iter(listed)
    );
    let mut record = "$-1\r\n".to_owned();
    let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
    tokio::spawn(serve(server, move |command| match command.split(' ').collect::<Vec<_>>()[..] {
        ["WAIT", ..] => format!(":{}\r\n", if started.elapsed() < ms(1_000) { replicas } else { 0 }),
        ["INFO", "replication"] => bulk(&info),
        ["TIME"] => format!("*2\r\n:{}\r\n:0\r\n", 1_000 + started.elapsed().as_secs()),
        ["GET", _] => record.clone(),
        ["SET", _, term] => {
            record = bulk(term);
            "+OK\r\n".into()
        }
        _ => "+OK\r\n".into(),
    }));
    let mut confirming = Confirming::new(&link.connected.connection, settings, 1);
    let verdict = link.connected.io.run(confirming.run(settings, &settings.address)).await.unwrap();
    link.negotiated.confirmation = Some((confirming, verdict));
    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    set(node, mailbox).unwrap();
    let mut seen = Vec::new();
    for pause in pauses {
        let ended = tokio::time::timeout(*pause, &mut running).await;
        assert!(matches!(ended, Err(_) | Ok(Ended::Unconfirmed(_))), "the connection was given up");
        seen.push(settings.node_table.last_eligibility(settings.node));
    }
    seen
}

/// G2.
#[tokio::test(start_paused = true)]
async fn a_failed_confirmation_takes_effect_only_when_the_last_one_ends() {
    let (warnings, _listening) = Warnings::listen();

    let seen = eligibility_after(2, &[CONFIRMATION_VALIDITY - ms(500), ms(1_000)]).await;

    assert!(matches!(seen[..], [Eligibility::Confirmed { .. }, Eligibility::Unconfirmed]), "{seen:?}");
    assert_eq!(warnings.count("primary is not confirmed"), 1);
}

/// T1.
#[tokio::test(start_paused = true)]
async fn more_replicas_than_confirm_covers_are_reported_once() {
    for (replicas, expected) in [(2, 0), (3, 1)] {
        let (warnings, _listening) = Warnings::listen();
        eligibility_after(replicas, &[ms(2_500)]).await;
        assert_eq!(warnings.count("more replicas than confirm"), expected);
    }
}

/// G4. A confirmation that was read between a pause of the client and its correction already includes the pause.
#[tokio::test]
async fn a_clock_correction_does_not_shorten_the_wait_for_a_new_primary() {
    let mut settings = Fixture::new().settings;
    settings.clock = Clock::system(tokio::runtime::Handle::current());
    let Settings { node, node_table, clock, .. } = &settings;
    node_table.set_eligibility(*node, Eligibility::COUNTS);
    let read = clock.now();
    let after = |seconds| read.after(Duration::from_secs(seconds));
    let confirmation = Confirmation { until: after(3), grants_from: after(1), extends_from: after(0) };
    let (mut link, _server) = link().await;
    let confirming = Confirming::new(&link.connected.connection, &settings, 1);
    link.negotiated.confirmation = Some((confirming, Ok(confirmation)));
    let mut monitor = Monitor::new(&settings, &link).unwrap();

    clock.put_forward(Duration::from_secs(2));

    for _ in 0..2 {
        assert!(monitor.poll(&mut Context::from_waker(std::task::Waker::noop())).is_ok());
        let expected = Eligibility::Confirmed { from: after(3), extends_from: after(2) };
        assert_eq!(node_table.eligibility(*node, after(2)), expected);
    }
    assert_eq!(node_table.eligibility(*node, after(3)), Eligibility::Unconfirmed);
}
