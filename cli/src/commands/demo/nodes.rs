//! The demo's nodes, with fault injection.
//!
//! Real servers are never stopped or reconfigured: each gets a local proxy that injects the faults.

use std::cell::Cell;
use std::error::Error;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, RedisResult, Value};
use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{NodeAddress, Redlock, RedlockBuilder};

use crate::client::quorum::majority;
use crate::config::endpoint::Endpoint;
use crate::proxy::{Mode, Proxy};

/// The simulated latency of an in-memory node.
const LATENCY: Duration = Duration::from_millis(1);

/// The timeout for direct queries to a server. The `redis` crate's default is too short for a busy
/// machine.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The clients' connect timeout. A proxy does not respond while it checks which user has connected,
/// which can take seconds. With the default of 2 s, a client would reconnect and start another such
/// check.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// All nodes of the demo.
pub struct Nodes {
    nodes: Vec<Node>,
    /// Set if the nodes are in memory.
    cluster: Option<MemoryCluster>,
}

/// One node, which can be made to fail.
pub enum Node {
    Memory(MemoryNode),
    Real(Box<Server>),
}

/// A real server behind a proxy.
pub struct Server {
    info: ConnectionInfo,
    /// The proxy's address, with the server's login and options.
    proxied: NodeAddress,
    proxy: Proxy,
    /// The connection for direct queries. It is reused because closed connections linger in the
    /// kernel's socket table, which slows down the proxies' peer checks.
    direct: Cell<Option<MultiplexedConnection>>,
}

impl Nodes {
    /// Five nodes in memory.
    pub fn in_memory() -> Self {
        let cluster = MemoryCluster::new(5);
        let nodes = cluster.nodes().iter().cloned().map(Node::Memory).collect::<Vec<_>>();
        nodes.iter().for_each(Node::heal);
        Self { nodes, cluster: Some(cluster) }
    }

    /// The servers at these addresses, each behind a proxy.
    pub async fn real(addresses: &[(NodeAddress, Endpoint)]) -> Result<Self, Box<dyn Error>> {
        let mut nodes = Vec::with_capacity(addresses.len());
        for (address, endpoint) in addresses {
            let info = endpoint.info.clone();
            let ConnectionAddr::Tcp(host, port) = info.addr() else {
                return Err("its fault proxies support only plain redis:// addresses".into());
            };
            let proxy = Proxy::start(format!("{host}:{port}"), Mode::Pass).await?;
            let proxied = address.through_local_port(info.clone(), proxy.port());
            nodes.push(Node::Real(Box::new(Server {
                info,
                proxied,
                proxy,
                direct: Cell::default(),
            })));
        }
        Ok(Self { nodes, cluster: None })
    }

    /// A client builder for these nodes.
    pub fn builder(&self) -> RedlockBuilder {
        if let Some(cluster) = &self.cluster {
            return cluster.builder();
        }
        let builder = Redlock::builder()
            .on_current_runtime()
            .without_restart_delay()
            .connect_timeout(CONNECT_TIMEOUT);
        self.nodes.iter().fold(builder, |builder, node| match node {
            Node::Real(server) => builder.node(&server.proxied),
            Node::Memory(_) => builder,
        })
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn quorum(&self) -> usize {
        majority(self.len())
    }

    /// The last `count` nodes.
    pub fn last(&self, count: usize) -> &[Node] {
        &self.nodes[self.len() - count..]
    }

    /// Removes all injected faults.
    pub fn heal(&self) {
        self.nodes.iter().for_each(Node::heal);
    }

    /// The number of nodes that have this key, whether or not the clients can reach them.
    pub async fn count(&self, key: &[u8]) -> RedisResult<usize> {
        let mut count = 0;
        for node in &self.nodes {
            count += usize::from(match node {
                Node::Memory(node) => node.holder(key).is_some(),
                Node::Real(server) => server.query("GET", key).await? != Value::Nil,
            });
        }
        Ok(count)
    }

    /// Deletes a key from every server that can be reached.
    pub async fn remove(&self, key: &str) {
        for node in &self.nodes {
            if let Node::Real(server) = node {
                let _ = server.query("DEL", key.as_bytes()).await;
            }
        }
    }
}

impl Node {
    /// Makes the node keep its connections open but execute nothing, until [`Self::heal`].
    pub fn hang(&self) {
        match self {
            Self::Memory(node) => node.hang(),
            Self::Real(server) => server.proxy.set(Mode::Hold),
        }
    }

    /// Makes the node execute commands but drop their replies.
    pub fn lose_replies(&self) {
        match self {
            Self::Memory(node) => node.lose_replies(),
            Self::Real(server) => server.proxy.set(Mode::DropReplies),
        }
    }

    /// Makes the node close its connections and refuse new ones.
    pub fn go_down(&self) {
        match self {
            Self::Memory(node) => node.crash(),
            Self::Real(server) => server.proxy.set(Mode::Refuse),
        }
    }

    fn heal(&self) {
        match self {
            Self::Memory(node) => {
                node.heal();
                node.delay(LATENCY);
            }
            Self::Real(server) => server.proxy.set(Mode::Pass),
        }
    }
}

impl Server {
    /// Sends a command directly to the server, bypassing the proxy.
    async fn query(&self, command: &str, key: &[u8]) -> RedisResult<Value> {
        let mut command = redis::cmd(command);
        command.arg(key);
        // Try the existing connection first, and reconnect if the server has closed it.
        if let Some(mut kept) = self.direct.take()
            && let Ok(value) = command.query_async(&mut kept).await
        {
            self.direct.set(Some(kept));
            return Ok(value);
        }
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(QUERY_TIMEOUT))
            .set_response_timeout(Some(QUERY_TIMEOUT));
        let client = redis::Client::open(self.info.clone())?;
        let mut connection = client.get_multiplexed_async_connection_with_config(&config).await?;
        self.direct.set(Some(connection.clone()));
        command.query_async(&mut connection).await
    }
}
