//! The janitor: one task per client that drives the cleanup queue. It retries unconfirmed deletions
//! until a reply or the key's expiry settles them, and sleeps while there are none.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::metrics;
use crate::node::{Node, Outgoing};
use crate::protocol::load::delay::Load;
use crate::protocol::lock::in_doubt::{CleanupCounts, CleanupId, CleanupQueue};
use crate::protocol::lock::message::{CallId, ConnectionId, Reply};
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum};
use crate::registry::{CleanupChannel, Mailbox, Notice, Wakeups};
use crate::runtime::epoch::leftovers::Leftovers;

/// Poll interval for the end of the calls that were open at shutdown.
const LAST_REPLIES_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Runs until the client shuts down and its connections have closed. Returns the nodes that still
/// have pending cleanups, whose keys are left to expire.
pub(crate) async fn run(
    nodes: Arc<[Node]>,
    mut notices: mpsc::UnboundedReceiver<Notice>,
    cleanups: Arc<CleanupChannel>,
    clock: Clock,
    shutdown: CancellationToken,
    balance: watch::Sender<CleanupCounts>,
    wakeups: Arc<Wakeups>,
) -> NodeSet {
    let mut taken = 0;
    let balance = Published(balance);
    let mut queue = CleanupQueue::default();
    let mailbox = Mailbox::new();

    loop {
        // Drain all input first, so that one pass over the cleanup queue covers it.
        while let Ok(notice) = notices.try_recv() {
            take(&mut queue, &wakeups, notice, clock.now());
            taken += 1;
        }
        for answer in mailbox.take() {
            let id = CleanupId(answer.call.0);
            let reply = queue.weighed(id, answer.reply, answer.eligibility);
            queue.handle_reply(id, answer.connection, &reply, clock.now());
        }

        settle(&mut queue, &nodes, &mailbox, clock.now());
        publish(&balance, &queue);
        // Mark the notices as arrived only after publishing, so that a cleanup is always counted in
        // the channel or in the queue.
        cleanups.arrived(std::mem::take(&mut taken));

        let wake = queue.poll_timeout().unwrap_or(Instant::FAR_FUTURE);
        tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            () = std::future::poll_fn(|cx| mailbox.poll_any(cx)) => {}
            notice = notices.recv() => match notice {
                Some(notice) => {
                    take(&mut queue, &wakeups, notice, clock.now());
                    taken += 1;
                }
                None => break,
            },
            () = clock.sleep_until(wake), if wake != Instant::FAR_FUTURE => {}
        }
    }

    // The connections still wait for their last replies. A release that gets none becomes a
    // cleanup.
    while !nodes.iter().all(Node::is_idle) {
        clock.pause(LAST_REPLIES_POLL_INTERVAL).await;
    }
    notices.close();
    while let Ok(notice) = notices.try_recv() {
        take(&mut queue, &wakeups, notice, clock.now());
    }
    (0..nodes.len()).map(NodeId::new).filter(|node| queue.open_on(*node) > 0).collect()
}

/// Runs the janitor, and warns if a client that was dropped without `close` leaves enough keys to
/// block a lock.
pub(crate) async fn report_leftovers(
    janitor: impl Future<Output = NodeSet>,
    quorum: Quorum,
    closing: CancellationToken,
    leftovers: Leftovers,
) {
    if !quorum.is_reached_without(janitor.await) && !closing.is_cancelled() {
        leftovers.warn("the client was dropped before the release of some locks was confirmed");
    }
}

fn take(queue: &mut CleanupQueue, wakeups: &Wakeups, notice: Notice, now: Instant) {
    match notice {
        Notice::Cleanup(cleanup) => {
            tracing::debug!(
                node = %cleanup.node, key = %cleanup.key, owner = %cleanup.owner,
                "a release or undo has no answer yet, it is repeated"
            );
            queue.push(cleanup, now);
        }
        Notice::Usable(node) => {
            queue.handle_usable(node, now);
            wakeups.usable(node);
        }
        Notice::Forgotten(node, before) => queue.handle_connections_closed(node, before, now),
        Notice::Gone(node) => queue.handle_gone(node, now),
    }
}

