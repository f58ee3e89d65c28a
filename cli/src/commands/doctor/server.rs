//! What `doctor` knows of one server, and what its errors mean.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use redquorum::{Denial, Info, NodeFault, ServerMessage};

/// The result of probing one server. Fields that it did not provide keep their defaults.
#[derive(Clone, Debug, Default)]
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct ServerInfo {
    /// Set if the server could not be probed at all.
    pub error: Option<ProbeError>,
    pub info: HashMap<String, String>,
    pub settings: HashMap<String, String>,
    /// Whether `CONFIG GET requirepass` returns the default user's password.
    pub reveals_password: bool,
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub marker: Option<Vec<u8>>,
    /// Commands that a client needs but the server rejects, each with the error.
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub refused: Vec<(&'static str, ServerMessage)>,
    /// Whether a batch of commands with writes has got no reply, although the reads before it have.
    pub stalls_on_writes: bool,
    pub round_trip: Option<Duration>,
    pub speaks_resp3: bool,
    /// The error from `CLIENT TRACKING`, which clients use to detect a flush. `None` if it works.
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub tracking_error: Option<ServerMessage>,
    /// Whether new connections have reached another server. `None` if that could not be checked.
    pub is_one_of_several: Option<bool>,
    pub clock: Option<Clock>,
    /// Whether an ACL, the server or a proxy withholds `TIME`, in any wording.
    pub refuses_time: bool,
    pub administrator: Administrator,
    /// Name and host of each connected redquorum client. `None` if `CLIENT LIST` is denied or
    /// incomplete.
    pub clients: Option<Vec<(String, String)>>,
    /// Whether the reply to `CLIENT LIST` exceeded the library's limit, and was cut short.
    pub has_too_many_clients: bool,
    /// The fencing counters found, by key. The value is `None` if the key holds other data.
    pub counters: HashMap<Vec<u8>, Option<u64>>,
    /// Whether the scan for counters reached its end.
    pub has_all_counters: bool,
    /// The patterns of other programs' keys under the prefix, from a sample.
    #[cfg_attr(test, serde(default))]
    pub foreign_keys: BTreeSet<String>,
    /// Whether the server belongs to a cluster with several shards.
    pub is_shard: bool,
    /// Whether the server's cluster reports more than one shard. Unlike `is_shard`, this ignores
    /// redirects, because a replica redirects even in a cluster of one shard.
    pub has_other_shards: bool,
    /// The error that `WAIT` returned, if any.
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub wait_error: Option<ServerMessage>,
    /// Whether `CLIENT LIST TYPE replica` fails.
    pub hides_replica_connections: bool,
    /// Whether the ledger's key has other data than a sorted set.
    #[cfg_attr(test, serde(default))]
    pub has_foreign_ledger: bool,
    /// Whether it refuses a script with the keys of the ledger and of a lock, as being in different
    /// slots.
    #[cfg_attr(test, serde(default))]
    pub prefix_spans_slots: bool,
}

impl ServerInfo {
    /// A field of `INFO`.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.info.get(name).map(String::as_str)
    }

    pub fn field_number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    /// Looks up a setting in the `CONFIG GET` results, falling back to `INFO`.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str).or_else(|| self.field(&name.replace('-', "_")))
    }

    pub fn setting_number(&self, name: &str) -> Option<u64> {
        self.setting(name)?.parse().ok()
    }

    /// The server as a client reads it, with the client's rules.
    pub fn as_read_by_clients(&self) -> Info {
        let mut fields: Vec<_> =
            self.info.iter().map(|(name, value)| (&**name, &**value)).collect();
        // This restores the order of the replicas: `slave2` comes before `slave10`.
        fields.sort_by_key(|(name, _)| (name.len(), *name));

        let mut info = Info::default();
        info.read_fields(fields.into_iter());
        self.settings.iter().for_each(|(name, value)| info.read_setting(name, value));
        info
    }

    /// The host and port of each replica that has announced them.
    pub fn replicas(&self) -> Vec<(String, u16)> {
        let info = self.as_read_by_clients();
        let servers = info.replicas().iter().filter(|replica| !replica.is_tool());
        let addresses = servers.filter_map(|replica| replica.host_and_port());
        addresses.map(|(host, port)| (host.to_owned(), port)).collect()
    }

    /// Whether the server is writing its first append-only file. `aof_enabled` is already 1 then,
    /// but a restart would load an empty file.
    pub fn is_in_first_rewrite(&self) -> bool {
        let is_set = |name| self.field(name) == Some("1");
        is_set("aof_enabled")
            && (is_set("aof_rewrite_in_progress") || is_set("aof_rewrite_scheduled"))
            && self.field_number("aof_base_size") == Some(0)
    }

    /// Whether the `confirm` option could work on this primary, provided that the ACL permits its
    /// commands.
    pub fn supports_confirm(&self) -> bool {
        self.as_read_by_clients().has_confirm_fields()
            && self.wait_error.as_ref().is_none_or(is_denial)
    }

    pub fn hides_uptime(&self) -> bool {
        !self.info.contains_key("uptime_in_seconds")
    }

    /// Whether a new client cannot tell how old the data is, and so may wait out a restart delay of
    /// its own.
    pub fn hides_age(&self) -> bool {
        self.hides_uptime() || self.refuses_time
    }
}

/// The user as whom a suggested command that changes the server should run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub enum Administrator {
    /// The user in the node's address.
    #[default]
    Client,
    /// The `default` user. This is a guess, used if the user in the address lacks the permissions.
    Default { has_password: bool },
}

/// Why a server could not be probed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub enum ProbeError {
    Unreachable(String),
    /// The server or a proxy has answered a new connection with an error that does not concern the
    /// login.
    Rejected(String, #[cfg_attr(test, serde(with = "super::tests::recording"))] NodeFault),
    /// The server has replied to short commands, but not to one with a long reply.
    Stalled(String),
    Denied(String),
    /// The address names a replicated group or a Sentinel, and no usable primary was found.
    NoPrimary(#[cfg_attr(test, serde(with = "super::tests::recording"))] ServerMessage),
}

/// A server's clock compared with the local clock. Times are in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct Clock {
    /// Positive if the server is ahead of the local wall clock.
    pub offset: f64,
    /// The relative difference in rate: 0.01 means that the server's clock runs 1 % faster.
    pub drift: f64,
    /// The measurement error of `offset`.
    pub uncertainty: f64,
    /// The measurement error of `drift`.
    pub rate_uncertainty: f64,
}

/// Whether the server closes each new connection after this error.
pub fn rejects_connections(fault: NodeFault) -> bool {
    matches!(fault, NodeFault::ProtectedMode | NodeFault::TooManyClients)
}

/// Whether the user lacks a permission for the command that was sent.
pub fn is_denial(error: &ServerMessage) -> bool {
    matches!(error.fault(), NodeFault::Denied(denial) if denial != Denial::InScript)
}

/// Whether the command does not exist, for example because it was renamed.
pub fn is_unknown(error: &ServerMessage) -> bool {
    error.fault() == NodeFault::UnknownCommand
}

/// Whether the server's state keeps it from writing, whoever asks.
pub fn stops_writes(error: &ServerMessage) -> bool {
    error.fault().stops_all_writes()
}
