//! What `redquorum doctor` shares with the client, so that it examines a server as a client meets
//! it. Not a public interface.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, ConnectionInfo, RedisResult};

use super::builder::RedlockBuilder;
use crate::client::Redlock;
use crate::client::error::BuildError;
use crate::client::nodes::address::NodeAddress;
pub use crate::node::faults::cure_for;
use crate::node::redis::{
    Asker, Sampler, ask_all, diagnose_address, diagnostic_connection, permission_probes,
    resolve_primaries,
};
pub use crate::node::redis::{
    Info, LedgerRemoval, OLDEST_REDIS, is_needed_by_ledger, lone_user, lost_features, with_hash_tag,
};
pub use crate::protocol::lock::message::{Denial, Explanation, NodeFault, ServerMessage};
pub use crate::registry::can_evict;
pub use crate::runtime::lease::cause::{Cause, CauseKind};

/// What one Sentinel or cluster seed says.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct SeedReport {
    pub seed: String,
    /// The primary that it names, spelled alike for all seeds that agree, or why it names none.
    pub primary: Result<String, String>,
    /// The cause, if it names none.
    pub fault: Option<NodeFault>,
    /// Whether it tells its configuration epoch or its cluster node ID.
    pub is_verifiable: bool,
    /// A Sentinel's `down-after-milliseconds`.
    pub down_after: Option<Duration>,
    /// A Sentinel's quorum, and how many Sentinels it knows.
    pub quorum: Option<(u64, u64)>,
    /// Whether a Sentinel flags the primary `s_down`.
    pub sees_primary_down: bool,
}

impl NodeAddress {
    /// The default restart delay of a client with this node and this longest TTL.
    #[doc(hidden)]
    pub fn default_restart_delay(&self, max_ttl: Duration) -> Duration {
        if self.is_group() { max_ttl.max(crate::config::GROUP_RESTART_DELAY) } else { max_ttl }
    }

    /// Whether the address sets `confirm`, even to 0.
    #[doc(hidden)]
    pub fn has_confirm(&self) -> bool {
        self.address().topology().is_some_and(|topology| topology.confirm.is_some())
    }

    /// Whether the address names Sentinels or cluster nodes, instead of the server itself.
    #[doc(hidden)]
    pub fn has_seeds(&self) -> bool {
        self.address().topology().is_some_and(|topology| topology.discovery.is_some())
    }

    /// Whether the address has `mode=test`.
    #[doc(hidden)]
    pub fn is_test(&self) -> bool {
        self.address().is_test()
    }

    /// The character with which a further option is appended to the address.
    #[doc(hidden)]
    pub fn option_separator(&self) -> char {
        self.address().option_separator()
    }
}

impl Redlock {
    /// Names `mode=test` with its risk, if all nodes are on this machine and lack that option.
    #[doc(hidden)]
    pub fn test_mode_advice(&self) -> Option<String> {
        self.epoch().test_mode_advice()
    }
}

impl RedlockBuilder {
    /// Fails if an input that was read when it was given, such as a certificate, is unusable. It
    /// needs no nodes.
    #[doc(hidden)]
    pub fn check_inputs(&self) -> Result<(), BuildError> {
        self.error.clone().map_or(Ok(()), Err)
    }

    /// Connects to a server of `node` with this builder's TLS settings. The connection ends once it
    /// has received 36 MiB, and cuts a string of more than 32 MiB short.
    #[doc(hidden)]
    pub async fn diagnostic_connection(
        &self,
        node: &NodeAddress,
        info: ConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> RedisResult<MultiplexedConnection> {
        diagnostic_connection(&self.config.connection, node.address().as_redis(), info, config)
            .await
    }

    /// Whether the address of `info` also leads to another server than that of the `established`
    /// connection. `None` if that could not be checked.
    #[doc(hidden)]
    pub async fn leads_to_several_servers(
        &self,
        node: &NodeAddress,
        info: &ConnectionInfo,
        established: &MultiplexedConnection,
        timeout: Duration,
    ) -> Option<bool> {
        let login = &node.address().as_redis()?.with_info(info.clone());
        let sampler = Sampler {
            options: &self.config.connection,
            login,
            prefix: &self.config.prefix,
            timeout,
        };
        diagnose_address(sampler, established).await
    }

    /// Asks every seed of `node`, with the password of `info`.
    #[doc(hidden)]
    pub async fn diagnose_seeds(
        &self,
        node: &NodeAddress,
        info: &ConnectionInfo,
        timeout: Duration,
    ) -> Vec<SeedReport> {
        let Some(mut address) = node.address().as_redis().cloned() else { return Vec::new() };
        if let Some(password) = info.redis_settings().password() {
            address = address.with_credentials(None, password);
        }

        let asker = Asker {
            address: &address,
            options: &self.config.connection,
            prefix: &self.config.prefix,
            timeout,
        };
        let mut seeds = ask_all(asker).await;
        let _ = tokio::time::timeout(timeout, resolve_primaries(&mut seeds)).await;

        let primaries: Vec<_> =
            seeds.iter().filter_map(|seed| Some(&seed.reply()?.primary)).collect();
        let reports = seeds.iter().filter_map(|seed| {
            let primary = match seed.result.as_ref()? {
                Ok(reply) => {
                    let first = primaries.iter().find(|primary| ***primary == reply.primary)?;
                    Ok(address.redact(&first.to_string()).to_string())
                }
                Err(failed) => Err(failed.reason.to_string()),
            };
            Some(SeedReport {
                seed: seed.server.to_string(),
                primary,
                fault: seed.result.as_ref()?.as_ref().err().map(|failed| failed.reason.fault()),
                is_verifiable: seed
                    .reply()
                    .is_some_and(|reply| reply.epoch.is_some() || reply.id.is_some()),
                down_after: seed.reply().and_then(|reply| reply.down_after),
                quorum: seed.reply().and_then(|reply| reply.quorum),
                sees_primary_down: seed.reply().is_some_and(|reply| reply.sees_primary_down),
            })
        });
        reports.collect()
    }

    /// A harmless command for each permission that a client needs, with that permission's name.
    #[doc(hidden)]
    pub fn permission_probes(&self, client_name: &str) -> Vec<(&'static str, Cmd)> {
        permission_probes(&self.config.prefix, client_name)
    }
}
