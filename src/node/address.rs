//! A node's address, which names either a Redis server or an in-memory one.

use std::sync::Arc;

#[cfg(feature = "testing")]
use super::memory::Server;
use super::redis::address;
use super::topology::Topology;
use crate::clock::Clock;

/// A validated node address. Its `Debug` output has no credentials.
#[derive(Clone, Debug)]
pub(crate) enum Address {
    /// A Redis-compatible server.
    Redis(Box<address::Address>),
    /// A server in memory.
    #[cfg(feature = "testing")]
    Memory(Arc<Server>),
}

impl Address {
    /// The address of a real server; `None` for an in-memory one.
    pub(crate) fn as_redis(&self) -> Option<&address::Address> {
        match self {
            Self::Redis(address) => Some(address),
            #[cfg(feature = "testing")]
            Self::Memory(_) => None,
        }
    }

    /// The character that appends an option to this address.
    pub(crate) fn option_separator(&self) -> char {
        self.as_redis().map_or('?', address::Address::option_separator)
    }

    /// The node's replication settings; `None` for an in-memory server.
    pub(crate) fn topology(&self) -> Option<&Topology> {
        self.as_redis().map(address::Address::topology)
    }

    /// Whether the address has `mode=test`.
    pub(crate) fn is_test(&self) -> bool {
        self.topology().is_some_and(|topology| topology.is_test)
    }

    /// The address, without secrets.
    pub(crate) fn name(&self) -> Arc<str> {
        match self {
            Self::Redis(address) => address.name().clone(),
            #[cfg(feature = "testing")]
            Self::Memory(server) => server.name().clone(),
        }
    }

    /// Whether both addresses refer to the same database on the same server.
    pub(crate) fn has_same_keys(&self, other: &Self) -> bool {
        let same_database = match (self, other) {
            (Self::Redis(mine), Self::Redis(theirs)) => mine.database() == theirs.database(),
            #[cfg(feature = "testing")]
            _ => true,
        };
        same_database && self.is_same_server(other) && !self.may_be_routed_apart(other)
    }

    /// Whether both addresses have one host and port, but different TLS names. They can then lead
    /// to one server or, through a gateway, to two.
    pub(crate) fn may_be_routed_apart(&self, other: &Self) -> bool {
        let (Some(mine), Some(theirs)) = (self.as_redis(), other.as_redis()) else { return false };
        mine.is_same_server(theirs) && !mine.has_same_tls_name(theirs)
    }

    /// Whether both addresses have the same server, database, transport and credentials.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Redis(mine), Self::Redis(theirs)) => mine.is_same(theirs),
            #[cfg(feature = "testing")]
            _ => self.has_same_keys(other),
        }
    }

    /// The in-memory server's clock, which its clients must share. `None` for a real server.
    pub(crate) fn clock(&self) -> Option<Clock> {
        match self {
            Self::Redis(_) => None,
            #[cfg(feature = "testing")]
            Self::Memory(server) => Some(server.clock()),
        }
    }

    /// A seed for the next client of an in-memory server. `None` for a real server.
    pub(crate) fn next_seed(&self) -> Option<u64> {
        match self {
            Self::Redis(_) => None,
            #[cfg(feature = "testing")]
            Self::Memory(server) => Some(server.next_seed()),
        }
    }

    /// Whether this is a real server and not an in-memory one.
    pub(crate) fn is_remote(&self) -> bool {
        self.as_redis().is_some()
    }

    /// Whether both addresses name the same server. Host names are compared without resolving them.
    pub(crate) fn is_same_server(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Redis(mine), Self::Redis(theirs)) => mine.is_same_server(theirs),
            #[cfg(feature = "testing")]
            (Self::Memory(mine), Self::Memory(theirs)) => mine.is_same(theirs),
            #[cfg(feature = "testing")]
            _ => false,
        }
    }
}
