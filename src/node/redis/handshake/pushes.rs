//! RESP3 pushes, and the subscription to wake-ups.
//!
//! Replies are matched to requests by their order alone. Some servers deliver messages as plain arrays even in RESP3, and each
//! such message would shift all later replies by one. So a subscribed connection carries requests only after a test message
//! has arrived as a push.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::try_join;
use futures::task::AtomicWaker;
use redis::aio::MultiplexedConnection;
use redis::{PushInfo, PushKind, RedisResult, Value};
use tokio::sync::Notify;

use crate::node::redis::address::Address;
use crate::node::redis::query::{command, query};
use crate::node::redis::settings::Settings;
use crate::node::redis::{names, server_error};
use crate::protocol::message::{Key, Owner, OwnerHex, ServerMessage};

/// How long after the reply to `PUBLISH` the test message may arrive.
const TEST_MESSAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// The state that a connection's push handler shares with its session.
#[derive(Debug, Default)]
pub(crate) struct Pushes {
    pub(crate) disconnected: AtomicBool,
    pub(crate) on_disconnect: AtomicWaker,
    test_message: Notify,
}

/// Whether wake-ups reach a connection.
#[derive(Debug, Default)]
pub(crate) enum Subscription {
    /// Wake-ups arrive, or the client does not need them.
    #[default]
    Ready,
    /// Wake-ups are unavailable for this reason, so waiters must poll.
    Absent(ServerMessage),
    /// The connection is subscribed, but the test message did not arrive as a push. It must not
    /// carry requests.
    Unproven(ServerMessage),
}

impl Pushes {
    /// The callback for push messages. It handles them immediately, because a channel could fill up
    /// with unwanted ones.
    pub(super) fn handler(
        self: Arc<Self>,
        settings: &Settings,
    ) -> impl Fn(PushInfo) -> Result<(), Infallible> + use<> {
        let node = settings.node;
        let wakeups = settings.wakeups.clone();
        let node_table = settings.node_table.clone();
        move |push| {
            match (&push.kind, wake_up(&push)) {
                (_, Some((owner, key))) => wakeups.heard(node, owner, key),
                (PushKind::Message, None) => self.test_message.notify_one(),
                // Pushes and replies are processed in arrival order, so the node's vote is suspended before any later
                // grant is counted.
                (PushKind::Invalidate, _) => node_table.doubt(node),
                (PushKind::Disconnection, _) => {
                    self.disconnected.store(true, Ordering::SeqCst);
                    self.on_disconnect.wake();
                }
                _ => {}
            }
            Ok(())
        }
    }

    /// Subscribes to the client's wake-up channel and publishes a test message on it, in one round trip. Replies to
    /// later commands can be trusted only after this has returned.
    pub(super) async fn subscribe(
        &self,
        connection: &MultiplexedConnection,
        settings: &Settings,
        address: &Address,
    ) -> RedisResult<Subscription> {
        let mut channel = names::channels(&settings.prefix);
        channel.extend_from_slice(&settings.wakeups.client().to_hex());
        let subscribe = query(connection, command!("SUBSCRIBE", &channel[..]));
        let publish = query(connection, command!("PUBLISH", &channel[..], ""));
        let arrives =
            async || tokio::time::timeout(TEST_MESSAGE_TIMEOUT, self.test_message.notified()).await.is_ok();
        Ok(match try_join(subscribe, publish).await? {
            (Err(error), _) => Subscription::Absent(server_error::describe(&error, address)),
            (_, Err(error)) => Subscription::Unproven(server_error::describe(&error, address)),
            (_, Ok(Value::Int(1..))) if arrives().await => Subscription::Ready,
            _ => Subscription::Unproven("the server does not deliver messages as RESP3 pushes".into()),
        })
    }
}

/// Parses a wake-up message into the waiter's owner and the lock's key.
pub(crate) fn wake_up(push: &PushInfo) -> Option<(Owner, Key)> {
    let (PushKind::Message, [_, Value::BulkString(payload)]) = (&push.kind, push.data.as_slice()) else {
        return None;
    };
    let (owner, key) = payload.split_at_checked(size_of::<OwnerHex>())?;
    (!key.is_empty()).then_some(())?;
    Some((Owner::from_hex(owner)?, Key::new(key)))
}
