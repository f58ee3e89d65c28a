//! Lets a server show that it speaks RESP without TLS, before it is sent a password.
//!
//! `redis://` in place of `rediss://` is a common slip. The login would then cross the network in
//! clear text, at each attempt to connect.

use std::io;

use redis::{RedisError, RedisResult, Value};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::first_error::other_protocol;
use crate::protocol::lock::message::NodeFault;

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The longest usual reply is the refusal of protected mode, with about 1,200 bytes.
const MAX_REPLY_LEN: u64 = 8 << 10;

/// A reply in RESP to a `PING` without a login.
#[derive(Default)]
pub(super) struct Greeting {
    /// An error that no login would cure, such as that of a server with too many clients.
    refusal: Option<RedisError>,
}

impl Greeting {
    /// Fails unless the server replies in RESP. An error reply counts as that.
    pub(super) async fn exchange(stream: &mut TcpStream) -> RedisResult<Self> {
        // A server that hangs up at once can fail the write, and still have sent its reason.
        let written = stream.write_all(PING).await;
        let mut line = Vec::new();
        let read = BufReader::new(stream.take(MAX_REPLY_LEN)).read_until(b'\n', &mut line).await;

        if let Some(cause) = other_protocol(&line) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, cause).into());
        }
        if line.is_empty() {
            written?;
            read?;
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }

        let error = Value::extract_error(redis::parse_redis_value(&line)?).err();
        Ok(Self { refusal: error.filter(|error| !needs_login(error)) })
    }

    /// Replaces the error of a closed connection with its cause, if the server has given one.
    pub(super) fn explain(self, error: RedisError) -> RedisError {
        match self.refusal {
            Some(refusal) if error.is_connection_dropped() => refusal,
            _ => error,
        }
    }
}

fn needs_login(error: &RedisError) -> bool {
    matches!(
        NodeFault::of_error(error),
        NodeFault::LoginRefused | NodeFault::Denied(_) | NodeFault::UnknownCommand
    )
}
