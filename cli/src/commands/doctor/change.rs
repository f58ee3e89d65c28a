//! The changes of a server for which `doctor` prints a command, each with its price.
//!
//! A [`Fix`](super::fix::Fix) gets its commands only from a [`Change`]. So no check can offer a
//! command without saying what it does to everything else on that server.

use super::server::{Administrator, ServerInfo};
use crate::config::endpoint::Endpoint;
use crate::output::format::shell_quote;

/// A value for `CONFIG SET`.
#[derive(Clone, Copy, Debug)]
pub enum Setting {
    NoEviction,
    MaxMemory { megabytes: u64 },
    AppendOnly,
    FsyncAlways,
    FsyncOnRewrite,
    RefuseTruncatedFile,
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
            Self::AppendOnly => "appendonly yes".to_owned(),
            Self::FsyncAlways => "appendfsync always".to_owned(),
            Self::FsyncOnRewrite => "no-appendfsync-on-rewrite no".to_owned(),
            Self::RefuseTruncatedFile => "aof-load-truncated no".to_owned(),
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
            Self::AppendOnly => "the server forks, and writes all its data to disk",
            Self::FsyncAlways => {
                "with appendfsync always, the writes of every application on this server wait for \
                 the disk, which slows them"
            }
            Self::FsyncOnRewrite => {
                "during a rewrite, every application on this server can stall on the disk"
            }
            Self::RefuseTruncatedFile => {
                "with aof-load-truncated no, if a crash ever truncates the append-only file, the \
                 server stays down until you run redis-check-aof --fix"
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
    /// Gives the address's user these ACL rules for commands and channels.
    Allow(Vec<String>),
    /// Gives the address's user all keys under this prefix.
    AllowKeys(String),
    SaveAcl,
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
        let set_user = |rules: &[String]| {
            let rules: Vec<_> = rules.iter().map(|rule| shell_quote(rule)).collect();
            format!("{admin} ACL SETUSER {} {}", shell_quote(endpoint.user()), rules.join(" "))
        };

        match self {
            Self::Set(setting) => format!("{admin} CONFIG SET {}", setting.line()),
            Self::Allow(rules) => set_user(rules),
            Self::AllowKeys(prefix) => set_user(&[format!("~{}*", escape_glob(prefix))]),
            Self::SaveAcl => format!("{admin} ACL SAVE"),
            Self::Detach => format!("{admin} REPLICAOF NO ONE"),
            Self::DeleteMarker(key) => endpoint.delete(key.as_bytes()),
            Self::DeleteCounter(key) => endpoint.delete(key),
        }
    }

    /// What the command costs, above all those who use the server for other things than locks.
    pub fn price(&self) -> &'static str {
        match self {
            Self::Set(setting) => setting.price(),
            Self::Allow(_) => "every program that logs in as this user gets these permissions",
            Self::AllowKeys(_) => {
                "this user can then read, change and delete all keys under this prefix"
            }
            Self::SaveAcl => {
                "ACL SAVE rewrites the ACL file, with any other unsaved changes and without its \
                 comments"
            }
            Self::Detach => {
                "its primary loses this replica, and programs that read here see no further \
                 updates. If any client treats the two servers as one group, a lock can get two \
                 holders"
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

/// Escapes the characters by which an ACL pattern would match more than `text`.
pub fn escape_glob(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if "*?[]\\".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
