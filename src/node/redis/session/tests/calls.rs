//! Which calls a session writes, and what it makes of their replies.

use super::*;
use crate::node::Cork;
use crate::node::redis::connect::bounds::ReplyLimiter;

/// Corked calls stay in the queue, and are written as soon as the cork is dropped.
#[tokio::test(start_paused = true)]
async fn buffered_calls_are_not_written_until_the_cork_is_dropped() {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut Fixture::new();
    let (link, server) = link().await;
    tokio::spawn(serve(server, |_| "+OK\r\n".to_owned()));
    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    let mut replies_within = async |millis| {
        tokio::select! {
            _ = &mut running => panic!("the connection was given up"),
            () = poll_fn(|cx| mailbox.poll_any(cx)) => true,
            () = tokio::time::sleep(Duration::from_millis(millis)) => false,
        }
    };
    let cork = Cork::new(std::slice::from_ref(node));
    set(node, mailbox).unwrap();

    assert!(!replies_within(5).await);
    drop(cork);
    assert!(replies_within(1).await);
}

/// Rule 4: a call is only sent on the connection for which it was accepted.
#[tokio::test(start_paused = true)]
async fn calls_admitted_on_an_old_connection_are_not_sent_on_a_new_one() {
    let mut fixture = Fixture::new();
    let earlier = fixture.inbox.open(NodeName::of(b"name"), false);
    assert_eq!(set(&fixture.node, &fixture.mailbox), Ok(earlier));
    fixture.inbox.close("connection reset".into());

    let (link, mut server) = link().await;
    let Fixture { inbox, history, settings, shutdown, mailbox, .. } = &mut fixture;
    let session = Session::new(inbox, link, history, settings);
    let answers = tokio::select! {
        _ = session.run(shutdown) => panic!("the connection was given up"),
        () = poll_fn(|cx| mailbox.poll_any(cx)) => mailbox.take(),
    };

    assert!(matches!(answers[0].reply, Reply::NotSent(NotSent::Down(_))), "{answers:?}");
    let mut sent = Vec::new();
    server.read_to_end(&mut sent).await.unwrap();
    assert_eq!(sent.escape_ascii().to_string(), "");
}

#[tokio::test(start_paused = true)]
async fn a_session_applies_backpressure_to_unread_replies() {
    let mut fixture = Fixture::new();
    let (link, _server) = link().await;
    let mut bound = ReplyLimiter::new(link.unread.clone());
    let Fixture { inbox, history, settings, .. } = &mut fixture;
    let _session = Session::new(inbox, link, history, settings);
    let mut cx = Context::from_waker(std::task::Waker::noop());
    while let Poll::Ready(room) = bound.poll_room(&mut cx) {
        room.expect("no error");
        bound.received(&b"+OK\r\n".repeat(1_000), &mut Vec::new()).unwrap();
    }
}

fn answer_without_scripts(command: &str) -> String {
    assert!(command.starts_with("SET "), "{command}");
    format!("$32\r\n{}\r\n", "07".repeat(16))
}

fn extend(node: &Node, mailbox: &Arc<Mailbox>, seconds: u64) {
    let owner = Owner::from_bytes([7; 16]);
    let ttl = Ttl::unchecked(Duration::from_secs(seconds));
    let operation = Operation::Extend { key: Key::new(*b"k"), owner, ttl, carry: None };
    send(node, mailbox, operation);
}

/// Without scripts, an extension that was never answered may still shorten a later one. So on the
/// next connection a longer one is not confirmed.
#[tokio::test(start_paused = true)]
async fn a_longer_extension_is_not_confirmed_after_an_unanswered_shorter_one() {
    let mut fixture = Fixture::new();
    let node = fixture.node.clone();
    let mailbox = fixture.mailbox.clone();
    let Fixture { inbox, history, settings, shutdown, .. } = &mut fixture;
    let (first, mut server) = link().await;
    let first = Link {
        negotiated: Negotiated { capabilities: without_scripts(), ..Negotiated::default() },
        ..first
    };
    let session = Session::new(inbox, first, history, settings);
    extend(&node, &mailbox, 10);
    let ends = async {
        server.read_u8().await.unwrap();
        drop(server);
    };
    let (ended, ()) = tokio::join!(session.run(shutdown), ends);
    assert!(matches!(ended, Ended::Broken(..)));
    assert!(matches!(mailbox.take()[0].reply, Reply::Unknown(_)));

    let (second, server) = link().await;
    let second = Link {
        negotiated: Negotiated { capabilities: without_scripts(), ..Negotiated::default() },
        ..second
    };
    tokio::spawn(serve(server, answer_without_scripts));
    let session = Session::new(inbox, second, history, settings);
    let mut running = pin!(session.run(shutdown));
    let mut replies = Vec::new();
    for seconds in [20, 10] {
        extend(&node, &mailbox, seconds);
        tokio::select! {
            _ = &mut running => panic!("the connection was given up"),
            () = poll_fn(|cx| mailbox.poll_any(cx)) => replies.push(mailbox.take()[0].reply.clone()),
        }
    }
    assert!(matches!(replies[0], Reply::Unknown(_)) && replies[1] == Reply::Granted, "{replies:?}");
}

/// Masking a password such as `0` must not alter ping numbers or owners that contain it.
#[tokio::test(start_paused = true)]
async fn a_numeric_password_does_not_corrupt_replies() {
    let mut fixture = Fixture::new();
    fixture.settings.address = Address::parse("redis://:0@192.0.2.1").unwrap();
    let (link, server) = link().await;
    tokio::spawn(serve(server, |command| match command.split(' ').collect::<Vec<_>>()[..] {
        ["SET", ..] => format!("$32\r\n{}\r\n", "07".repeat(16)),
        _ => "*0\r\n".into(),
    }));
    let link = Link {
        negotiated: Negotiated {
            capabilities: Capabilities { set_get: true, ..Capabilities::default() },
            ..Negotiated::default()
        },
        ..link
    };
    let link = Link { address: fixture.settings.address.clone(), ..link };
    set_after(&mut fixture, link, Duration::from_secs(12)).await;

    assert_eq!(fixture.mailbox.take()[0].reply, Reply::Granted);
}

/// A malformed reply closes the connection, and the grant that follows it is not counted.
#[tokio::test(start_paused = true)]
async fn a_malformed_reply_makes_all_outcomes_unknown() {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut Fixture::new();
    let (link, server) = link().await;
    let mut replies = ["*1\r\n+message\r\n", "+OK\r\n"].into_iter();
    tokio::spawn(serve(server, move |_| replies.next().unwrap_or_default().into()));
    let session = Session::new(inbox, link, history, settings);
    set(node, mailbox).and(set(node, mailbox)).unwrap();

    assert!(
        matches!(session.run(shutdown).await, Ended::GivenUp(why) if why.contains("out of sync"))
    );

    let unknown: Vec<_> =
        mailbox.take().iter().map(|answer| matches!(answer.reply, Reply::Unknown(_))).collect();
    assert_eq!(unknown, [true; 2]);
}
