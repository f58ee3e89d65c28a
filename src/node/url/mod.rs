//! Parses node addresses, and lists of addresses, from user input.
//!
//! An error is the reason alone, and never quotes the input: once an address is malformed, any part
//! of it may be a password.

mod list;
mod options;
mod syntax;

use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo, RedisError};

pub(crate) use self::list::split_list;
pub(crate) use self::syntax::scheme;
use self::syntax::{EXPECTED, PlainUrl, trim, unquote};
use super::topology::{Parser, Topology};

/// The parts of an address.
pub(crate) struct Parsed {
    pub(crate) info: ConnectionInfo,
    pub(crate) topology: Topology,
    pub(crate) tls_name: Option<String>,
    pub(crate) has_query: bool,
}

/// Parses one address. Logs a warning if it has query options that have no effect.
pub(crate) fn parse(address: &str) -> Result<Parsed, String> {
    let address = unquote(trim(address));
    let PlainUrl { text, mode, more_seeds } = PlainUrl::of(address)?;
    let mut url = redis::parse_redis_url(&text).ok_or(EXPECTED)?;

    let mut group = Parser::default();
    if let Some(mode) = mode {
        let port = url.port().unwrap_or(mode.default_port());
        group = Parser::with_discovery(mode, url.host_str().unwrap_or_default(), port, url.path())?;
        for seed in more_seeds {
            group.take_option("addr", seed)?;
        }
        url.set_port(Some(port)).map_err(|()| EXPECTED)?;
    }

    let mut other_options = Vec::new();
    for (name, value) in url.query_pairs().into_owned() {
        if !group.take_option(&name, &value)? {
            other_options.push((name, value));
        }
    }
    if mode.is_some() {
        url.set_path(group.database.as_deref().unwrap_or_default());
    }

    // The `redis` crate may have been built without TLS, and then rejects these schemes.
    let is_tls = matches!(url.scheme(), "rediss" | "valkeys");
    if is_tls {
        url.set_scheme("redis").map_err(|()| EXPECTED)?;
    }
    let mut info = url.clone().into_connection_info().map_err(|error| without_input(&error))?;
    if is_tls {
        info = with_tls(info, url.fragment())?;
    }

    let tls_name = options::take_tls_name(&mut other_options, is_tls)?;
    let topology = group.finish()?;
    options::check(&other_options, &info, address.contains("pass="))?;
    Ok(Parsed { info, topology, tls_name, has_query: address.contains('?') })
}

/// The fixed description of the `redis` crate's error. The details after it may quote the input.
fn without_input(error: &RedisError) -> String {
    match error.to_string().split_once(&format!("{:?}", error.kind())) {
        Some((description, _)) => description.trim_end_matches([' ', '-']).into(),
        None => EXPECTED.into(),
    }
}

/// Turns a TCP address into one with TLS. `fragment` is what follows the `#` of its URL.
fn with_tls(info: ConnectionInfo, fragment: Option<&str>) -> Result<ConnectionInfo, String> {
    let ConnectionAddr::Tcp(host, port) = info.addr().clone() else { return Err(EXPECTED.into()) };
    let insecure = match fragment {
        None => false,
        Some("insecure") => true,
        Some(_) => return Err("the only fragment that a TLS address can have is #insecure".into()),
    };
    Ok(info.set_addr(ConnectionAddr::TcpTls { host, port, insecure, tls_params: None }))
}
