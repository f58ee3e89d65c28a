//! The task that writes the known records of jobs back to each node that loses its data.

use std::future::poll_fn;
use std::sync::Arc;

use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::node::{Node, Outgoing};
use crate::protocol::lock::message::Reply;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::primitives::once::{KnownRecords, WriteBack};
use crate::registry::{Mailbox, NodeTable};
use crate::sync::Mutex;

/// Runs until the client shuts down.
pub(crate) async fn run(
    nodes: Arc<[Node]>,
    node_table: Arc<NodeTable>,
    known: Arc<Mutex<KnownRecords>>,
    clock: Clock,
    shutdown: CancellationToken,
) {
    let each = nodes
        .iter()
        .enumerate()
        .map(|(index, node)| serve_node(node, NodeId::new(index), &node_table, &known, &clock));
    shutdown.run_until_cancelled(join_all(each)).await;
}

async fn serve_node(
    node: &Node,
    id: NodeId,
    node_table: &NodeTable,
    known: &Mutex<KnownRecords>,
    clock: &Clock,
) {
    let mailbox = Mailbox::new();
    let mut write_back = WriteBack::default();
    loop {
        let due = write_back.poll_timeout().unwrap_or(Instant::FAR_FUTURE);
        tokio::select! {
            biased;
            () = node_table.lost_data(id) => write_back.handle_loss(&known.lock(), clock.now()),
            () = poll_fn(|cx| mailbox.poll_any(cx)) => {}
            () = clock.sleep_until(due), if due != Instant::FAR_FUTURE => {}
        }

        let now = clock.now();
        for answer in mailbox.take() {
            let reply = answer.eligibility.weigh_auxiliary(answer.reply);
            write_back.handle_reply(answer.call, &reply, now);
        }

        loop {
            let Some((call, operation)) = write_back.poll_send(&known.lock(), now) else { break };
            let mailbox = mailbox.clone();
            let write = Outgoing { operation, overwrite_ttl: None, cleanup: None, mailbox, call };
            if let Err(reason) = node.send(write) {
                write_back.handle_reply(call, &Reply::NotSent(reason), now);
            }
        }
    }
}
