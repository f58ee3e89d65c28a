//! Asks Sentinels or cluster nodes for a group's primary (rule G6). The result is only a hint: confirmation makes it safe.
//!
//! The `redis` crate's own Sentinel and cluster clients are not used, because they bypass the limits on replies and resend
//! commands to other servers.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use redis::{AsyncConnectionConfig, Cmd, ProtocolVersion, RedisError, RedisResult, Value};
use tokio::time::Instant as TokioInstant;

use crate::node::redis::address::Address;
use crate::node::redis::connect::Dialer;
use crate::node::redis::handshake::Failed;
use crate::node::redis::names;
use crate::node::redis::probe::info::Info;
use crate::node::redis::query::{command, is_unknown_command, query};
use crate::node::redis::settings::Settings;
use crate::node::topology::{Discovery, Endpoint, Sentinel};
use crate::protocol::group::discovery_pause;
use crate::protocol::reconnect::Failure;

/// The head start of each seed over the next one, so that a dead seed costs little.
const STAGGER: Duration = Duration::from_millis(100);

/// Finds the primary of one group, over all its connections.
#[derive(Debug)]
pub(crate) struct Locator {
    discovery: Arc<Discovery>,
    seeds: tokio::sync::Mutex<Seeds>,
    /// A primary that was just named, to which the next connection goes without asking.
    hint: Mutex<Option<Endpoint>>,
}

#[derive(Debug, Default)]
struct Seeds {
    dialers: Vec<(Endpoint, Dialer)>,
    /// Each search starts with the next seed, because an isolated one keeps naming the old primary.
    searches: usize,
}

impl Locator {
    pub(crate) fn new(discovery: Arc<Discovery>) -> Self {
        Self { discovery, seeds: tokio::sync::Mutex::default(), hint: Mutex::default() }
    }

    /// Directs the next [`Locator::primary`] to this server.
    pub(crate) fn redirect_to(&self, primary: Endpoint) {
        *self.hint.lock().unwrap_or_else(PoisonError::into_inner) = Some(primary);
    }

    /// The server to connect to. `address` has the current credentials.
    pub(crate) async fn primary(&self, settings: &Settings, address: &Address) -> Result<Endpoint, Failed> {
        let hint = self.hint.lock().unwrap_or_else(PoisonError::into_inner).take();
        match hint {
            Some(primary) => Ok(primary),
            None => self.search(settings, address).await,
        }
    }

    /// Keeps asking, and resolves once a seed names a primary other than `current`.
    pub(crate) async fn successor(
        &self,
        settings: &Settings,
        address: &Address,
        current: &Endpoint,
    ) -> Endpoint {
        let began = TokioInstant::now();
        loop {
            tokio::time::sleep(discovery_pause(began.elapsed())).await;
            if let Ok(primary) = self.search(settings, address).await
                && primary != *current
            {
                return primary;
            }
        }
    }

    /// The first primary that a seed names, or the errors of all seeds.
    async fn search(&self, settings: &Settings, address: &Address) -> Result<Endpoint, Failed> {
        let mut seeds = self.seeds.lock().await;
        seeds.update(self.known_seeds(settings));
        let (count, first) = (seeds.dialers.len(), seeds.searches);
        seeds.searches = (first + 1) % count;
        let queries = seeds.dialers.iter_mut().enumerate().map(|(index, (seed, dialer))| async move {
            tokio::time::sleep(STAGGER * ((index + count - first % count) % count) as u32).await;
            let (limit, server) = (settings.stall_timeout(), address.at(seed));
            let asked = async {
                match &self.discovery.sentinel {
                    Some(sentinel) => ask_sentinel(dialer, settings, server, sentinel).await,
                    None => ask_cluster(dialer, settings, &server, seed).await,
                }
            };
            let timed_out = |_| Err(Failed::away(format!("no reply within {limit:?}")));
            tokio::time::timeout(limit, asked)
                .await
                .unwrap_or_else(timed_out)
                .map_err(|failed| (index, seed.to_string(), failed))
        });
        let (mut queries, mut failures) = (queries.collect::<FuturesUnordered<_>>(), Vec::new());
        while let Some(result) = queries.next().await {
            match result {
                Ok(primary) => return Ok(primary),
                Err(failure) => failures.push(failure),
            }
        }
        // In a fixed order, so that an unchanged outage is logged once.
        failures.sort_by_key(|(index, ..)| *index);
        let reasons: Vec<_> =
            failures.iter().map(|(_, seed, failed)| format!("{seed}: {}", failed.reason)).collect();
        let kind = if self.discovery.sentinel.is_some() { "Sentinel" } else { "cluster seed" };
        let is_refused = failures.iter().all(|(.., failed)| failed.failure == Failure::Refused);
        Err(Failed {
            is_misconfigured: failures.iter().any(|(.., failed)| failed.is_misconfigured),
            failure: if is_refused { Failure::Refused } else { Failure::Away },
            ..Failed::away(format!("no {kind} named a primary ({})", reasons.join("; ")))
        })
    }

    /// The configured seeds. In a cluster also the shard's last known servers, so that losing the only seed is survivable.
    fn known_seeds(&self, settings: &Settings) -> Vec<Endpoint> {
        let mut seeds = self.discovery.seeds.clone();
        if self.discovery.sentinel.is_none() {
            let replicas = settings.node_table.group(settings.node).replicas;
            seeds.extend(replicas.iter().filter_map(|replica| split_endpoint(&replica.address, "")));
        }
        seeds
    }
}

