//! The parts of an address that describe its server: whether it is a replicated group, how to find
//! the primary, and whether it may evict locks.
//!
//! As in [`url`](super::url), errors never quote the input.

use std::fmt;
use std::net::Ipv6Addr;
use std::sync::Arc;

use crate::protocol::nodes::replicas::Confirm;

const SENTINEL_PORT: u16 = 26379;
const CLUSTER_PORT: u16 = 6379;

/// The maximum number of seeds in an address, and of IP addresses queried per seed.
pub(crate) const MAX_SEEDS: usize = 16;

pub(super) const SENTINEL_FORM: &str = "write redis+sentinel://host1:26379,host2:26379/NAME, \
                                        where NAME is the name under which the Sentinels monitor \
                                        the primary";

/// What an address says of its server. The default is a single server without `confirm`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    /// How many replicas must acknowledge; `None` if the address does not say.
    pub(crate) confirm: Option<u8>,
    /// Whether `confirm` is a Sentinel address's default, which nobody has chosen.
    is_confirm_implied: bool,
    /// Whether the address has `eviction=allow`.
    pub(crate) allows_eviction: bool,
    /// Whether the address has `mode=test`.
    pub(crate) is_test: bool,
    pub(crate) discovery: Option<Arc<Discovery>>,
}

/// Where to ask for a group's primary.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Discovery {
    /// The Sentinel settings; `None` for a Redis Cluster.
    pub(crate) sentinel: Option<Sentinel>,
    /// The Sentinels or cluster nodes to ask. There is at least one.
    pub(crate) seeds: Vec<Endpoint>,
}

/// The group name and the credentials for querying Sentinels.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Sentinel {
    pub(crate) group: String,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
}

impl fmt::Debug for Sentinel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sentinel").field("group", &self.group).finish_non_exhaustive()
    }
}

/// A TCP address without control characters. The host is in lower case, without brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Endpoint {
    /// Returns `None` unless `host` is a valid host name or IP address. It may come from an
    /// untrusted server.
    pub(crate) fn new(host: &str, port: u16) -> Option<Self> {
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let is_name = (1..=253).contains(&host.len())
            && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        (port != 0 && (is_name || host.parse::<Ipv6Addr>().is_ok()))
            .then(|| Self { host: host.to_ascii_lowercase(), port })
    }

    /// Parses `host:port` as servers write it: an IPv6 address may lack brackets, and an empty host
    /// means `same_host`.
    pub(crate) fn announced(text: &str, same_host: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        Self::new(if host.is_empty() { same_host } else { host }, port.parse().ok()?)
    }

    /// Parses `host` or `host:port`, with an IPv6 address in brackets.
    fn parse(text: &str, default_port: u16) -> Option<Self> {
        match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, _)) if host.contains(':') && !host.starts_with('[') => None,
            Some((host, port)) => Self::new(host, port.parse().ok()?),
            None => Self::new(text, default_port),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Topology {
    /// The number of replicas that must confirm the primary before its replies count. `None` if no
    /// confirmation is needed.
    pub(crate) fn required_acks(&self) -> Option<u8> {
        self.confirm.filter(|confirm| *confirm > 0)
    }

    /// Whether and how the address has got its `confirm`.
    pub(crate) fn confirm_choice(&self) -> Confirm {
        match self.confirm {
            None => Confirm::Absent,
            Some(acks) if self.is_confirm_implied => Confirm::Implied(acks),
            Some(_) => Confirm::Written,
        }
    }

    /// Whether the client expects the server behind the address to change.
    pub(crate) fn is_group(&self) -> bool {
        self.discovery.is_some() || self.required_acks().is_some()
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.discovery.as_ref().is_some_and(|discovery| discovery.sentinel.is_none())
    }
}

impl Discovery {
    /// Whether both have the same group name and share a seed, and so find the same primary.
    pub(crate) fn is_same_group(&self, other: &Self) -> bool {
        let [mine, theirs] = [self, other]
            .map(|discovery| discovery.sentinel.as_ref().map(|sentinel| &sentinel.group));
        mine == theirs && self.seeds.iter().any(|seed| other.seeds.contains(seed))
    }
}

/// The discovery mode, selected by the scheme's suffix.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Sentinel,
    Cluster,
}

impl Mode {
    /// Splits a lower-case scheme such as `rediss+sentinel` into the plain scheme and the mode.
    pub(super) fn of(scheme: &str) -> Option<(&str, Self)> {
        match scheme.split_once('+')? {
            (plain @ ("redis" | "rediss" | "valkey" | "valkeys"), "sentinel") => {
                Some((plain, Self::Sentinel))
            }
            (plain @ ("redis" | "rediss" | "valkey" | "valkeys"), "cluster") => {
                Some((plain, Self::Cluster))
            }
            _ => None,
        }
    }

    pub(super) fn default_port(self) -> u16 {
        if self == Self::Sentinel { SENTINEL_PORT } else { CLUSTER_PORT }
    }
}

