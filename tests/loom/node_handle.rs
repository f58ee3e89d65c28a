//! The handle of a node. Each admitted call is answered once, whenever the node's task ends. An
//! open call is counted until it is settled.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use loom::future::block_on;
use loom::thread;

use crate::node::handle::{Inbox, Node, Outgoing, node};
use crate::protocol::lock::in_doubt::{Cleanup, CleanupCounts, Doubt};
use crate::protocol::lock::message::{CallId, ConnectionId, Key, Operation, Owner, Reply};
use crate::protocol::lock::{Drift, Instant, NodeId, Ttl};
use crate::protocol::nodes::rank::NodeName;
use crate::registry::{CleanupChannel, Mailbox, NodeTable, Notice};
use crate::runtime::open_work::OpenWork;
use crate::sync::{AtomicUsize, mpsc};

fn connected() -> (Node, Inbox, Arc<CleanupChannel>, mpsc::UnboundedReceiver<Notice>) {
    connected_with(8)
}

fn connected_with(
    backlog: usize,
) -> (Node, Inbox, Arc<CleanupChannel>, mpsc::UnboundedReceiver<Notice>) {
    let (cleanups, notices) = CleanupChannel::channel();
    let (node, mut inbox) = node(
        NodeId::new(0),
        "n1".into(),
        backlog,
        cleanups.clone(),
        Arc::default(),
        Arc::new(NodeTable),
    );
    inbox.open(NodeName::of(b"n1"), false);
    (node, inbox, cleanups, notices)
}

/// A release that leaves a pending cleanup unless its reply settles it.
fn release(mailbox: &Arc<Mailbox>) -> Outgoing {
    let (key, owner, ttl) =
        (Key::new(*b"k"), Owner::from_bytes([1; 16]), Ttl::unchecked(Duration::from_secs(9)));
    let mut doubt = Doubt::default();
    doubt.wrote(ConnectionId(1), Instant::default(), ttl);
    let cleanup = Cleanup::new(NodeId::new(0), key.clone(), owner, doubt, ttl, Drift::default());
    Outgoing {
        operation: Operation::Release { key, owner, asks: false },
        overwrite_ttl: None,
        cleanup: Some(cleanup),
        mailbox: mailbox.clone(),
        call: CallId(0),
    }
}

/// How many cleanups have come.
fn count_cleanups(mut notices: mpsc::UnboundedReceiver<Notice>) -> usize {
    notices.close();
    let next = || block_on(notices.recv());
    std::iter::from_fn(next).filter(|notice| matches!(notice, Notice::Cleanup(_))).count()
}

/// A call is sent while the node's task takes its last calls and ends. It is refused, or answered
/// once. Its cleanup is settled or queued, once. Nothing is left inside.
#[test]
fn each_call_gets_one_reply_when_its_node_stops() {
    crate::every_order(|| {
        let (node, mut inbox, _cleanups, notices) = connected();
        let mailbox = Mailbox::new();
        let task = thread::spawn(move || {
            inbox.shut();
            let mut answered = 0;
            while let Some(call) = block_on(inbox.call()) {
                call.finish(Reply::Granted, Instant::default());
                answered += 1;
            }
            answered
        });

        let admitted = node.send(release(&mailbox)).is_ok();

        let settled = task.join().expect("no panic");
        assert_eq!(mailbox.take().len(), usize::from(admitted));
        assert_eq!(
            (settled, count_cleanups(notices)),
            (usize::from(admitted), usize::from(!admitted))
        );
        assert!(node.is_idle());
    });
}

/// The same if the task is dropped with its runtime, and takes no calls at all.
#[test]
fn each_call_gets_one_reply_when_its_node_is_dropped() {
    crate::every_order(|| {
        let (node, inbox, _cleanups, notices) = connected();
        let mailbox = Mailbox::new();
        let task = thread::spawn(move || drop(inbox));

        let admitted = node.send(release(&mailbox)).is_ok();

        task.join().expect("no panic");
        assert_eq!(mailbox.take().len(), usize::from(admitted), "admitted: {admitted}");
        assert_eq!(count_cleanups(notices), 1);
        assert!(node.is_idle());
    });
}

