//! How a configuration file writes [`Settings`]. Such files are stored data, so no key or spelling
//! may go.

#[cfg(feature = "tls-no-provider")]
use std::path::PathBuf;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::Settings;
use crate::client::nodes::address::NodeAddress;
use crate::client::setup::shared::{Setting, WaitLimit, WrittenTtl};

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let settings = Format::deserialize(deserializer)?;
        Ok(Self { ttl: settings.written_ttl.map(|ttl| ttl.duration), ..settings })
    }
}

/// It stands apart from [`Settings`], because the key `ttl` fills two fields.
#[derive(Deserialize)]
#[serde(
    remote = "Settings",
    rename = "Settings",
    default = "Settings::default",
    deny_unknown_fields
)]
struct Format {
    #[serde(deserialize_with = "nodes")]
    nodes: Vec<NodeAddress>,
    #[serde(deserialize_with = "nodes", alias = "next-nodes")]
    next_nodes: Vec<NodeAddress>,
    prefix: Option<String>,
    #[serde(alias = "client-name")]
    client_name: Option<String>,
    #[serde(alias = "holder-name")]
    holder_name: Option<String>,
    #[serde(skip)]
    ttl: Option<Duration>,
    #[serde(deserialize_with = "ttl", rename = "ttl")]
    written_ttl: Option<WrittenTtl>,
    #[serde(deserialize_with = "duration", alias = "max-ttl")]
    max_ttl: Option<Duration>,
    #[serde(deserialize_with = "wait")]
    wait: Option<Duration>,
    #[serde(deserialize_with = "duration", alias = "max-hold")]
    max_hold: Option<Duration>,
    #[serde(deserialize_with = "duration", alias = "restart-delay")]
    restart_delay: Option<Duration>,
    #[serde(deserialize_with = "switch", alias = "without-restart-delay")]
    without_restart_delay: bool,
    #[serde(deserialize_with = "duration", alias = "startup-timeout")]
    startup_timeout: Option<Duration>,
    #[serde(deserialize_with = "duration", alias = "connect-timeout")]
    connect_timeout: Option<Duration>,
    #[serde(deserialize_with = "duration", alias = "reply-timeout")]
    reply_timeout: Option<Duration>,
    #[serde(deserialize_with = "retention", alias = "fencing-retention")]
    fencing_retention: Option<Duration>,
    #[serde(deserialize_with = "duration", alias = "probe-interval")]
    probe_interval: Option<Duration>,
    #[serde(deserialize_with = "switch", alias = "without-address-check")]
    without_address_check: bool,
    #[serde(deserialize_with = "switch", alias = "allow-other-lists")]
    allow_other_lists: bool,
    #[serde(deserialize_with = "switch", alias = "allow-unusual-prefix")]
    allow_unusual_prefix: bool,
    #[serde(deserialize_with = "switch", alias = "allow-volatile-records")]
    allow_volatile_records: bool,
    #[serde(deserialize_with = "count", alias = "max-in-flight")]
    max_in_flight: Option<u32>,
    #[serde(deserialize_with = "switch", alias = "keep-alive")]
    keep_alive: bool,
    #[serde(deserialize_with = "switch")]
    lazy: bool,
    #[cfg(feature = "tls-no-provider")]
    #[serde(alias = "tls-roots")]
    tls_roots: Option<PathBuf>,
    #[cfg(feature = "tls-no-provider")]
    #[serde(alias = "tls-cert")]
    tls_cert: Option<PathBuf>,
    #[cfg(feature = "tls-no-provider")]
    #[serde(alias = "tls-key")]
    tls_key: Option<PathBuf>,
}

fn nodes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<NodeAddress>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected an array of addresses, or one comma-separated string")]
    enum Nodes {
        List(String),
        Each(Vec<String>),
    }
    let nodes = match Nodes::deserialize(deserializer)? {
        Nodes::List(list) => NodeAddress::parse_list(&list),
        Nodes::Each(nodes) => NodeAddress::parse_each(nodes),
    };
    nodes.map_err(D::Error::custom)
}

/// A value as text, whichever type the format gave it.
#[derive(Deserialize)]
#[serde(from = "Scalar")]
struct Written(String);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected text, a number or a boolean")]
enum Scalar {
    Boolean(bool),
    Number(f64),
    Text(String),
}

impl From<Scalar> for Written {
    fn from(scalar: Scalar) -> Self {
        Self(match scalar {
            Scalar::Boolean(boolean) => boolean.to_string(),
            Scalar::Number(number) => number.to_string(),
            Scalar::Text(text) => text.trim().to_owned(),
        })
    }
}

impl Written {
    fn parse<T: Setting, E: serde::de::Error>(self) -> Result<T, E> {
        T::parse(&self.0).map_err(E::custom)
    }
}

/// Accepts the spellings that configuration libraries convert for a plain `bool`.
fn switch<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Written::deserialize(deserializer)?.parse()
}

fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    let Some(Written(text)) = Option::deserialize(deserializer)? else { return Ok(None) };
    text.parse().map(Some).map_err(|_| D::Error::custom("expected a whole number such as 1024"))
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    Option::deserialize(deserializer)?.map(Written::parse).transpose()
}

fn ttl<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<WrittenTtl>, D::Error> {
    Option::deserialize(deserializer)?.map(Written::parse).transpose()
}

fn wait<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let limit = Option::deserialize(deserializer)?.map(Written::parse).transpose()?;
    Ok(limit.map(|limit| match limit {
        WaitLimit::AtMost(limit) => limit,
        WaitLimit::Forever => Duration::MAX,
    }))
}

/// As any duration. `M` means minutes, which gets a warning here because the writer may have meant
/// months.
fn retention<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let written = Option::deserialize(deserializer)?;
    if let Some(Written(text)) = &written
        && text.split(|sign: char| !sign.is_alphabetic()).any(|unit| unit == "M")
    {
        tracing::warn!(
            "`M` in fencing_retention is read as minutes: write `m` for minutes, or `month`"
        );
    }
    written.map(Written::parse).transpose()
}
