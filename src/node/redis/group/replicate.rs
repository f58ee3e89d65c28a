//! The commands of [`Auxiliary::AwaitReplicas`]. [`Followers`] decides what follows from the
//! replies.
//!
//! `WAIT` covers everything up to the connection's last write. That includes the value being
//! checked, which was written either on this connection or before its first confirmation. So a
//! check needs no write of its own, and works on a full server.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use redis::{RedisResult, Value};
use tokio::time::Instant as TokioInstant;

use crate::node::Call;
use crate::node::redis::address::Address;
use crate::node::redis::handshake::Link;
use crate::node::redis::probe::info::Info;
use crate::node::redis::query::{Response, command, query_all};
use crate::node::redis::server_error;
use crate::node::redis::settings::Settings;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Auxiliary, Key, MAX_RECORD, Operation, Reply, Unknown};
use crate::protocol::nodes::group::ACK_TIMEOUT;
use crate::protocol::nodes::restart::Eligibility;
use crate::protocol::primitives::once::{Acks, Followers};

/// How long `WAIT` gives the other replicas once a majority has acknowledged.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(100);

/// One batch of calls, and the pending replies to its commands.
struct Check {
    calls: Vec<Call>,
    sent: Instant,
    responses: BoxFuture<'static, RedisResult<Vec<Response>>>,
}

/// Serves one connection's `AwaitReplicas` calls. They are batched, with one check in flight at a
/// time, because `WAIT` blocks the connection.
pub(crate) struct Replicator<'a> {
    settings: &'a Settings,
    confirm: u8,
    followers: Followers,
    queued: Vec<Call>,
    check: Option<Check>,
    blocked_until: TokioInstant,
}

impl<'a> Replicator<'a> {
    /// `None` if the node needs no confirmation.
    pub(crate) fn new(settings: &'a Settings) -> Option<Self> {
        let confirm = settings.address.topology().required_acks()?;
        Some(Self {
            settings,
            confirm,
            followers: Followers::new(confirm),
            queued: Vec::new(),
            check: None,
            blocked_until: TokioInstant::now(),
        })
    }

    pub(crate) fn serves(call: &Call) -> bool {
        expected(call).is_some()
    }

    /// Queues a call for the next check. Call [`Replicator::poll`] afterwards.
    pub(crate) fn push(&mut self, call: Call) {
        let Settings { node, node_table, clock, .. } = self.settings;
        match node_table.last_verdict(*node).for_held_keys() {
            // The reply would not count, and a `WAIT` would delay the next confirmation.
            Eligibility::Unconfirmed => {
                call.finish(Reply::Refused("not confirmed".into()), clock.now())
            }
            _ => self.queued.push(call),
        }
    }

    /// The time until which `WAIT` may have blocked the connection.
    pub(crate) fn blocked_until(&self) -> TokioInstant {
        self.blocked_until
    }

    /// Answers the calls of a finished check, and sends the next.
    pub(crate) fn poll(&mut self, link: &Link, cx: &mut Context<'_>) {
        while let Some(mut check) = self.check.take().or_else(|| self.start(link)) {
            let Poll::Ready(responses) = check.responses.poll_unpin(cx) else {
                self.check = Some(check);
                return;
            };
            self.blocked_until = TokioInstant::now();
            self.finish(check, responses, &link.address);
        }
    }

    fn start(&mut self, link: &Link) -> Option<Check> {
        if self.queued.is_empty() {
            return None;
        }
        let Settings { node, node_table, clock, .. } = self.settings;
        let calls = std::mem::take(&mut self.queued);

        // Wait only for the replicas known to respond, so that a dead one does not delay every
        // check.
        let responsive =
            node_table.group(*node).replicas.iter().filter(|replica| replica.is_in_sync()).count();
        let reads = calls.iter().filter_map(expected);
        let mut commands: Vec<_> =
            reads.map(|(key, _)| command!("GETRANGE", key.as_bytes(), 0, MAX_RECORD - 1)).collect();
        commands.extend([
            command!("WAIT", self.confirm, (ACK_TIMEOUT - STRAGGLER_TIMEOUT).as_millis() as u64),
            command!(
                "WAIT",
                responsive.max(self.confirm.into()),
                STRAGGLER_TIMEOUT.as_millis() as u64
            ),
            command!("INFO", "replication"),
            command!("INFO", "stats"),
        ]);

        let connection = link.connected.connection.clone();
        let responses = async move { query_all(&connection, commands).await }.boxed();
        self.blocked_until = TokioInstant::now() + ACK_TIMEOUT;
        Some(Check { calls, sent: clock.now(), responses })
    }

    fn finish(&mut self, check: Check, responses: RedisResult<Vec<Response>>, address: &Address) {
        let now = self.settings.clock.now();
        let values =
            responses.and_then(|responses| responses.into_iter().collect::<RedisResult<Vec<_>>>());
        let values = match values {
            Ok(values) => values,
            Err(error) => {
                let reply = Reply::Unknown(Unknown::Error(server_error::describe(&error, address)));
                return check.calls.into_iter().for_each(|call| call.finish(reply.clone(), now));
            }
        };

        let verdict = match self.read_acks(&values, address) {
            Some(acks) => self.followers.handle_acks(acks, check.sent, now),
            None => {
                Reply::Unknown(Unknown::Garbled("the server did not report its replicas".into()))
            }
        };
        for (call, found) in check.calls.into_iter().zip(&values) {
            let has_value = matches!(
                (expected(&call), found),
                (Some((_, value)), Value::BulkString(found)) if **value == **found
            );
            call.finish(if has_value { verdict.clone() } else { Reply::Absent }, now);
        }
    }

    /// Parses the acknowledgement count. Also updates the replica list, which tells the next check
    /// how many to wait for.
    fn read_acks(&self, values: &[Value], address: &Address) -> Option<Acks> {
        let [.., Value::Int(acks), replication, stats] = values else { return None };
        let info = Info::of([replication, stats], address);
        let replicas = info.replicas.iter().filter(|replica| !replica.is_syncing).count() as u64;
        let acks = Acks { acks: u64::try_from(*acks).ok()?, replicas, syncs: info.syncs()? };
        self.settings
            .node_table
            .update_group(self.settings.node, |group| group.replicas = info.replicas);
        Some(acks)
    }
}

/// The key and value that a call asks about; `None` for any other operation.
fn expected(call: &Call) -> Option<(&Key, &Arc<[u8]>)> {
    match call.operation()? {
        Operation::Auxiliary { key, request: Auxiliary::AwaitReplicas { value } } => {
            Some((key, value))
        }
        _ => None,
    }
}
