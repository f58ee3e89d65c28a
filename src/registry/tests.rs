//! Tests of the state that a client's waiters and drivers share.

use futures::FutureExt;

use super::{CleanupChannel, Mailbox, Wakeups};
use crate::clock::Clock;
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::message::{CallId, ClientId, ConnectionId, Key, Owner, Reply};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::restart::Eligibility;

/// The task that paces queue entries is notified of the first waiter that must wait for its turn.
#[tokio::test(start_paused = true)]
async fn the_first_rate_limited_waiter_wakes_the_pacing_task() {
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let wakeups = Wakeups::new(ClientId::from_bytes([1; 16]), clock, CleanupChannel::channel().0);
    let node = NodeId::new(0);
    let key = Key::new(*b"k");
    let enter = |number: u8| {
        let owner = Owner::from_bytes([number; 16]);
        let listening = wakeups.listen(owner, key.clone(), Mailbox::new());
        (wakeups.change(|cohorts| cohorts.enter(owner, node, Instant::default())), listening)
    };
    let mut listening = Vec::new();
    for number in 1.. {
        let (at_once, listens) = enter(number);
        listening.push(listens);
        assert_eq!(wakeups.notified().now_or_never().is_some(), !at_once, "waiter {number}");
        if !at_once {
            break;
        }
    }
    assert!(wakeups.poll_timeout().is_some());
}

/// With up to five nodes, the replies of a round need a single allocation.
#[test]
fn a_mailbox_allocates_space_for_five_replies_at_once() {
    let mailbox = Mailbox::new();
    mailbox.deliver(Answer {
        node: NodeId::new(0),
        call: CallId::default(),
        connection: ConnectionId::default(),
        creates: true,
        reply: Reply::Granted,
        eligibility: Eligibility::COUNTS,
        read: Instant::default(),
    });
    let news = std::future::poll_fn(|cx| mailbox.poll_news(cx)).now_or_never().expect("a reply");
    assert_eq!(news.answers.capacity(), 5);
}
