//! Answers, signals and wake-ups: none is lost, in any order of the threads.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Wake};

use loom::future::block_on;
use loom::thread;

use crate::clock::Clock;
use crate::protocol::lock::answer::{Answer, DeferrableGrants};
use crate::protocol::lock::message::{
    CallId, ClientId, ConnectionId, Key, Operation, Owner, Reply,
};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::restart::Eligibility;
use crate::protocol::waiting::signal::Signal;
use crate::registry::{CleanupChannel, Mailbox, Notice, WaiterHints, Wakeups};
use crate::signal::Signal as Waking;

/// Delivers a grant of this node from another thread.
fn spawn_grant(mailbox: &Arc<Mailbox>, node: usize) -> thread::JoinHandle<()> {
    let answer = Answer {
        node: NodeId::new(node),
        call: CallId(0),
        connection: ConnectionId(1),
        creates: true,
        reply: Reply::Granted,
        eligibility: Eligibility::COUNTS,
        read: Instant::default(),
    };
    let mailbox = mailbox.clone();
    thread::spawn(move || mailbox.deliver(answer))
}

/// A driver that sleeps through the first of two grants is woken by the second.
#[test]
fn the_grant_that_completes_the_quorum_wakes_the_driver() {
    crate::every_order_of_three(|| {
        let mailbox = Mailbox::new();
        let nodes = [0, 1].map(|node| spawn_grant(&mailbox, node));

        let mut heard = 0;
        while heard < 2 {
            let deferrable =
                Some(DeferrableGrants { call: CallId(0), count: u8::from(heard == 0) });
            let mut answers = Default::default();
            block_on(poll_fn(|cx| mailbox.poll_replies(cx, || deferrable, &mut answers)));
            heard += answers.len();
        }

        nodes.into_iter().for_each(|node| node.join().expect("no panic"));
        assert_eq!(heard, 2);
    });
}

/// A driver that waits hears each of two nodes once, and is not left asleep.
#[test]
fn each_reply_is_delivered_once() {
    crate::every_order_of_three(|| {
        let mailbox = Mailbox::new();
        let nodes = [0, 1].map(|node| spawn_grant(&mailbox, node));

        let mut heard = Vec::new();
        while heard.len() < 2 {
            let mut answers = Default::default();
            block_on(poll_fn(|cx| mailbox.poll_replies(cx, || None, &mut answers)));
            heard.extend(answers.iter().map(|answer| answer.node.index()));
        }

        nodes.into_iter().for_each(|node| node.join().expect("no panic"));
        heard.sort_unstable();
        assert_eq!(heard, [0, 1]);
        assert!(mailbox.take().is_empty());
    });
}

/// A waiter that looks for answers and signals hears both, and is not left asleep.
#[test]
fn no_reply_or_signal_is_missed() {
    crate::every_order_of_three(|| {
        let mailbox = Mailbox::new();
        let node = spawn_grant(&mailbox, 0);
        let client = {
            let mailbox = mailbox.clone();
            thread::spawn(move || mailbox.signal(Signal::Woken))
        };

        let (mut answers, mut signalled) = (0, false);
        while answers == 0 || !signalled {
            let news = block_on(poll_fn(|cx| mailbox.poll_news(cx)));
            answers += news.answers.len();
            signalled |= news.signals.is_some();
        }

        assert_eq!(answers, 1);
        [node, client].into_iter().for_each(|thread| thread.join().expect("no panic"));
    });
}

/// A driver that only waits for answers, and leaves them there, is not left asleep.
#[test]
fn an_unconsumed_reply_wakes_the_driver() {
    crate::every_order(|| {
        let mailbox = Mailbox::new();
        let node = spawn_grant(&mailbox, 0);

        block_on(poll_fn(|cx| mailbox.poll_any(cx)));

        node.join().expect("no panic");
        assert_eq!(mailbox.take().len(), 1);
    });
}

