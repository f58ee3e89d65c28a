//! Asks one Sentinel or cluster node for a group's primary.
//!
//! The `redis` crate's own Sentinel and cluster clients are not used, because they bypass the
//! limits on replies and resend commands to other servers.
//!
//! # While DNS is down
//!
//! The rules for a server's last address also hold for a primary that a group announces by name,
//! and for the names of Sentinels and cluster seeds. A seed at its last address votes only if its
//! `run_id` is unchanged. But the same process may have joined another cluster, so it counts in
//! full only when it confirms the client's last primary. A cluster seed can name no other: the
//! client then learns of a failover from the replicas that it remembers. A Sentinel can name
//! another, but does not count towards a majority for it.
//!
//! Two gaps remain while DNS is down:
//!
//! - **The seed was the last primary itself,** and joins another cluster in which it owns the
//!   locks' slot. If it keeps its node ID, it still confirms itself. The client then locks in the
//!   other cluster, so a lock can have two holders, even with `confirm`. Stop a server before you
//!   reuse it.
//! - **The only seed is the primary, and the cluster announces another name for it.** Two replicas
//!   can decide the search before the seed replies. The client has no last address for the name
//!   that they report, so it can lose its locks. Give the seeds by the names that the cluster
//!   announces.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use redis::{Cmd, RedisError, RedisResult, Value};

use crate::config::ConnectionOptions;
use crate::node::redis::address::Address;
use crate::node::redis::connect::open_brief;
use crate::node::redis::failure::Failed;
use crate::node::redis::names;
use crate::node::redis::probe::info::Info;
use crate::node::redis::query::{Response, command, is_unknown_command, query_some_unproven};
use crate::node::topology::{Endpoint, Sentinel};
use crate::protocol::lock::message::NodeFault;
use crate::protocol::nodes::attempt::{Event, Location};
use crate::protocol::nodes::restart::Id;

/// A seed or a primary.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) endpoint: Endpoint,
    /// Where to connect. Empty if the host is a name that has not been resolved.
    pub(crate) addresses: Vec<SocketAddr>,
    /// Whether its host name also resolves to other servers.
    is_one_of_several: bool,
    /// Its cluster node ID. This is known only for a seed that reported itself as the primary.
    id: Option<Id>,
    /// The run ID that a connection must find. It is set if `addresses` come from memory, since the
    /// name did not resolve.
    pub(crate) required_run: Option<Id>,
}

impl Server {
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        let address = endpoint.host.parse().ok().map(|ip| SocketAddr::new(ip, endpoint.port));
        Self {
            addresses: address.into_iter().collect(),
            endpoint,
            is_one_of_several: false,
            id: None,
            required_run: None,
        }
    }

    /// Groups a host name's addresses into servers. One IPv4 and one IPv6 address are treated as a
    /// single dual-stack server, which must not vote twice.
    pub(super) fn behind(endpoint: &Endpoint, addresses: Vec<SocketAddr>) -> Vec<Self> {
        let ipv4 = addresses.iter().filter(|address| address.is_ipv4()).count();
        let is_one_of_several = ipv4 > 1 || addresses.len() - ipv4 > 1;
        let server =
            |addresses| Self { addresses, is_one_of_several, ..Self::new(endpoint.clone()) };
        if is_one_of_several {
            addresses.into_iter().map(|address| server(vec![address])).collect()
        } else {
            vec![server(addresses)]
        }
    }

    /// Makes this server the destination of a connection attempt.
    pub(crate) fn found(&self, is_lookup_running: bool) -> Event {
        let location = match self.required_run {
            Some(run) => Location::Remembered(self.addresses.clone(), run),
            None if self.addresses.is_empty() => Location::Unknown { is_lookup_running },
            None => Location::Known(self.addresses.clone()),
        };
        Event::Found(self.to_string().into(), location)
    }

    /// The command that reads a seed's run ID. Only a seed with a host name may have to be
    /// recognised later.
    fn run_query(&self) -> Option<Cmd> {
        self.endpoint.host.parse::<IpAddr>().is_err().then(|| command!("INFO", "server"))
    }

    pub(super) fn shares_address(&self, other: &Self) -> bool {
        self.addresses.iter().any(|address| other.addresses.contains(address))
    }

    /// An endpoint that identifies this server alone: its IP address if the host name is shared.
    pub(crate) fn own_endpoint(&self) -> Endpoint {
        match self.addresses.first().filter(|_| self.is_one_of_several) {
            Some(address) => Endpoint { host: address.ip().to_string(), port: address.port() },
            None => self.endpoint.clone(),
        }
    }
}

