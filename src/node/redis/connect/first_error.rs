//! What a server has sent in place of its first reply.
//!
//! A server that turns a client away says why once, and hangs up. If the `redis` crate expects
//! several replies, or is still writing, it reports only the closed connection.

use std::io;
use std::sync::{Arc, OnceLock};

use redis::RedisError;

use crate::protocol::lock::message::{NodeFault, ServerMessage};

/// The type and the major version of a TLS record that holds an alert.
const TLS_ALERT: [u8; 2] = [21, 3];

/// Shared between a stream and the owner of its connection.
#[derive(Clone, Default)]
pub(crate) struct FirstError(Arc<OnceLock<RedisError>>);

impl FirstError {
    /// Takes the result of a stream's first read. Fails if that has failed, or has shown another
    /// protocol.
    pub(super) fn note(&self, read: io::Result<&[u8]>) -> io::Result<()> {
        let cause = match read {
            Ok(bytes) => match other_protocol(bytes) {
                Some(cause) => cause,
                None => {
                    self.note_refusal(bytes);
                    return Ok(());
                }
            },
            // In TLS 1.3, a server refuses the client's certificate after the handshake.
            Err(error) => match NodeFault::of_io(&error) {
                Some(fault) => ServerMessage::new(fault, error.to_string()),
                None => return Err(error),
            },
        };

        let error = || io::Error::new(io::ErrorKind::InvalidData, cause.clone());
        self.0.get_or_init(|| error().into());
        Err(error())
    }

    fn note_refusal(&self, reply: &[u8]) {
        if reply.starts_with(b"-")
            && let Ok(Err(refusal)) =
                redis::parse_redis_value(reply).map(redis::Value::extract_error)
        {
            self.0.get_or_init(|| refusal);
        }
    }

    /// Replaces the error of a closed connection with its cause, if the server has given one.
    pub(crate) fn explain(&self, error: RedisError) -> RedisError {
        match self.0.get() {
            Some(cause) if error.is_connection_dropped() => cause.clone(),
            _ => error,
        }
    }
}

/// Recognises the start of a reply in HTTP or TLS.
pub(super) fn other_protocol(reply: &[u8]) -> Option<ServerMessage> {
    if reply.starts_with(b"HTTP/") {
        Some(ServerMessage::new(NodeFault::Http, "the reply is in HTTP"))
    } else if reply.starts_with(&TLS_ALERT) {
        Some(ServerMessage::new(NodeFault::NeedsTls, "the reply is in TLS"))
    } else {
        None
    }
}
