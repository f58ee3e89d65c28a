//! Looking at a key on all nodes, without touching it.

use std::future::poll_fn;

use tokio::task::coop::consume_budget;

use crate::node::Outgoing;
use crate::protocol::message::{CallId, Found, Key, Operation, Reply, Unknown};
use crate::registry::Mailbox;
use crate::runtime::shared::Shared;

/// Asks every node once, and waits for their answers as long as a round would. Returns what each of them told, in the order
/// of the nodes.
///
/// # Cancellation safety
///
/// Dropping the future changes nothing.
pub(crate) async fn inspect(shared: &Shared, key: &Key) -> Vec<Reply> {
    // As for events of a driver.
    consume_budget().await;
    let mailbox = Mailbox::new();
    let timeouts = shared.timeouts();
    let mut replies: Vec<Option<Reply>> = vec![None; shared.nodes.len()];
    for (node, reply) in shared.nodes.iter().zip(&mut replies) {
        let operation = Operation::Inspect { key: key.clone() };
        let request = Outgoing { operation, debt: None, mailbox: mailbox.clone(), call: CallId::default() };
        *reply = node.send(request).err().map(Reply::NotSent);
    }
    let (started, mut timeout, mut answers) = (shared.clock.now(), timeouts.longest(), Vec::new());
    while replies.iter().any(Option::is_none) {
        tokio::select! {
            biased;
            () = poll_fn(|cx| mailbox.poll_take(cx, &mut answers)) => for answer in answers.drain(..) {
                if let Some(reply) = replies.get_mut(answer.node.index()) {
                    *reply = Some(answer.reply);
                }
            },
            () = shared.clock.sleep_until(started.after(timeout)) => break,
        }
        let replied = shared
            .quorum
            .all()
            .filter(|node| replies[node.index()].as_ref().is_some_and(Reply::is_an_answer));
        timeout = timeouts.of_round(
            shared.quorum.is_reached_by(replied.collect()).then(|| shared.clock.now().since(started)),
        );
    }
    let replies = replies.into_iter().map(|reply| reply.unwrap_or(Reply::Unknown(Unknown::Timeout(timeout))));
    replies
        .inspect(|reply| {
            if let Reply::Found(Found { holder, .. }) = reply {
                shared.note_life(key, holder.as_ref());
            }
        })
        .collect()
}
