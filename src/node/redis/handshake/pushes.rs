//! RESP3 pushes, and the subscription to wake-ups.
//!
//! Replies are matched to requests by their order alone. Some servers deliver messages as plain
//! arrays even in RESP3, and each such message would shift all later replies by one. So a
//! subscribed connection carries requests only after a test message has arrived as a push. That
//! test needs no numbered `PING`, whose reply such a message would displace.
//!
//! Redis 7.2+ accepts `PUBLISH` while it loads data, and crashes on a message to its sender if a
//! command or a module is doing the loading. It refuses scripts at that time, so a script publishes
//! the test message.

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
use crate::node::redis::query::{Response, command, query_unproven};
use crate::node::redis::settings::Settings;
use crate::node::redis::{names, server_error};
use crate::protocol::lock::message::{Key, Owner, OwnerHex, ServerMessage};

/// How long after the reply to `PUBLISH` the test message may arrive.
const TEST_MESSAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// Valkey 9 with many I/O threads splits a message to its own sender from 128 bytes on, and one
/// part then looks like a reply (valkey-io/valkey#4231). Its default settings split only from
/// 16 KiB on. A test of that length would cost all its users their wake-ups.
const TEST_MESSAGE: &[u8] = &[b' '; 256];

/// Publishes the message `ARGV[2]` on the channel `ARGV[1]`.
const PUBLISH_SCRIPT: &str = "return redis.call('PUBLISH', ARGV[1], ARGV[2])";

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
    /// The connection is subscribed, but the server refused the script.
    /// [`Pushes::test_without_script`] decides.
    Untested,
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
                // Pushes and replies are processed in arrival order, so the node's vote is
                // suspended before any later grant is counted.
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

    /// Subscribes to the client's wake-up channel and publishes a test message on it, in one round
    /// trip. Replies to later commands can be trusted only after this has returned.
    pub(super) async fn subscribe(
        &self,
        connection: &MultiplexedConnection,
        settings: &Settings,
        address: &Address,
    ) -> RedisResult<Subscription> {
        let channel = channel(settings);
        let subscribe = query_unproven(connection, command!("SUBSCRIBE", &channel));
        // Some services reject a script without a key.
        let publish = command!(
            "EVAL",
            PUBLISH_SCRIPT,
            1,
            names::none(&settings.prefix),
            &channel,
            TEST_MESSAGE
        );
        Ok(match try_join(subscribe, query_unproven(connection, publish)).await? {
            (Err(error), _) => Subscription::Absent(server_error::describe(&error, address)),
            (_, Err(error)) if error.code() == Some("LOADING") => return Err(error),
            (_, Err(_)) => Subscription::Untested,
            (_, published) => self.await_test_message(published, address).await,
        })
    }

    /// Publishes the test message with a plain `PUBLISH`. Call it only after a reply has shown that
    /// the server is not loading.
    pub(super) async fn test_without_script(
        &self,
        connection: &MultiplexedConnection,
        settings: &Settings,
        address: &Address,
    ) -> RedisResult<Subscription> {
        let published =
            query_unproven(connection, command!("PUBLISH", channel(settings), TEST_MESSAGE))
                .await?;
        Ok(self.await_test_message(published, address).await)
    }

    async fn await_test_message(&self, published: Response, address: &Address) -> Subscription {
        let arrives = async || {
            tokio::time::timeout(TEST_MESSAGE_TIMEOUT, self.test_message.notified()).await.is_ok()
        };
        match published {
            Err(error) => Subscription::Unproven(server_error::describe(&error, address)),
            Ok(Value::Int(1..)) if arrives().await => Subscription::Ready,
            Ok(_) => Subscription::Unproven(
                "the server does not deliver messages as RESP3 pushes".into(),
            ),
        }
    }
}

/// The client's wake-up channel.
fn channel(settings: &Settings) -> Vec<u8> {
    [&names::channels(&settings.prefix)[..], &settings.wakeups.client().to_hex()].concat()
}

/// Parses a wake-up message into the waiter's owner and the lock's key.
pub(crate) fn wake_up(push: &PushInfo) -> Option<(Owner, Key)> {
    let (PushKind::Message, [_, Value::BulkString(payload)]) = (&push.kind, push.data.as_slice())
    else {
        return None;
    };
    let (owner, key) = payload.split_at_checked(size_of::<OwnerHex>())?;
    (!key.is_empty()).then_some(())?;
    Some((Owner::from_hex(owner)?, Key::new(key)))
}