/// Servers are equal if they share an IP address, since seeds may name one server differently. They
/// are also equal if they share a host and port and no cluster ID contradicts it, since every proxy
/// of a hosted cluster claims to own the slot.
impl PartialEq for Server {
    fn eq(&self, other: &Self) -> bool {
        let have_other_ids = self.id.zip(other.id).is_some_and(|(mine, theirs)| mine != theirs);
        self.shares_address(other) || (self.endpoint == other.endpoint && !have_other_ids)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.own_endpoint().fmt(f)
    }
}

/// A seed's reply. A field is `None` if it does not apply, or the seed does not report it.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) primary: Server,
    /// A Sentinel's configuration epoch for the group.
    pub(crate) epoch: Option<u64>,
    /// How long a Sentinel takes to declare the primary down.
    pub(crate) down_after: Option<Duration>,
    /// The Sentinel quorum for declaring the primary down, and the number of Sentinels that this
    /// one knows, including itself.
    pub(crate) quorum: Option<(u64, u64)>,
    /// Whether a Sentinel flags the primary as down.
    pub(crate) sees_primary_down: bool,
    /// A cluster node's own ID.
    pub(crate) id: Option<Id>,
    /// A remembered replica's present and previous replication ID.
    pub(crate) histories: [Option<Arc<str>>; 2],
    /// The seed's run ID.
    pub(crate) run: Option<Id>,
}

/// The settings for querying one node's seeds.
#[derive(Clone, Copy)]
pub(crate) struct Asker<'a> {
    /// The node's address, with the current credentials.
    pub(crate) address: &'a Address,
    pub(crate) options: &'a ConnectionOptions,
    pub(crate) prefix: &'a [u8],
    /// Applies separately to the DNS lookup and to the seed's reply.
    pub(crate) timeout: Duration,
}

