//! The confirmations of a group's primary, and what a session publishes and logs about them.

use super::*;
use crate::node::redis::group::confirm::{Confirming, Kind};
use crate::node::redis::tests::Received;
use crate::protocol::fixtures::ms;
use crate::protocol::nodes::group::{ACK_TIMEOUT, CONFIRMATION_VALIDITY, Confirmation};
use crate::protocol::nodes::restart::Eligibility;
use crate::registry::warnings::Warnings;

/// Runs a busy session with `confirm=1` on a primary with this many replicas, which stop
/// acknowledging after a second. Returns the node's eligibility after each of these pauses.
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
    let bulk = |text: &str| bulk(text) + "\r\n";
    tokio::spawn(serve(server, move |command| match command.split(' ').collect::<Vec<_>>()[..] {
        ["WAIT", ..] => {
            format!(":{}\r\n", if started.elapsed() < ms(1_000) { replicas } else { 0 })
        }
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
        assert!(
            matches!(ended, Err(_) | Ok(Ended::Unconfirmed(_) | Ended::Unanswered(_))),
            "the connection was given up"
        );
        seen.push(settings.node_table.last_verdict(settings.node).eligibility);
    }
    seen
}

/// G2.
#[tokio::test(start_paused = true)]
async fn a_failed_confirmation_takes_effect_only_when_the_last_one_ends() {
    let (warnings, _listening) = Warnings::listen();

    let seen = eligibility_after(2, &[CONFIRMATION_VALIDITY - ms(500), ms(1_000)]).await;

    assert!(
        matches!(seen[..], [Eligibility::Confirmed { .. }, Eligibility::Unconfirmed]),
        "{seen:?}"
    );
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

/// G4. A confirmation that was read between a pause of the client and its correction already
/// includes the pause.
#[tokio::test]
async fn a_clock_correction_does_not_shorten_the_wait_for_a_new_primary() {
    let mut settings = Fixture::new().settings;
    settings.clock = Clock::system(tokio::runtime::Handle::current());
    let Settings { node, node_table, clock, .. } = &settings;
    node_table.publish(*node, Eligibility::COUNTS.into());
    let read = clock.now();
    let after = |seconds| read.after(Duration::from_secs(seconds));
    let confirmation =
        Confirmation { until: after(3), grants_from: after(1), extends_from: after(0) };
    let (mut link, _server) = link().await;
    let confirming = Confirming::new(&link.connected.connection, &settings, 1);
    link.negotiated.confirmation = Some((confirming, Ok(confirmation)));
    let mut monitor = Monitor::new(&settings, &link).unwrap();

    clock.put_forward(Duration::from_secs(2));

    for _ in 0..2 {
        assert!(monitor.poll(&mut Context::from_waker(std::task::Waker::noop())).is_ok());
        let expected = Eligibility::Confirmed { from: after(3), extends_from: after(2) };
        assert_eq!(node_table.verdict(*node, after(2)).eligibility, expected);
    }
    assert_eq!(node_table.verdict(*node, after(3)).eligibility, Eligibility::Unconfirmed);
}

/// A primary with one replica. It answers the first command that starts like an entry of `errors`
/// with that error.
async fn primary(errors: &[(&'static str, &'static str)]) -> (MultiplexedConnection, Received) {
    let mut errors = errors.to_vec();
    let mut record = "$-1".to_owned();
    connected(move |command| {
        if let Some(index) = errors.iter().position(|(start, _)| command.starts_with(start)) {
            return format!("-{}", errors.remove(index).1);
        }
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["WAIT", ..] => ":1".into(),
            ["INFO", _] => bulk("role:master\nmaster_replid:a\nsync_full:1\nsync_partial_ok:0"),
            ["TIME"] => "*2\r\n:1000\r\n:0".into(),
            ["GET", _] => record.clone(),
            ["SET", _, term] | ["EVAL", .., "SET", term] => {
                record = bulk(term);
                "+OK".into()
            }
            _ => "+OK".into(),
        }
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn an_error_decides_whether_a_confirmation_is_repeated_and_how_it_fails() {
    const FULL: (&str, &str) = ("HINCRBY", "OOM full");
    let mut settings = settings("redis://192.0.2.1?confirm=1");
    settings.connect_timeout = Some(ms(200));
    for (errors, expected) in [
        (&[FULL][..], None),
        (&[FULL, ("EVAL", "OOM full")], Some(Kind::Full)),
        (&[FULL, ("EVAL", "NOPERM no")], Some(Kind::Full)),
        (&[("WAIT", "NOPERM no")], Some(Kind::Unsupported)),
        (&[("HINCRBY", "BUSY a script")], Some(Kind::Temporary)),
        (&[("HINCRBY", "READONLY a replica")], Some(Kind::NotPrimary)),
        (&[("GET", "WRONGTYPE a list")], None),
        (&[("GET", "BUSY a script")], Some(Kind::Temporary)),
    ] {
        let (connection, received) = primary(errors).await;
        let verdict =
            Confirming::new(&connection, &settings, 1).run(&settings, &settings.address).await;
        assert_eq!(verdict.unwrap().err().map(|refusal| refusal.kind), expected, "{errors:?}");
        assert_ne!(count(&received, "WAIT 1 100"), 0, "half the connect timeout");
    }
}

/// A confirmation on a server that gives this reply to `PING`, and to the write. The others are
/// those of a primary.
async fn confirm_with(ping: &'static str, write: &'static str) -> redis::RedisResult<Option<Kind>> {
    let settings = settings("redis://192.0.2.1?confirm=1");
    let (mut link, server) = link().await;
    tokio::spawn(serve_all(server, move |command| {
        let reply = match command.split(' ').next().unwrap() {
            "PING" => ping.into(),
            "HINCRBY" => write.into(),
            "WAIT" => ":1".into(),
            "INFO" => bulk("role:master\nmaster_replid:a\nsync_full:1\nsync_partial_ok:0"),
            "TIME" => "*2\r\n:1000\r\n:0".into(),
            _ => "$-1".to_owned(),
        };
        reply + "\r\n"
    }));
    let mut confirming = Confirming::new(&link.connected.connection, &settings, 1);
    let verdict = link.connected.io.run(confirming.step(&settings, &settings.address)).await?;
    Ok(verdict.and_then(Result::err).map(|refusal| refusal.kind))
}

/// Rule 11. After a shift, the `HINCRBY`'s count would pass for the acknowledgements of `WAIT`.
#[tokio::test(start_paused = true)]
async fn a_confirmation_needs_the_reply_to_its_ping() {
    assert_eq!(confirm_with("+PONG", ":1").await.unwrap(), None);
    assert!(confirm_with(":1", ":1").await.unwrap_err().to_string().contains("out of sync"));
}

/// A primary that loads its data refuses `PING` too, but is still the primary.
#[tokio::test(start_paused = true)]
async fn a_refused_ping_does_not_hide_a_demotion() {
    for (ping, write, expected) in [
        ("-MASTERDOWN the link", "-READONLY a replica", Kind::NotPrimary),
        ("-LOADING the dataset", "-READONLY a replica", Kind::NotPrimary),
        ("-LOADING the dataset", "-MOVED 7 b:1", Kind::NotPrimary),
        ("-LOADING the dataset", "-LOADING the dataset", Kind::Temporary),
    ] {
        assert_eq!(confirm_with(ping, write).await.unwrap(), Some(expected), "{ping}, {write}");
    }
}

/// A link to a [`primary`] that was confirmed just now.
async fn confirmed(settings: &Settings, errors: &[(&'static str, &'static str)]) -> Link {
    settings.node_table.publish(settings.node, Eligibility::COUNTS.into());
    let (mut link, _) = link().await;
    let until = settings.clock.now().after(CONFIRMATION_VALIDITY);
    let confirming = Confirming::new(&primary(errors).await.0, settings, 1);
    link.negotiated.confirmation =
        Some((confirming, Ok(Confirmation { until, ..Confirmation::default() })));
    link
}

/// Sends the monitor's next round trip, and handles its replies.
async fn step(monitor: &mut Monitor<'_>) -> Result<(), Leave> {
    let cx = &mut Context::from_waker(Waker::noop());
    monitor.poll(cx)?;
    round_trip().await;
    monitor.poll(cx)
}

#[tokio::test(start_paused = true)]
async fn replies_are_held_back_only_while_an_expired_confirmation_needs_more_round_trips() {
    for (idle, expected) in [(ms(1_000), false), (CONFIRMATION_VALIDITY, true)] {
        let settings = settings("redis://192.0.2.1?confirm=1");
        let link = confirmed(&settings, &[("HINCRBY", "OOM full")]).await;
        let mut monitor = Monitor::new(&settings, &link).unwrap();
        tokio::time::sleep(idle).await;

        monitor.before_requests(&link);

        assert_eq!(monitor.blocked_until(), TokioInstant::now() + ACK_TIMEOUT);
        assert!(!monitor.holds_replies());
        assert!(step(&mut monitor).await.is_ok());
        assert_eq!(monitor.holds_replies(), expected);
    }
}

/// G2 and G6.
#[tokio::test(start_paused = true)]
async fn a_slow_confirmation_starts_a_search_and_a_demoted_primary_is_left_unconfirmed() {
    let settings = settings("redis://192.0.2.1?confirm=1");
    let link = confirmed(&settings, &[("HINCRBY", "READONLY a replica")]).await;
    let mut monitor = Monitor::new(&settings, &link).unwrap();
    tokio::time::sleep(ms(1_000)).await;
    monitor.before_requests(&link);
    assert!(!monitor.should_search());
    tokio::time::sleep(ms(200)).await;
    assert!(monitor.should_search());

    assert!(matches!(step(&mut monitor).await, Err(Leave::Replaced)));
    drop(monitor);

    let eligibility = settings.node_table.verdict(settings.node, settings.clock.now()).eligibility;
    assert_eq!(eligibility, Eligibility::Unconfirmed);
}

#[tokio::test(start_paused = true)]
async fn a_reply_behind_a_confirmation_counts_as_delay_but_not_as_a_round_trip() {
    let mut fixture = Fixture::new();
    fixture.settings.address = Address::parse("redis://192.0.2.1?confirm=1").unwrap();
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut fixture;
    let (mut link, server) = link().await;
    let confirming = Confirming::new(&link.connected.connection, settings, 1);
    link.negotiated.confirmation = Some((confirming, Ok(Confirmation::default())));
    let session = Session::new(inbox, link, history, settings);
    tokio::time::sleep(CONFIRMATION_VALIDITY).await;

    set(node, mailbox).unwrap();
    tokio::spawn(async {
        tokio::time::sleep(ms(300)).await;
        serve(server, |command| match command.split(' ').next() {
            Some("WAIT") => ":0\r\n".to_owned(),
            Some("INFO") => {
                bulk("role:master\nmaster_replid:a\nsync_full:1\nsync_partial_ok:0") + "\r\n"
            }
            _ => "+OK\r\n".to_owned(),
        })
        .await
    });
    let _ = tokio::time::timeout(ms(301), session.run(shutdown)).await;

    assert_eq!(node.delay().map(|delay| delay.latest), Some(ms(300)));
    assert_eq!(settings.node_table.round_trip(settings.node).smoothed(), None);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_replicas_is_no_stall() {
    let mut fixture = Fixture::new();
    fixture.settings.address = Address::parse("redis://192.0.2.1?confirm=1").unwrap();
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut fixture;
    inbox.note_delay(ms(1), settings.clock.now());
    let (mut link, _server) = link().await;
    let confirming = Confirming::new(&link.connected.connection, settings, 1);
    link.negotiated.confirmation = Some((confirming, Ok(Confirmation::default())));
    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    tokio::time::sleep(CONFIRMATION_VALIDITY).await;
    let started = TokioInstant::now();

    set(node, mailbox).unwrap();
    tokio::select! {
        biased;
        _ = &mut running => panic!("given up without a stall"),
        () = settings.node_table.stall_noted() => {}
    }

    assert!(
        started.elapsed() > crate::protocol::nodes::group::ACK_TIMEOUT,
        "{:?}",
        started.elapsed()
    );
}
