//! What `redquorum doctor` shares with the client, so that it examines a server as a client meets it. Not a public interface.

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, ConnectionInfo, RedisResult};

use crate::client::builder::RedlockBuilder;
use crate::node::redis::{diagnostic_connection, permission_probes};

impl RedlockBuilder {
    /// Connects with this builder's TLS settings. The connection ends once it has received 4 MiB.
    #[doc(hidden)]
    pub async fn diagnostic_connection(
        &self,
        info: ConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> RedisResult<MultiplexedConnection> {
        diagnostic_connection(&self.config.connection, info, config).await
    }

    /// A harmless command for each permission that a client needs, with that permission's name.
    #[doc(hidden)]
    pub fn permission_probes(&self, client_name: &str) -> Vec<(&'static str, Cmd)> {
        permission_probes(&self.config.prefix, client_name)
    }
}
