//! When a session takes its node for unresponsive.

use super::*;
use crate::node::State;

/// An unresponsive node becomes suspect after three reply timeouts. It recovers if it replies, and
/// is disconnected otherwise.
#[tokio::test(start_paused = true)]
async fn unresponsive_nodes_are_marked_as_suspect() {
    for replies_late in [false, true] {
        let mut fixture = Fixture::new();
        let (link, mut server) = link().await;
        let suspect = fixture.settings.timeouts.suspect_after();
        let replace = fixture.settings.timeouts.close_after();
        let node = fixture.node.clone();
        let mailbox = fixture.mailbox.clone();
        let started = TokioInstant::now();
        let mut state = fixture.node.state();
        let Fixture { inbox, history, settings, shutdown, .. } = &mut fixture;
        let session = Session::new(inbox, link, history, settings);
        let mut running = pin!(session.run(shutdown));
        set(&node, &mailbox).unwrap();

        tokio::select! {
            biased;
            _ = &mut running => panic!("given up before it was suspect"),
            _ = state.wait_for(|state| *state == State::Suspect) => {}
        }
        let silent = started.elapsed();
        assert!((suspect..suspect * 3 / 2).contains(&silent), "{silent:?}");
        assert_eq!(set(&node, &mailbox), Err(NotSent::Suspect));

        if replies_late {
            server.write_all(b"+OK\r\n+PONG\r\n").await.unwrap();
            tokio::select! {
                biased;
                _ = &mut running => panic!("given up although it spoke"),
                _ = state.wait_for(|state| *state == State::Up) => {}
            }
            assert!(set(&node, &mailbox).is_ok());
        } else {
            assert!(matches!(running.await, Ended::TimedOut(_)));
            let silent = started.elapsed();
            assert!((replace..replace * 3 / 2).contains(&silent), "{silent:?}");
        }
    }
}

/// A frozen process reads no replies, so that time is not the node's silence. A node that hangs is
/// still found out.
#[tokio::test(start_paused = true)]
async fn pauses_of_the_client_do_not_count_as_silence() {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut Fixture::new();
    let (link, _server) = link().await;
    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    set(node, mailbox).unwrap();

    let mut pauses = 0;
    while poll_fn(|cx| Poll::Ready(running.as_mut().poll(cx).is_pending())).await {
        assert!(pauses > 3 || node.is_usable(), "suspect after {pauses} pauses");
        assert!(pauses < 100, "never given up");
        tokio::time::advance(Duration::from_secs(7)).await;
        pauses += 1;
    }

    assert!(pauses > 3, "given up after {pauses} pauses");
}
