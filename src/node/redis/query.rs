//! Sends commands outside the request pipeline, for the handshake and the probes.
//!
//! These futures queue their commands on the first poll, so joined futures keep their order and
//! share one round trip. They are boxed, because each caller would otherwise compile its own copy
//! of the `redis` crate's futures.

use futures::TryFutureExt;
use futures::future::BoxFuture;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, Pipeline, RedisError, RedisResult, Value};

use super::fault::says_unknown_command;
use super::numbered_ping::NumberedPing;

/// A server's reply, which may be an error.
pub(super) type Response = RedisResult<Value>;

/// Builds a command from its arguments.
macro_rules! command {
    ($($argument:expr),+) => {{
        let mut command = redis::Cmd::new();
        $(command.arg($argument);)+
        command
    }};
}
pub(super) use command;

/// Sends one command. The outer error is a connection failure or an unproven reply, and the inner
/// one an error reply.
pub(super) fn query(
    connection: &MultiplexedConnection,
    command: Cmd,
) -> BoxFuture<'_, RedisResult<Response>> {
    Box::pin(
        query_all(connection, [command])
            .map_ok(|mut responses| responses.pop().unwrap_or(Ok(Value::Nil))),
    )
}

/// Like [`query`], but without a [`NumberedPing`]. Use it only if no vote depends on the reply, or
/// if the connection has no other purpose.
pub(super) fn query_unproven(
    connection: &MultiplexedConnection,
    command: Cmd,
) -> BoxFuture<'_, RedisResult<Response>> {
    Box::pin(async move {
        connection.clone().send_packed_command(&command).await.map(Value::extract_error)
    })
}

/// Sends these commands together, and returns a response for each.
pub(super) fn query_all(
    connection: &MultiplexedConnection,
    commands: impl IntoIterator<Item = Cmd>,
) -> BoxFuture<'_, RedisResult<Vec<Response>>> {
    send_all(connection, commands, Some(NumberedPing::new()))
}

/// Like [`query_all`], for commands whose replies nobody reads. If one is omitted or repeated, the
/// next write's [`NumberedPing`] shows that.
pub(super) fn send_unproven(
    connection: &MultiplexedConnection,
    commands: impl IntoIterator<Item = Cmd>,
) -> impl Future<Output = RedisResult<()>> {
    send_all(connection, commands, None).map_ok(drop)
}

/// Sends the commands that are present together, and returns each response in its command's
/// position.
pub(super) fn query_some<const N: usize>(
    connection: &MultiplexedConnection,
    commands: [Option<Cmd>; N],
) -> impl Future<Output = RedisResult<[Option<Response>; N]>> {
    send_some(connection, commands, Some(NumberedPing::new()))
}

/// Like [`query_some`], for a connection with a single write. A server that refuses `PING`, such as
/// a replica without its primary, can still describe itself.
pub(super) fn query_some_unproven<const N: usize>(
    connection: &MultiplexedConnection,
    commands: [Option<Cmd>; N],
) -> impl Future<Output = RedisResult<[Option<Response>; N]>> {
    send_some(connection, commands, None)
}

fn send_all(
    connection: &MultiplexedConnection,
    commands: impl IntoIterator<Item = Cmd>,
    ping: Option<NumberedPing>,
) -> BoxFuture<'_, RedisResult<Vec<Response>>> {
    let mut pipeline = Pipeline::new();
    for command in commands {
        pipeline.add_command(command);
    }
    Box::pin(send_pipeline(connection, pipeline, ping))
}

async fn send_pipeline(
    connection: &MultiplexedConnection,
    mut pipeline: Pipeline,
    ping: Option<NumberedPing>,
) -> RedisResult<Vec<Response>> {
    if pipeline.is_empty() {
        return Ok(Vec::new());
    }
    if let Some(ping) = ping {
        pipeline.add_command(ping.command());
    }
    let mut replies = connection.clone().send_packed_commands(&pipeline, 0, pipeline.len()).await?;
    if let Some(ping) = ping {
        replies = ping.verify(replies)?;
    }
    Ok(replies.into_iter().map(Value::extract_error).collect())
}

fn send_some<const N: usize>(
    connection: &MultiplexedConnection,
    commands: [Option<Cmd>; N],
    ping: Option<NumberedPing>,
) -> impl Future<Output = RedisResult<[Option<Response>; N]>> {
    let present = commands.each_ref().map(Option::is_some);
    send_all(connection, commands.into_iter().flatten(), ping).map_ok(move |responses| {
        let mut responses = responses.into_iter();
        present.map(|is_present| is_present.then(|| responses.next()).flatten())
    })
}

/// Whether an ACL forbids the command, or the server does not know it. Neither indicates an
/// unhealthy server.
pub(super) fn is_forbidden(error: &RedisError) -> bool {
    error.code() == Some("NOPERM") || is_unknown_command(error)
}

/// Whether a server or proxy refuses the command permanently. The wording varies, so any `ERR`
/// counts. A server that is not ready yet uses other codes, such as `LOADING`.
pub(super) fn is_withheld(error: &RedisError) -> bool {
    is_forbidden(error) || error.code() == Some("ERR")
}

pub(super) fn is_unknown_command(error: &RedisError) -> bool {
    says_unknown_command(&error.to_string())
}