impl Asker<'_> {
    pub(super) async fn ask(self, seed: &Server, is_configured: bool) -> Result<Reply, Failed> {
        let discovery = self.address.topology().discovery.as_ref();
        let asked = async {
            match discovery.and_then(|discovery| discovery.sentinel.as_ref()) {
                Some(sentinel) => self.ask_sentinel(seed, sentinel).boxed().await,
                None => self.ask_cluster(seed, is_configured).boxed().await,
            }
        };
        let timed_out = |_| Err(Failed::away(format!("no reply within {:?}", self.timeout)));
        let result = tokio::time::timeout(self.timeout, asked).await.unwrap_or_else(timed_out);
        match result {
            _ if seed.required_run.is_none() => result,
            Ok(reply) if reply.run == seed.required_run => Ok(reply),
            // An error may be a stranger's too.
            _ => Err(not_at_last_address()),
        }
    }

    /// Queries a Sentinel. If it requires a password and none is configured for it, retries with
    /// the data servers' credentials.
    async fn ask_sentinel(self, seed: &Server, sentinel: &Sentinel) -> Result<Reply, Failed> {
        let ask = async |login: &Address| {
            let questions = ["GET-MASTER-ADDR-BY-NAME", "MASTER"];
            let [primary, state] =
                questions.map(|question| Some(command!("SENTINEL", question, &sentinel.group)));
            let [primary, state, server] =
                self.send(seed, login, [primary, state, seed.run_query()]).boxed().await?;
            RedisResult::Ok((primary.unwrap_or(Ok(Value::Nil))?, value(state), value(server)))
        };

        let mut login =
            self.address.with_login(sentinel.user.as_deref(), sentinel.password.as_deref());
        let mut replies = ask(&login).await;
        if replies.as_ref().is_err_and(|error| error.code() == Some("NOAUTH"))
            && self.address.has_password()
        {
            let (user, password) = self.address.credentials();
            login = self.address.with_login(user, password);
            replies = ask(&login).await;
        }
        let (primary, state, server) =
            replies.map_err(|error| sentinel_failure(&error, &login, sentinel))?;

        if primary == Value::Nil {
            let listed =
                self.send(seed, &login, [Some(command!("INFO", "sentinel"))]).boxed().await;
            let info = Info::of([&value(listed.ok().and_then(|[listed]| listed))], &login);
            let known = if info.groups.is_empty() {
                String::new()
            } else {
                format!(", only {}", info.groups.join(", "))
            };
            return Err(Failed::misconfigured(format!(
                "it monitors no group named {}{known}",
                sentinel.group
            )));
        }

        let primary = redis::from_redis_value::<(String, u16)>(primary)
            .ok()
            .and_then(|(host, port)| Endpoint::new(&host, port))
            .ok_or_else(|| Failed::refused("its reply is not a host and a port".into()))?;
        let state: HashMap<String, String> = redis::from_redis_value(state).unwrap_or_default();
        let number = |field: &str| state.get(field)?.parse::<u64>().ok();
        Ok(Reply {
            primary: Server::new(primary),
            epoch: number("config-epoch"),
            down_after: number("down-after-milliseconds").map(Duration::from_millis),
            quorum: number("quorum")
                .zip(number("num-other-sentinels").map(|others| others.saturating_add(1))),
            sees_primary_down: state
                .get("flags")
                .is_some_and(|flags| flags.split(',').any(|flag| flag == "s_down")),
            id: None,
            histories: Default::default(),
            run: Info::of([&server], self.address).run(),
        })
    }

    /// Finds the slot's owner by reading the marker key: the owner replies, and every other node
    /// redirects to it.
    async fn ask_cluster(self, seed: &Server, is_configured: bool) -> Result<Reply, Failed> {
        let failed = |error| Failed::of(&error, self.address, true);
        let questions = [
            Some(command!("GET", names::marker(self.prefix))),
            Some(command!("CLUSTER", "MYID")),
            (!is_configured).then(|| command!("INFO", "replication")),
            seed.run_query(),
        ];
        let [marker, id, replication, server] =
            self.send(seed, self.address, questions).boxed().await.map_err(failed)?;

        let id = match value(id) {
            Value::BulkString(id) => Some(Id::of(&id)),
            _ => None,
        };
        let primary = match marker {
            Some(Err(error)) if !matches!(error.code(), Some("ASK" | "WRONGTYPE")) => {
                redirect(&error, seed).ok_or_else(|| failed(error))?
            }
            _ => Server { id, ..seed.clone() },
        };
        let info = Info::of([&value(replication)], self.address);
        Ok(Reply {
            primary,
            epoch: None,
            down_after: None,
            quorum: None,
            sees_primary_down: false,
            id,
            histories: [info.replication, info.former],
            run: Info::of([&value(server)], self.address).run(),
        })
    }

    /// Opens a new connection to `seed`, and sends the commands in one round trip.
    pub(super) async fn send<const N: usize>(
        self,
        seed: &Server,
        login: &Address,
        commands: [Option<Cmd>; N],
    ) -> RedisResult<[Option<Response>; N]> {
        let mut connected =
            open_brief(self.options, &login.at(&seed.endpoint), &seed.addresses).boxed().await?;
        let replies = connected.io.run(query_some_unproven(&connected.connection, commands)).await;
        replies.map_err(|error| connected.first_error.explain(error))
    }
}

/// The reply to an optional command; nil if it failed or was not sent.
fn value(response: Option<Response>) -> Value {
    response.and_then(Result::ok).unwrap_or(Value::Nil)
}

/// The failure of a seed whose name does not resolve, and which cannot be recognised at its last
/// address.
pub(super) fn not_at_last_address() -> Failed {
    Failed::unresolved("the seed was not found at its last address")
}

