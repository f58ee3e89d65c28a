//! The changes of a server for which `doctor` prints a command, each with its price.
//!
//! A [`Fix`](super::fix::Fix) gets its commands only from a [`Change`]. So no check can offer a
//! command without saying what it does to everything else on that server.
//!
//! No change concerns persistence or an ACL. Those can lose data or lock users out in more ways
//! than a price can state, so the manual has their steps.

use super::server::{Administrator, ServerInfo};
use crate::config::endpoint::Endpoint;

/// A value for `CONFIG SET`.
#[derive(Clone, Copy, Debug)]
pub enum Setting {
    NoEviction,
    MaxMemory { megabytes: u64 },
    NoMinReplicas,
    MaxClients(u64),
    IdleTimeout { seconds: u64 },
}

impl Setting {
    /// The name and the value, as in a configuration file.
    pub fn line(self) -> String {
        match self {
            Self::NoEviction => "maxmemory-policy noeviction".to_owned(),
            Self::MaxMemory { megabytes } => format!("maxmemory {megabytes}mb"),
            Self::NoMinReplicas => "min-replicas-to-write 0".to_owned(),
            Self::MaxClients(clients) => format!("maxclients {clients}"),
            Self::IdleTimeout { seconds } => format!("timeout {seconds}"),
        }
    }

    fn price(self) -> &'static str {
        match self {
            Self::NoEviction => {
                "with noeviction, the writes of every application on this server fail while it is \
                 at its maxmemory"
            }
            Self::MaxMemory { .. } => {
                "the server can then take more of its host's memory. If its container has a lower \
                 limit, which doctor cannot see, the server can be killed"
            }
            Self::NoMinReplicas => {
                "the server then accepts every application's writes even if no replica has a copy \
                 of them"
            }
            Self::MaxClients(_) => "each further connection takes memory and a file descriptor",
            Self::IdleTimeout { .. } => {
                "the idle connections of every application then stay open longer, and count \
                 towards maxclients"
            }
        }
    }
}

/// One command that changes a server.
#[derive(Clone, Debug)]
pub enum Change {
    Set(Setting),
    Detach,
    /// Deletes the key with this name, by which clients recognise the server's data.
    DeleteMarker(String),
    DeleteCounter(Vec<u8>),
}

impl Change {
    /// The shell command.
    pub fn command(&self, endpoint: &Endpoint, server: &ServerInfo) -> String {
        let admin = match server.administrator {
            Administrator::Client => endpoint.cli(),
            Administrator::Default { has_password } => endpoint.cli_as(None, has_password),
        };
        match self {
            Self::Set(setting) => format!("{admin} CONFIG SET {}", setting.line()),
            Self::Detach => format!("{admin} REPLICAOF NO ONE"),
            Self::DeleteMarker(key) => endpoint.delete(key.as_bytes()),
            Self::DeleteCounter(key) => endpoint.delete(key),
        }
    }

    /// What the command costs, above all those who use the server for other things than locks.
    pub fn price(&self) -> &'static str {
        match self {
            Self::Set(setting) => setting.price(),
            Self::Detach => {
                "its primary loses this replica, and programs that read here see no further \
                 updates. Running clients may refuse its primary until you restart them. If any \
                 client treats the two servers as one group, a lock can get two holders"
            }
            Self::DeleteMarker(_) => {
                "only one key of redquorum's own is deleted, after which this node grants no \
                 locks for one TTL"
            }
            Self::DeleteCounter(_) => {
                "this key's value is lost. If no other node has the counter, the lock's next \
                 fencing token can be smaller than its last"
            }
        }
    }
}
