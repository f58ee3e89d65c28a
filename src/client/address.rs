//! Node addresses as the public API takes them.

use crate::client::error::BuildError;
use crate::node::Address;

/// A node's address: a URL, or connection info of the `redis` crate, for instance with TLS certificates of your own.
pub trait IntoNode {
    /// Checks the address.
    ///
    /// # Errors
    ///
    /// [`BuildError::MalformedUrl`], [`BuildError::TlsNotCompiled`].
    fn into_node(self) -> Result<NodeAddress, BuildError>;
}

/// A checked address of a node. It shows no password.
#[derive(Clone, Debug)]
pub struct NodeAddress(Address);

impl IntoNode for &str {
    fn into_node(self) -> Result<NodeAddress, BuildError> {
        Ok(NodeAddress(Address::parse(self)?))
    }
}

impl IntoNode for String {
    fn into_node(self) -> Result<NodeAddress, BuildError> {
        self.as_str().into_node()
    }
}

impl IntoNode for &String {
    fn into_node(self) -> Result<NodeAddress, BuildError> {
        self.as_str().into_node()
    }
}

/// Lets `nodes` take a borrowed list: `nodes(&["redis://…", "redis://…"])`.
impl IntoNode for &&str {
    fn into_node(self) -> Result<NodeAddress, BuildError> {
        (*self).into_node()
    }
}

impl IntoNode for redis::ConnectionInfo {
    fn into_node(self) -> Result<NodeAddress, BuildError> {
        Ok(NodeAddress(Address::new(self)?))
    }
}

impl IntoNode for NodeAddress {
    fn into_node(self) -> Result<NodeAddress, BuildError> {
        Ok(self)
    }
}

impl NodeAddress {
    pub(super) fn address(&self) -> &Address {
        &self.0
    }

    pub(super) fn into_address(self) -> Address {
        self.0
    }

    #[cfg(feature = "testing")]
    pub(crate) fn memory(server: std::sync::Arc<crate::node::memory::Server>) -> Self {
        Self(Address::Memory(server))
    }
}