/// Collects a [`Topology`] from the parts of a URL.
#[derive(Default)]
pub(super) struct Parser {
    confirm: Option<u8>,
    allows_eviction: bool,
    is_test: bool,
    /// Whether the option `mode` has had another value than `test`.
    has_other_mode: bool,
    mode: Option<Mode>,
    sentinel: Sentinel,
    seeds: Vec<Endpoint>,
    /// The database number for the primary, as the unparsed text from the address.
    pub(super) database: Option<String>,
}

impl Parser {
    /// Starts parsing a Sentinel or cluster address, given its first seed and its path.
    pub(super) fn with_discovery(
        mode: Mode,
        host: &str,
        port: u16,
        path: &str,
    ) -> Result<Self, String> {
        let seed = Endpoint::new(host, port).ok_or("the host or the port is not valid")?;
        let mut parser = Self { mode: Some(mode), seeds: vec![seed], ..Self::default() };

        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        if mode == Mode::Sentinel {
            let group =
                segments.next().ok_or(format!("the group's name is missing: {SENTINEL_FORM}"))?;
            // Refuse a group name that looks like misplaced query options. The name appears in
            // logs, and the options may include a password.
            if group.contains(['&', '=']) {
                return Err(
                    "the group's name must not contain & or =: start the options with ?".into()
                );
            }
            if group.contains('%') {
                return Err("the group's name must be plain ASCII, without spaces or \
                            percent-encoding"
                    .into());
            }
            parser.sentinel.group = group.to_owned();
        }

        match (segments.next(), segments.next()) {
            (Some(database), None) => drop(parser.take_option("db", database)?),
            (Some(_), Some(_)) => return Err("the path has too many parts".into()),
            (None, _) => {}
        }
        Ok(parser)
    }

    /// Consumes a query option. Returns `false` if it is not one of a [`Topology`].
    pub(super) fn take_option(&mut self, name: &str, value: &str) -> Result<bool, String> {
        match (name.to_ascii_lowercase().replace('-', "_").as_str(), self.mode) {
            ("confirm", _) => {
                let confirm = value.parse().map_err(|_| {
                    "confirm is the number of replicas that must acknowledge: 1 for a group of two \
                     or three servers, 2 for four or five, or 0 for none"
                })?;
                if self.confirm.replace(confirm).is_some_and(|earlier| earlier != confirm) {
                    return Err("confirm is given twice".into());
                }
            }
            ("eviction", _) if value.eq_ignore_ascii_case("allow") => self.allows_eviction = true,
            ("eviction", _) => {
                return Err("the only value of eviction is allow, which accepts that an evicted \
                            lock gets a second holder: write eviction=allow, or remove the option"
                    .into());
            }
            ("mode", _) if value.eq_ignore_ascii_case("test") => self.is_test = true,
            // Other libraries have other modes, which have no effect here.
            ("mode", _) => {
                self.has_other_mode = true;
                return Ok(false);
            }
            ("addr", Some(mode)) => {
                let seed = Endpoint::parse(value, mode.default_port());
                self.seeds.push(seed.ok_or(
                    "write each further seed as ,host:port after the first, or as addr=host:port",
                )?);
                if self.seeds.len() > MAX_SEEDS {
                    return Err(format!("an address can have at most {MAX_SEEDS} seeds"));
                }
            }
            ("db", Some(Mode::Cluster)) if value != "0" => {
                return Err("a cluster node uses database 0".into());
            }
            ("db", Some(_)) => {
                if self.database.replace(value.to_owned()).is_some_and(|earlier| earlier != value) {
                    return Err("the database is given twice".into());
                }
            }
            ("sentinel_user", Some(Mode::Sentinel)) => self.sentinel.user = Some(value.to_owned()),
            ("sentinel_pass", Some(Mode::Sentinel)) => {
                self.sentinel.password = Some(value.to_owned())
            }
            (name, Some(Mode::Sentinel))
                if name.contains("sentinel") || name.contains("master") =>
            {
                return Err(format!(
                    "{SENTINEL_FORM}; the Sentinels' credentials are \
                     sentinel_user=…&sentinel_pass=…"
                ));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn finish(self) -> Result<Topology, String> {
        if self.sentinel.user.is_some() && self.sentinel.password.is_none() {
            return Err("sentinel_user needs sentinel_pass".into());
        }
        if self.is_test && self.has_other_mode {
            return Err(
                "mode is given twice: outside of tests, remove mode=test, with which a lock \
                        can get two holders"
                    .into(),
            );
        }
        let is_sentinel = self.mode == Some(Mode::Sentinel);
        let discovery =
            Discovery { sentinel: is_sentinel.then_some(self.sentinel), seeds: self.seeds };
        // Sentinel does not stop a replaced primary from accepting writes, so `confirm` defaults to
        // 1.
        let topology = Topology {
            confirm: self.confirm.or(is_sentinel.then_some(1)),
            is_confirm_implied: is_sentinel && self.confirm.is_none(),
            allows_eviction: self.allows_eviction,
            is_test: self.is_test,
            discovery: self.mode.map(|_| Arc::new(discovery)),
        };

        if topology.is_test && topology.is_group() {
            return Err(
                "a replicated group cannot have mode=test, with which each failover could \
                        give a lock two holders: remove that option"
                    .into(),
            );
        }
        Ok(topology)
    }
}