/// A node gives its vote to a waiter while the waiter leaves. Either the waiter hears of it, or the
/// vote is passed on.
#[test]
fn a_reservation_for_a_leaving_waiter_is_either_delivered_or_passed_on() {
    crate::every_order(|| {
        let (cleanups, mut notices) = CleanupChannel::channel();
        let wakeups = Wakeups::new(ClientId::default(), Clock, cleanups);
        let (owner, key, mailbox) = (Owner::from_bytes([1; 16]), Key::new(*b"k"), Mailbox::new());
        let listening = wakeups.listen(owner, key.clone(), mailbox.clone());
        let node = {
            let wakeups = wakeups.clone();
            thread::spawn(move || wakeups.heard(NodeId::new(0), owner, key))
        };

        drop(listening);

        node.join().expect("no panic");
        drop(wakeups);
        let heard =
            block_on(poll_fn(|cx| std::task::Poll::Ready(mailbox.poll_news(cx).is_ready())));
        let passed_on = matches!(block_on(notices.recv()), Some(Notice::Cleanup(_)));
        assert!(heard != passed_on, "heard: {heard}, passed on: {passed_on}");
    });
}

/// An executor may poll a waiter as soon as it is woken, on the same thread. So a wake-up is
/// delivered without the lock.
#[test]
fn a_waiter_may_be_polled_from_its_waker() {
    struct Back(Arc<Wakeups>);
    impl Wake for Back {
        fn wake(self: Arc<Self>) {
            self.0.poll_timeout();
        }
    }
    crate::every_order(|| {
        let (cleanups, _notices) = CleanupChannel::channel();
        let wakeups = Wakeups::new(ClientId::default(), Clock, cleanups);
        let (owner, key, mailbox) = (Owner::from_bytes([1; 16]), Key::new(*b"k"), Mailbox::new());
        let _listening = wakeups.listen(owner, key.clone(), mailbox.clone());
        let back = Arc::new(Back(wakeups.clone())).into();
        assert!(mailbox.poll_news(&mut Context::from_waker(&back)).is_pending());

        wakeups.heard(NodeId::new(0), owner, key);

        assert!(mailbox.poll_news(&mut Context::from_waker(&back)).is_ready());
    });
}

/// A waiter may have to wait for its turn to enter a queue. The task that gives the turns hears of
/// that.
#[test]
fn the_enqueue_pacer_is_notified_of_a_new_waiter() {
    crate::every_order(|| {
        let wakeups = Wakeups::new(ClientId::default(), Clock, CleanupChannel::channel().0);
        let (shared, owner) = (wakeups.clone(), Owner::from_bytes([1; 16]));
        let waiter = thread::spawn(move || {
            shared.change(|cohorts| {
                cohorts.listen(owner, Key::new(*b"k"));
                while cohorts.enter(owner, NodeId::new(1), Clock.now()) {}
            });
        });

        block_on(wakeups.notified());

        waiter.join().expect("no panic");
    });
}

/// A key is contended from a wait or a hand-over until a release finds no waiter. That holds while
/// another thread changes another key, although both keys share the flag that skips the mutex.
#[test]
fn contention_state_is_visible_to_all_threads() {
    fn released(keys: &WaiterHints, key: &Key, reply: &Reply) {
        let release =
            Operation::Release { key: key.clone(), owner: Owner::from_bytes([1; 16]), asks: true };
        keys.handle_reply(NodeId::new(0), CallId(1), &release, reply, Instant::default());
    }
    // The threads take too many steps for an unbounded search.
    crate::every_order_of_three(|| {
        let (keys, key, node) = (Arc::new(WaiterHints::default()), Key::new(*b"k"), NodeId::new(0));
        let other = thread::spawn({
            let (keys, key) = (keys.clone(), Key::new(*b"other"));
            move || {
                keys.note_contended(&key, node);
                assert!(keys.is_contended(&key));
                released(&keys, &key, &Reply::Granted);
            }
        });
        let contains = || keys.is_contended(&key);

        released(&keys, &key, &Reply::Granted);
        assert!(!contains());
        keys.note_contended(&key, node);
        assert!(contains());
        released(&keys, &key, &Reply::Granted);
        assert!(!contains());
        released(&keys, &key, &Reply::HandedOver);
        assert!(contains());

        other.join().expect("no panic");
        assert!(contains() && !keys.is_contended(&Key::new(*b"other")));
    });
}

/// A thread that waits for a future is woken, also if that comes before it sleeps.
#[test]
fn a_blocked_thread_misses_no_wake_up() {
    crate::every_order_of_three(|| {
        let signal = Arc::new(Waking::default());
        let wakers = [(); 2].map(|()| {
            let signal = signal.clone();
            thread::spawn(move || signal.wake_by_ref())
        });

        signal.wait();

        wakers.into_iter().for_each(|waker| waker.join().expect("no panic"));
    });
}
