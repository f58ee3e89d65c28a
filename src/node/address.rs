//! The address of a node of any kind.

use std::sync::Arc;

#[cfg(feature = "testing")]
use super::memory::Server;
use super::redis::address::{self, AddressError};
use super::topology::Topology;
use crate::clock::Clock;

/// A checked address of a node. Shows no credentials.
#[derive(Clone, Debug)]
pub(crate) enum Address {
    /// A Redis-compatible server.
    Redis(Box<address::Address>),
    /// A server in memory.
    #[cfg(feature = "testing")]
    Memory(Arc<Server>),
}

impl Address {
    /// How it relates to replication; `None` for a server in memory.
    pub(crate) fn topology(&self) -> Option<&Topology> {
        match self {
            Self::Redis(address) => Some(address.topology()),
            #[cfg(feature = "testing")]
            Self::Memory(_) => None,
        }
    }

    /// The server at this URL.
    pub(crate) fn parse(url: &str) -> Result<Self, AddressError> {
        Ok(Self::Redis(Box::new(address::Address::parse(url)?)))
    }

    /// The server that the `redis` crate would connect to.
    pub(crate) fn new(info: ::redis::ConnectionInfo) -> Result<Self, AddressError> {
        Ok(Self::Redis(Box::new(address::Address::new(info)?)))
    }

    /// The address, without secrets.
    pub(crate) fn name(&self) -> Arc<str> {
        match self {
            Self::Redis(address) => address.name().clone(),
            #[cfg(feature = "testing")]
            Self::Memory(server) => server.name().clone(),
        }
    }

    /// Whether both lead to the same keys of one server.
    pub(crate) fn has_same_keys(&self, other: &Self) -> bool {
        let same_database = match (self, other) {
            (Self::Redis(mine), Self::Redis(theirs)) => mine.database() == theirs.database(),
            #[cfg(feature = "testing")]
            _ => true,
        };
        same_database && self.is_same_server(other)
    }

    /// Whether both lead to the same keys of one server, in the same way and with the same credentials.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Redis(mine), Self::Redis(theirs)) => mine.is_same(theirs),
            #[cfg(feature = "testing")]
            _ => self.has_same_keys(other),
        }
    }

    /// The clock that a client of this node has to use, if it is not the machine's.
    pub(crate) fn clock(&self) -> Option<Clock> {
        match self {
            Self::Redis(_) => None,
            #[cfg(feature = "testing")]
            Self::Memory(server) => Some(server.clock()),
        }
    }

    /// Whether it is reached by the network.
    pub(crate) fn is_remote(&self) -> bool {
        match self {
            Self::Redis(_) => true,
            #[cfg(feature = "testing")]
            Self::Memory(_) => false,
        }
    }

    /// Whether both lead to one server, as far as their addresses tell.
    pub(crate) fn is_same_server(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Redis(mine), Self::Redis(theirs)) => mine.is_same_server(theirs),
            #[cfg(feature = "testing")]
            (Self::Memory(mine), Self::Memory(theirs)) => Arc::ptr_eq(mine, theirs),
            #[cfg(feature = "testing")]
            _ => false,
        }
    }
}