/// There is room for one call, and two callers come at once. One of them is let in, and the room is
/// given back.
#[test]
fn admission_never_exceeds_the_capacity() {
    crate::every_order(|| {
        let (node, mut inbox, _cleanups, _notices) = connected_with(1);
        let set = || {
            let (key, owner) = (Key::new(*b"k"), Owner::from_bytes([1; 16]));
            let operation =
                Operation::Set { key, owner, ttl: Ttl::unchecked(Duration::from_secs(9)) };
            Outgoing {
                operation,
                overwrite_ttl: None,
                cleanup: None,
                mailbox: Mailbox::new(),
                call: CallId(0),
            }
        };
        let other = {
            let node = node.clone();
            thread::spawn(move || node.send(set()).is_ok())
        };

        let here = node.send(set()).is_ok();

        let there = other.join().expect("no panic");
        assert!(here != there, "here: {here}, there: {there}");
        block_on(inbox.call()).expect("a call").finish(Reply::Granted, Instant::default());
        assert!(node.is_idle());
    });
}

/// A release finds that a client waits, and its hand-over follows. A client that closes finds
/// nothing idle in between.
#[test]
fn a_client_is_not_idle_between_release_and_hand_over() {
    crate::every_order(|| {
        let (node, mut inbox, _cleanups, _notices) = connected();
        node.send(release(&Mailbox::new())).expect("admitted");
        let handed_over = Arc::new(AtomicUsize::new(0));
        let task = {
            let handed_over = handed_over.clone();
            thread::spawn(move || {
                let mut call = block_on(inbox.call()).expect("a call");
                let next = call.next(&Reply::Awaited, Instant::default()).expect("a hand-over");
                call.finish(Reply::Awaited, Instant::default());
                handed_over.store(1, Ordering::SeqCst);
                next.finish(Reply::HandedOver, Instant::default());
            })
        };

        let idle = node.is_idle();

        assert!(
            !idle || handed_over.load(Ordering::SeqCst) == 1,
            "the hand-over is open, and does not show"
        );
        task.join().expect("no panic");
        assert!(node.is_idle());
    });
}

/// Two callers at once: each is counted, and the room is given back.
#[test]
fn concurrent_calls_are_counted_correctly() {
    crate::every_order_of_three(|| {
        let (node, mut inbox, _cleanups, _notices) = connected();
        let callers = [(); 2].map(|()| {
            let node = node.clone();
            thread::spawn(move || node.send(release(&Mailbox::new())).is_ok())
        });
        for _ in 0..2 {
            block_on(inbox.call()).expect("a call").finish(Reply::Granted, Instant::default());
        }

        assert!(
            callers.map(|caller| caller.join().expect("no panic")).iter().all(|admitted| *admitted)
        );
        assert!(node.is_idle());
    });
}

/// A client that closes looks at calls, then at cleanups on their way, then at the cleanups that
/// are kept. While a cleanup goes from one to the next, it never finds all of them idle.
#[test]
fn a_client_is_not_idle_while_a_cleanup_moves_between_queues() {
    crate::every_order_of_three(|| {
        let (node, mut inbox, cleanups, mut notices) = connected();
        let (kept, balance) = tokio::sync::watch::channel(CleanupCounts::default());
        let open_work = OpenWork {
            leases: 0.into(),
            held: Arc::default(),
            transferred_until: 0.into(),
            cut_off_until: 0.into(),
            minimum_holds: Default::default(),
            nodes: [node.clone()].into(),
            cleanups: cleanups.clone(),
            balance,
        };
        node.send(release(&Mailbox::new())).expect("admitted");
        let task = thread::spawn(move || {
            let call = block_on(inbox.call()).expect("a call");
            call.finish(Reply::Refused("busy".into()), Instant::default());
            inbox
        });
        let janitor = {
            let cleanups = cleanups.clone();
            thread::spawn(move || {
                while !matches!(block_on(notices.recv()), Some(Notice::Cleanup(_))) {
                    cleanups.arrived(1);
                }
                kept.send_modify(|counts| counts.open = 1);
                cleanups.arrived(1);
                notices
            })
        };

        let idle = open_work.is_idle(Instant::default());

        assert!(!idle, "a cleanup is pending, but the client seems idle");
        let _ends = (task.join(), janitor.join());
    });
}

/// A node can be used while it is connected and speaks. The janitor hears of each time at which
/// that begins.
#[test]
fn the_janitor_is_notified_whenever_a_node_recovers() {
    crate::every_order(|| {
        let (node, mut inbox, _cleanups, mut notices) = connected();
        let is_usable = |node: &Node| {
            let node = node.clone();
            thread::spawn(move || node.is_usable()).join().expect("no panic")
        };
        assert!(is_usable(&node));
        inbox.set_suspect(Instant::default());
        assert!(!is_usable(&node));
        inbox.clear_suspect();
        assert!(is_usable(&node));
        inbox.close("connection reset".into());
        assert!(!is_usable(&node));

        notices.close();
        let told = std::iter::from_fn(|| block_on(notices.recv()));
        assert_eq!(told.filter(|notice| matches!(notice, Notice::Usable(_))).count(), 2);
    });
}