impl Seeds {
    /// Keeps the dialers of the seeds that remain, since they cache certificates and unfinished name lookups.
    fn update(&mut self, seeds: Vec<Endpoint>) {
        self.dialers.retain(|(known, _)| seeds.contains(known));
        for seed in seeds {
            if self.dialers.iter().all(|(known, _)| *known != seed) {
                self.dialers.push((seed, Dialer::default()));
            }
        }
    }
}

/// Sentinels without credentials of their own are asked without any, and then with those of the data servers.
async fn ask_sentinel(
    dialer: &mut Dialer,
    settings: &Settings,
    server: Address,
    sentinel: &Sentinel,
) -> Result<Endpoint, Failed> {
    let question = command!("SENTINEL", "GET-MASTER-ADDR-BY-NAME", &sentinel.group);
    let mut login = server.with_login(sentinel.user.as_deref(), sentinel.password.as_deref());
    let mut reply = ask(dialer, settings, &login, &question).await;
    if reply.as_ref().is_err_and(|error| error.code() == Some("NOAUTH")) && server.has_password() {
        let (user, password) = server.credentials();
        login = server.with_login(user, password);
        reply = ask(dialer, settings, &login, &question).await;
    }
    match reply {
        Ok(Value::Nil) => {
            let mut info = Info::default();
            info.read(
                &ask(dialer, settings, &login, &command!("INFO", "sentinel")).await.unwrap_or(Value::Nil),
            );
            info.redact(&login);
            let known = if info.groups.is_empty() {
                String::new()
            } else {
                format!(", only {}", info.groups.join(", "))
            };
            Err(Failed::misconfigured(format!("it monitors no group named {}{known}", sentinel.group)))
        }
        Ok(reply) => redis::from_redis_value::<(String, u16)>(reply)
            .ok()
            .and_then(|(host, port)| Endpoint::new(&login.redact(&host), port))
            .ok_or_else(|| Failed::refused("its reply is not a host and a port".into())),
        Err(error) if is_unknown_command(&error) => {
            Err(Failed::misconfigured("it is not a Sentinel; those usually listen on port 26379".into()))
        }
        Err(error) => {
            let failed = Failed::of(&error, &login, true, dialer.resolver.is_unknown);
            let hint = if failed.is_rejected() {
                "; a Sentinel's own are set with sentinel_user and sentinel_pass"
            } else {
                ""
            };
            Err(Failed { reason: format!("{}{hint}", failed.reason).into(), ..failed })
        }
    }
}

/// Reads the marker, which the slot's owner serves and every other node redirects.
async fn ask_cluster(
    dialer: &mut Dialer,
    settings: &Settings,
    server: &Address,
    seed: &Endpoint,
) -> Result<Endpoint, Failed> {
    match ask(dialer, settings, server, &command!("GET", names::marker(&settings.prefix))).await {
        Err(error) if !matches!(error.code(), Some("ASK" | "WRONGTYPE")) => redirect(&error, server, seed)
            .ok_or_else(|| Failed::of(&error, server, true, dialer.resolver.is_unknown)),
        _ => Ok(seed.clone()),
    }
}

/// One command on a connection of its own.
async fn ask(
    dialer: &mut Dialer,
    settings: &Settings,
    server: &Address,
    question: &Cmd,
) -> RedisResult<Value> {
    let config = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let info = server.with_protocol(ProtocolVersion::RESP2);
    let mut connected = dialer.connect(&settings.connection, info, config, &Arc::default()).await?;
    connected.io.run(query(&connected.connection, question.clone())).await?
}

/// Where a `MOVED` error points, if it came from the server at `from`.
pub(crate) fn redirect(error: &RedisError, address: &Address, from: &Endpoint) -> Option<Endpoint> {
    let (_slot, target) = error.detail().filter(|_| error.code() == Some("MOVED"))?.split_once(' ')?;
    split_endpoint(&address.redact(target), &from.host)
}

/// Parses `host:port` as servers write it: an IPv6 address may lack brackets, and an empty host means `same_host`.
fn split_endpoint(text: &str, same_host: &str) -> Option<Endpoint> {
    let (host, port) = text.rsplit_once(':')?;
    Endpoint::new(if host.is_empty() { same_host } else { host }, port.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tcp_addresses_are_followed() {
        let (address, from) = (Address::parse("redis://:Zebra@a").unwrap(), Endpoint::new("a", 1).unwrap());
        for (reply, target) in [
            ("MOVED 3999 10.0.0.2:6381", Some("10.0.0.2:6381")),
            ("MOVED 3999 ::1:6381", Some("[::1]:6381")),
            ("MOVED 3999 :6381", Some("a:6381")),
            ("MOVED 3999 ?:6381", None),
            ("MOVED 3999 /run/redis.sock:1", None),
            ("MOVED 3999 b:0", None),
            ("MOVED 3999 Zebra:1", None),
            ("ASK 3999 b:1", None),
        ] {
            let parsed = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes());
            let error = parsed.and_then(Value::extract_error).unwrap_err();
            assert_eq!(
                redirect(&error, &address, &from).map(|it| it.to_string()).as_deref(),
                target,
                "{reply}"
            );
        }
    }
}
