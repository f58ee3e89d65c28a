//! Examines the seeds and replicas of a node. The primary is examined like any other node.

use std::time::Duration;

use futures::future::join_all;
use redquorum::SeedReport;

use super::probe::{self, CONNECT_TIMEOUT};
use super::server::{ProbeError, ServerInfo};
use crate::config::Config;
use crate::config::endpoint::Endpoint;

/// The seeds and replicas of a node. Empty for a server without replicas.
#[derive(Clone, Debug, Default)]
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct Members {
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub seeds: Vec<SeedReport>,
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub replicas: Vec<(Endpoint, ServerInfo)>,
}

impl Members {
    pub async fn examine(config: &Config, endpoint: &Endpoint, primary: &ServerInfo) -> Self {
        let builder = config.settings();
        let timeout = config.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
        let replicas = primary.replicas().into_iter().map(async |(host, port)| {
            let mut replica = endpoint.at(&host, port);
            let mut server = probe::probe_with_timeout(&replica, config, Duration::ZERO).await;
            if server.error.is_some() {
                // The name comes from the primary's reply, which could contain the password.
                replica.name = endpoint.sanitize(&replica.name);
            } else if is_unrelated(&server, primary) {
                let why = "this address leads to a server outside the group".to_owned();
                server = ServerInfo {
                    error: Some(ProbeError::Unreachable(why)),
                    ..ServerInfo::default()
                };
            }
            (replica, server)
        });

        let seeds = async {
            if !endpoint.node.is_group() {
                return Vec::new();
            }
            builder.diagnose_seeds(&endpoint.node, &endpoint.info, timeout).await
        };

        let (seeds, replicas) = tokio::join!(seeds, join_all(replicas));
        Self { seeds, replicas }
    }

    /// Leaves out the replicas that are among `nodes`, so that their faults are reported once.
    pub fn except(mut self, nodes: &[ServerInfo]) -> Self {
        let is_node = |run: &str| nodes.iter().any(|node| node.field("run_id") == Some(run));
        self.replicas.retain(|(_, replica)| !replica.field("run_id").is_some_and(is_node));
        self
    }

    /// The replicas that could be examined.
    pub fn reachable(&self) -> impl Iterator<Item = (&Endpoint, &ServerInfo)> {
        let replicas = self.replicas.iter().filter(|(_, server)| server.error.is_none());
        replicas.map(|(endpoint, server)| (endpoint, server))
    }
}

/// Whether a replica's announced address leads to a server outside the group, as can happen behind
/// NAT or a tunnel. The replication ID is compared only after the initial synchronisation, before
/// which it differs anyway.
fn is_unrelated(replica: &ServerInfo, primary: &ServerInfo) -> bool {
    let field = |name: &str| replica.info.get(name).map(String::as_str);
    let has_other_history = replica.info.get("master_replid") != primary.info.get("master_replid");
    field("role") == Some("master")
        || (field("master_link_status") == Some("up") && has_other_history)
}
