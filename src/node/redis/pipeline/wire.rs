//! The commands in flight on one connection, grouped into writes. A write is sent without waiting
//! for earlier replies.
//!
//! Three properties of the `redis` crate shape this code:
//!
//! - A request is queued on its first poll, if the connection's buffer has room. So the buffer is
//!   larger than the limit, and each write is polled immediately.
//! - A request whose future is dropped early may never be sent. So the futures are kept.
//! - A first poll queues nothing once tokio's cooperative budget is spent. So the session runs
//!   [unconstrained](tokio::task::unconstrained).

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker, ready};

use futures::future::BoxFuture;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, Pipeline, RedisResult, Value};
use tokio::time::Instant as TokioInstant;

use crate::node::redis::numbered_ping::{NumberedPing, Unproven};
use crate::node::redis::probe::readback::Trailer;

/// Commands that were sent together. Their replies are read when the last one has arrived.
struct Write {
    replies: BoxFuture<'static, RedisResult<Vec<Value>>>,
    ping: NumberedPing,
    trailer: Trailer,
    sent: TokioInstant,
}

/// The replies to one write, without that to its `PING`.
pub(in crate::node::redis) struct Replies {
    pub(in crate::node::redis) values: Result<Vec<Value>, Unproven>,
    /// What the last of the values reply to.
    pub(in crate::node::redis) trailer: Trailer,
    pub(in crate::node::redis) sent: TokioInstant,
}

/// The sending side of a connection.
pub(super) struct Wire {
    connection: MultiplexedConnection,
    /// The commands collected for the next write.
    pub(super) next: Pipeline,
    writes: VecDeque<Write>,
    /// That of the latest write. Only the first is drawn, since a session can outlive its thread's
    /// random generator.
    ping: NumberedPing,
}

impl Wire {
    pub(super) fn new(connection: MultiplexedConnection) -> Self {
        Self {
            connection,
            next: Pipeline::new(),
            writes: VecDeque::new(),
            ping: NumberedPing::new(),
        }
    }

    /// Puts these commands before the collected ones.
    pub(super) fn prepend(&mut self, commands: Vec<Cmd>) {
        if commands.is_empty() {
            return;
        }
        let room = Pipeline::with_capacity(commands.len() + self.next.len());
        let collected = std::mem::replace(&mut self.next, room);
        for command in commands.into_iter().chain(collected.cmd_iter().cloned()) {
            self.next.add_command(command);
        }
    }

    /// Queues the collected commands on the connection, followed by a numbered `PING`. Their last
    /// ones are those of `trailer`.
    pub(super) fn flush(&mut self, trailer: Trailer) {
        self.ping = self.ping.next();
        self.next.add_command(self.ping.command());
        self.write(trailer);
    }

    /// Queues the collected commands as the connection's last ones. Their replies are never read,
    /// so they need no `PING`.
    pub(super) fn flush_last(&mut self) {
        if !self.next.is_empty() {
            self.write(Trailer::default());
        }
    }

    fn write(&mut self, trailer: Trailer) {
        let next = Pipeline::with_capacity(self.next.len());
        let commands = std::mem::replace(&mut self.next, next);
        let mut connection = self.connection.clone();
        let mut replies: BoxFuture<'static, _> =
            Box::pin(
                async move { connection.send_packed_commands(&commands, 0, commands.len()).await },
            );
        // The first poll can complete if the connection is dead, or its driver runs on another
        // thread.
        if let Poll::Ready(result) = replies.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            replies = Box::pin(std::future::ready(result));
        }
        self.writes.push_back(Write {
            replies,
            ping: self.ping,
            trailer,
            sent: TokioInstant::now(),
        });
    }

    /// When the oldest write in flight was sent.
    pub(super) fn waiting_since(&self) -> Option<TokioInstant> {
        self.writes.front().map(|write| write.sent)
    }

    /// The replies to the oldest write.
    pub(super) fn poll_replies(&mut self, cx: &mut Context<'_>) -> Poll<RedisResult<Replies>> {
        let Some(Write { replies, ping, trailer, sent }) = self.writes.front_mut() else {
            return Poll::Pending;
        };
        let result = ready!(replies.as_mut().poll(cx));
        let result = result.map(|values| Replies {
            values: ping.verify(values),
            trailer: *trailer,
            sent: *sent,
        });
        self.writes.pop_front();
        Poll::Ready(result)
    }
}
