//! Optional evidence for dating a term (rule G3): the primary's links to its replicas, and the
//! replicas' uptimes.
//!
//! Missing evidence is safe: the term is then assumed to have begun later.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, Value};

use super::seed::{Asker, Server};
use crate::node::redis::address::Address;
use crate::node::redis::connect::dns::Resolver;
use crate::node::redis::probe::info::Info;
use crate::node::redis::query::{Response, command, query};
use crate::node::redis::settings::Settings;
use crate::node::topology::Endpoint;
use crate::protocol::nodes::group::{ACK_TIMEOUT, Link};
use crate::protocol::nodes::restart::{Role, UPTIME_ROUNDING};

pub(super) fn list() -> Cmd {
    command!("CLIENT", "LIST", "TYPE", "replica")
}

/// Parses the reply to [`list`]. Returns `None` if any line is malformed, since the missing link
/// could be the newest.
pub(super) fn links(response: Response) -> Option<Vec<Link>> {
    let text = text(response)?;
    let link = |line| {
        Some(Link {
            id: field(line, "id")?.parse().ok()?,
            age: Duration::from_secs(field(line, "age")?.parse().ok()?)
                .saturating_sub(UPTIME_ROUNDING),
            // A replica that has finished synchronising would show `REPLCONF ACK` as its last
            // command.
            is_syncing: matches!(field(line, "cmd"), Some("sync" | "psync")),
        })
    };
    text.lines().map(link).collect()
}

/// Lower bounds for the uptimes of the primary's replicas that reply in time and have the
/// replication ID `history`.
pub(super) async fn uptimes(
    primary: &MultiplexedConnection,
    settings: &Settings,
    address: &Address,
    history: &str,
) -> Vec<Duration> {
    let limit = ACK_TIMEOUT.min(settings.stall_timeout() / 2);
    let is_discovered = address.topology().discovery.is_some();
    let is_verified = address.is_tls() && !address.is_insecure();
    let may_connect = async {
        is_discovered
            || is_verified
            || !address.has_password()
            || shares_network(primary, address).await
    };
    if tokio::time::timeout(limit, may_connect).await != Ok(true) {
        return Vec::new();
    }

    let replicas = settings.node_table.group(settings.node).replicas;
    let endpoints = replicas
        .iter()
        .filter(|it| it.is_in_sync())
        .filter_map(|it| Endpoint::announced(&it.address, ""));
    let asker =
        Asker { address, options: &settings.connection, prefix: &settings.prefix, timeout: limit };
    // Without discovery, a replica's certificate may only be valid for the node's host name, so try
    // that name too.
    let name = address.endpoint().filter(|_| is_verified && !is_discovered);
    let servers = endpoints.map(Server::new).flat_map(|replica| {
        let mut renamed = name.clone().map(Server::new);
        renamed.iter_mut().for_each(|server| server.addresses.clone_from(&replica.addresses));
        renamed.into_iter().chain([replica])
    });

    let queries = servers.map(|server| tokio::time::timeout(limit, info(asker, server)));
    let replies = join_all(queries).await.into_iter().flatten().flatten();

    // Deduplicate by run ID, because two addresses may lead to one server.
    let mut by_server = BTreeMap::new();
    for info in replies {
        if info.role == Some(Role::Replica)
            && info.replication.as_deref() == Some(history)
            && let (Some(run_id), Some(uptime)) = (info.run_id, info.uptime)
        {
            by_server.insert(run_id, uptime);
        }
    }
    by_server.values().map(|uptime| uptime.saturating_sub(UPTIME_ROUNDING)).collect()
}

/// Whether the replicas reach the primary at the same address as this client. Otherwise a proxy or
/// NAT lies in between, and the replicas' addresses may mean other machines here, which must not be
/// sent the password.
async fn shares_network(primary: &MultiplexedConnection, address: &Address) -> bool {
    let Some(name) = address.endpoint() else { return false };
    let own = Resolver::default().resolve(&name).boxed().await.unwrap_or_default();
    let Some(text) = query(primary, list()).await.ok().and_then(text) else { return false };
    let local = |line| field(line, "laddr")?.parse::<SocketAddr>().ok();
    !text.is_empty()
        && text.lines().all(|line| local(line).is_some_and(|local| own.contains(&local)))
}

async fn info(asker: Asker<'_>, replica: Server) -> Option<Info> {
    let sections = ["server", "replication"].map(|section| Some(command!("INFO", section)));
    let responses = asker.send(&replica, asker.address, sections).boxed().await.ok()?;
    Some(Info::of(responses.iter().flatten().flatten(), asker.address))
}

/// The text of a reply. Returns `None` if it ends in mid-line, which means that it was truncated.
fn text(response: Response) -> Option<String> {
    let text = match response.ok()? {
        Value::BulkString(bytes) => String::from_utf8(bytes).ok()?,
        Value::VerbatimString { text, .. } => text,
        _ => return None,
    };
    (text.is_empty() || text.ends_with('\n')).then_some(text)
}

/// One value of a line such as `id=3 addr=10.0.0.2:53838 age=10`.
fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_client_list_of_replicas_is_rejected() {
        let parse = |text: &str| links(Ok(Value::BulkString(text.into())));
        let link =
            |id, seconds, is_syncing| Link { id, age: Duration::from_secs(seconds), is_syncing };

        let listed = "id=3 age=10 cmd=replconf\nid=9 age=1 cmd=sync\nid=11 age=2 cmd=psync\nid=12 \
                      age=0 cmd=ping\n";
        assert_eq!(
            parse(listed),
            Some(vec![link(3, 9, false), link(9, 0, true), link(11, 1, true), link(12, 0, false)])
        );
        assert_eq!(parse(""), Some(Vec::new()));
        assert_eq!(
            [parse("id=3 age=10 cmd=replc"), parse("id=3 age=10\nid=4 cmd=replconf\n")],
            [None, None]
        );
    }
}