fn settle(queue: &mut CleanupQueue, nodes: &[Node], mailbox: &Arc<Mailbox>, now: Instant) {
    for (index, node) in nodes.iter().enumerate() {
        if node.delay().is_some_and(|delay| delay.load() >= Load::Congested) {
            queue.handle_congestion(NodeId::new(index));
        }
    }

    while let Some(settlement) = queue.poll_send(now) {
        let Some(node) = nodes.get(settlement.node.index()) else { continue };
        let request = Outgoing {
            operation: settlement.operation,
            overwrite_ttl: None,
            cleanup: None,
            mailbox: mailbox.clone(),
            call: CallId(settlement.cleanup.0),
        };
        if let Err(reason) = node.send(request) {
            queue.handle_reply(
                settlement.cleanup,
                ConnectionId::default(),
                &Reply::NotSent(reason),
                now,
            );
        }
    }
}

/// Publishes the cleanup counts. On drop it subtracts the pending cleanups from the gauge, which
/// all clients of the process share.
struct Published(watch::Sender<CleanupCounts>);

impl Drop for Published {
    fn drop(&mut self) {
        let left = *self.0.borrow();
        metrics::cleanups(left, CleanupCounts { open: 0, ..left });
    }
}

fn publish(balance: &Published, queue: &CleanupQueue) {
    let current = queue.balance();
    let before = balance.0.send_replace(current);
    if current.settled.dropped > before.settled.dropped {
        tracing::warn!(
            dropped = current.settled.dropped,
            "too many releases without an answer: some locks are left to their TTL"
        );
    }
    metrics::cleanups(before, current);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::lock::in_doubt::{Cleanup, Doubt, MAX_CLEANUPS_PER_NODE};
    use crate::protocol::lock::message::{ClientId, Key, NotSent, Owner};
    use crate::protocol::lock::{Drift, Ttl};
    use crate::registry::warnings::Warnings;

    fn cleanup(now: Instant) -> Cleanup {
        let ttl = Ttl::unchecked(Duration::from_secs(10));
        let mut doubt = Doubt::default();
        doubt.wrote(ConnectionId(1), now, ttl);
        Cleanup::new(
            NodeId::new(0),
            Key::new(*b"k"),
            Owner::from_bytes([1; 16]),
            doubt,
            ttl,
            Drift::default(),
        )
    }

    /// A node's pending cleanups are sent as soon as it accepts calls again.
    #[tokio::test(start_paused = true)]
    async fn pending_cleanups_are_sent_as_soon_as_their_node_returns() {
        let clock = Clock::Tokio(tokio::time::Instant::now());
        let (cleanups, _notices) = CleanupChannel::channel();
        let wakeups = Wakeups::new(ClientId::from_bytes([1; 16]), clock.clone(), cleanups);
        let mut queue = CleanupQueue::default();
        let now = clock.now();
        take(&mut queue, &wakeups, Notice::Cleanup(cleanup(now)), now);
        let first = queue.poll_send(now).expect("due at once");
        let refused = Reply::NotSent(NotSent::Suspect);
        queue.handle_reply(first.cleanup, ConnectionId::default(), &refused, now);
        assert_eq!(queue.poll_send(now), None);

        take(&mut queue, &wakeups, Notice::Usable(first.node), now);

        assert_eq!(queue.poll_send(now), Some(first));
    }

    /// Cleanups dropped on overflow are counted, and logged once.
    #[test]
    fn dropped_cleanups_are_logged_once() {
        let (warnings, _listening) = Warnings::listen();
        let (balance, seen) = watch::channel(CleanupCounts::default());
        let balance = Published(balance);
        let mut queue = CleanupQueue::default();
        let now = Instant::default();
        for _ in 0..MAX_CLEANUPS_PER_NODE {
            queue.push(cleanup(now), now);
        }
        publish(&balance, &queue);
        assert_eq!((seen.borrow().open, warnings.count("")), (MAX_CLEANUPS_PER_NODE, 0));

        queue.push(cleanup(now), now);
        publish(&balance, &queue);
        publish(&balance, &queue);
        assert_eq!((seen.borrow().open, seen.borrow().settled.dropped), (MAX_CLEANUPS_PER_NODE, 1));
        assert_eq!(warnings.count(""), 1);
    }
}
