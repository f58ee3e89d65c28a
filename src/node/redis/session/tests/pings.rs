//! Rule 11: what a session makes of the `PING` that ends each write.

use super::*;
use crate::protocol::lock::message::Unknown;

/// Sets a key in each of several writes. Returns the results, and why the session has ended, if it
/// has.
async fn set_in_turn(
    writes: usize,
    reply: impl FnMut(&str) -> String + Send + 'static,
) -> (Vec<Reply>, Option<Ended>) {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut Fixture::new();
    let (link, server) = link().await;
    tokio::spawn(serve_all(server, reply));
    let session = Session::new(inbox, link, history, settings);
    let sets = async {
        for _ in 0..writes {
            set(node, mailbox).unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let ended = tokio::select! {
        biased;
        ended = session.run(shutdown) => Some(ended),
        () = sets => None,
    };
    (mailbox.take().iter().map(|answer| answer.reply.clone()).collect(), ended)
}

#[tokio::test(start_paused = true)]
async fn the_next_write_reveals_an_omitted_reply() {
    let mut replies = ["", "+OK\r\n"].into_iter();
    let reply =
        move |command: &str| echo(command).unwrap_or_else(|| replies.next().unwrap().into());

    let (replies, ended) = set_in_turn(2, reply).await;

    assert!(matches!(replies[..], [Reply::Unknown(_), Reply::Unknown(_)]), "{replies:?}");
    assert!(matches!(ended, Some(Ended::GivenUp(why)) if why.contains("out of sync")));
}

/// A server that becomes busy in the middle of a write is not at fault, so its connection stays.
#[tokio::test(start_paused = true)]
async fn a_refused_ping_costs_only_the_calls_of_its_write() {
    let mut refusal = Some("-BUSY a script\r\n".to_owned());
    let reply = move |command: &str| match echo(command) {
        Some(echo) => refusal.take().unwrap_or(echo),
        None => "+OK\r\n".into(),
    };

    let (replies, ended) = set_in_turn(2, reply).await;

    let [Reply::Unknown(Unknown::Error(why)), Reply::Granted] = &replies[..] else {
        panic!("{replies:?}")
    };
    assert_eq!(why.fault(), NodeFault::Busy);
    assert!(ended.is_none());
}

/// The probe stands in for a `PING`, and has its timeout.
#[tokio::test(start_paused = true)]
async fn an_idle_connection_that_is_dead_is_given_up() {
    let Fixture { inbox, history, settings, shutdown, .. } = &mut Fixture::new();
    let (link, _server) = link().await;
    let limit = PROBE_INTERVAL + settings.timeouts.close_after();
    let started = TokioInstant::now();

    let ended = Session::new(inbox, link, history, settings).run(shutdown).await;

    assert!(matches!(ended, Ended::TimedOut(_)));
    assert!((limit..limit + Duration::from_millis(250)).contains(&started.elapsed()));
}

/// Runs an idle session for three probe intervals, on a server that gives this reply to `TIME`.
/// Returns its commands, and why it has ended, if it has.
async fn idle(time: &'static str) -> (Vec<String>, Option<Ended>) {
    let Fixture { inbox, history, settings, shutdown, .. } = &mut Fixture::new();
    let (link, server) = link().await;
    let (sender, commands) = std::sync::mpsc::channel();
    tokio::spawn(serve_all(server, move |command| {
        sender.send(command.to_owned()).unwrap();
        echo(command).unwrap_or_else(|| if command == "TIME" { time } else { "+OK\r\n" }.into())
    }));

    let session = Session::new(inbox, link, history, settings).run(shutdown);
    let ended = tokio::time::timeout(PROBE_INTERVAL * 7 / 2, session).await.ok();
    (commands.try_iter().collect(), ended)
}

#[tokio::test(start_paused = true)]
async fn only_a_failed_probe_is_followed_by_a_lone_ping() {
    for (time, expected) in [("+OK\r\n", 3), ("-LOADING the dataset\r\n", 6)] {
        let (commands, ended) = idle(time).await;

        let pings = commands.iter().filter(|command| command.starts_with("PING")).count();
        assert_eq!(pings, expected, "{commands:?}");
        assert!(ended.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_that_omits_a_reply_to_a_probe_is_given_up() {
    let (_, ended) = idle("").await;

    assert!(matches!(ended, Some(Ended::TimedOut(_))));
}

/// A server closes the connection at `QUIT`, and unread input would turn that into a reset.
#[tokio::test(start_paused = true)]
async fn nothing_follows_quit() {
    let Fixture { node, inbox, history, settings, mailbox, .. } = &mut Fixture::new();
    let (link, mut server) = link().await;
    let session = Session::new(inbox, link, history, settings);
    for key in [*b"a", *b"b"] {
        let owner = Owner::from_bytes([7; 16]);
        send(node, mailbox, Operation::Release { key: Key::new(key), owner, asks: false });
    }

    drop(session);

    let mut sent = Vec::new();
    server.read_to_end(&mut sent).await.unwrap();
    assert!(sent.ends_with(b"QUIT\r\n"), "{}", sent.escape_ascii());
}