fn sentinel_failure(error: &RedisError, login: &Address, sentinel: &Sentinel) -> Failed {
    if is_unknown_command(error) {
        return Failed::misconfigured(
            "it is not a Sentinel; those usually listen on port 26379".into(),
        );
    }
    let failed = Failed::of(error, login, true);
    let hint = match sentinel.password {
        _ if failed.reason.fault() != NodeFault::LoginRefused => "",
        None => "; a Sentinel's own are set with sentinel_user and sentinel_pass",
        Some(_) => {
            "; the Sentinel got sentinel_user and sentinel_pass: correct them, or remove them if \
             it needs none"
        }
    };
    Failed { reason: failed.reason.reworded(format!("{}{hint}", failed.reason)), ..failed }
}

/// The target of a `MOVED` error from the server `from`.
pub(crate) fn redirect(error: &RedisError, from: &Server) -> Option<Server> {
    let (_slot, target) =
        error.detail().filter(|_| error.code() == Some("MOVED"))?.split_once(' ')?;
    Endpoint::announced(target, &from.own_endpoint().host).map(Server::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tcp_addresses_announced_by_seeds_are_used() {
        let from = Server::new(Endpoint::new("a", 1).unwrap());
        for (reply, target) in [
            ("MOVED 3999 10.0.0.2:6381", Some("10.0.0.2:6381")),
            ("MOVED 3999 ::1:6381", Some("[::1]:6381")),
            ("MOVED 3999 :6381", Some("a:6381")),
            ("MOVED 3999 ?:6381", None),
            ("MOVED 3999 /run/redis.sock:1", None),
            ("MOVED 3999 b:0", None),
            ("ASK 3999 b:1", None),
        ] {
            let parsed = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes());
            let error = parsed.and_then(Value::extract_error).unwrap_err();
            assert_eq!(
                redirect(&error, &from).map(|it| it.to_string()).as_deref(),
                target,
                "{reply}"
            );
        }
    }

    #[test]
    fn a_dual_stack_host_is_one_server() {
        let servers = |addresses: &[&str]| {
            let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
            let servers = Server::behind(&Endpoint::new("a", 1).unwrap(), addresses);
            servers.iter().map(Server::to_string).collect::<Vec<_>>()
        };
        assert_eq!(servers(&["10.0.0.1:1", "[::1]:1"]), ["a:1"]);
        assert_eq!(servers(&["10.0.0.1:1", "10.0.0.2:1"]), ["10.0.0.1:1", "10.0.0.2:1"]);
        assert_eq!(servers(&["[::1]:1", "[::2]:1"]), ["[::1]:1", "[::2]:1"]);
        assert_eq!(servers(&["10.0.0.1:1"]), ["a:1"]);
    }

    #[test]
    fn servers_are_equal_by_address_or_by_name_unless_their_ids_differ() {
        let server = |host, address: &str, id: Option<&[u8]>| Server {
            addresses: vec![address.parse().unwrap()],
            id: id.map(Id::of),
            ..Server::new(Endpoint::new(host, 1).unwrap())
        };
        for (other, expected) in [
            (server("b", "10.0.0.1:1", Some(b"y")), true),
            (server("b", "10.0.0.2:1", None), false),
            (server("a", "10.0.0.2:1", None), true),
            (server("a", "10.0.0.2:1", Some(b"x")), true),
            (server("a", "10.0.0.2:1", Some(b"y")), false),
        ] {
            assert_eq!(server("a", "10.0.0.1:1", Some(b"x")) == other, expected, "{other:?}");
        }
    }

    #[test]
    fn a_sentinels_credentials_are_mentioned_only_if_it_rejected_them() {
        let login = Address::parse("redis://192.0.2.1").unwrap();
        let sentinel = Sentinel { group: "locks".into(), user: None, password: None };
        for (reply, expected) in
            [("NOAUTH Authentication required.", true), ("LOADING the dataset", false)]
        {
            let parsed = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes());
            let failed = sentinel_failure(
                &parsed.and_then(Value::extract_error).unwrap_err(),
                &login,
                &sentinel,
            );
            assert_eq!(failed.reason.contains("sentinel_pass"), expected, "{}", failed.reason);
        }
    }
}
