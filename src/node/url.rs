//! Parses node addresses, and lists of addresses, from user input.
//!
//! Errors never quote the input: once an address is malformed, any part of it may be a password.

use std::borrow::Cow;
use std::net::IpAddr;

use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo};

use super::topology::{Mode, Parser, SENTINEL_FORM, Topology};

/// Why an address cannot be used. Never contains a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AddressError {
    /// The address is not a valid server URL.
    Malformed { url: String, reason: String },
    /// The address asks for TLS, but the library was built without a TLS feature.
    TlsNotCompiled { url: String },
}

fn malformed(reason: impl Into<String>) -> AddressError {
    AddressError::Malformed { url: "***".into(), reason: reason.into() }
}

/// The maximum length of an address, in bytes. It leaves room for a cloud provider's token as the
/// password.
const MAX_LENGTH: usize = 16 << 10;

const EXPECTED: &str = "expected host:port or redis://[user:password@]host[:port][/database]";
const CREDENTIALS: &str = "write credentials as redis://user:password@host";
const NO_COMMENTS: &str = "a node list cannot have comments: remove the # and its text";
const SEPARATORS: &str = "in a password, write a comma as %2C and a space as %20";

/// Splits a list at commas and white space. Quotes, brackets and empty entries are dropped, and the seeds of a group stay together.
///
/// If a separator may have cut a password in two, returns the index of that address and the error.
pub(crate) fn split_list(list: &str) -> Result<Vec<Cow<'_, str>>, (usize, AddressError)> {
    let list = trim(list);
    // Strip only quotes that enclose the whole list. In `"a","b"` they belong to the entries.
    let inner = unquote(list);
    let list = if list.chars().next().is_some_and(|quote| inner.contains(quote)) { list } else { inner };
    let inner = list.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let list = inner.filter(|inner| !is_ip(inner.split(']').next().unwrap_or_default())).unwrap_or(list);

    let entries = list.split(|c: char| c == ',' || c.is_whitespace());
    let mut addresses: Vec<Cow<'_, str>> = Vec::new();
    // The position of the last address with a scheme, and whether its query has a password.
    let mut last_url: Option<(usize, bool)> = None;
    for entry in entries.map(unquote).filter(|entry| !entry.is_empty()) {
        check_length(entry).map_err(|error| (addresses.len(), error))?;
        if is_comment(entry) {
            return Err((addresses.len(), malformed(NO_COMMENTS)));
        }
        if scheme(entry).is_some() {
            last_url = Some((addresses.len(), entry.contains("pass=")));
        } else if let Some((start, has_password)) = last_url {
            let refuse = |reason: String| Err((start, malformed(reason)));
            let url = &mut addresses[start];
            let group = scheme(url).filter(|(scheme, _)| Mode::of(&scheme.to_ascii_lowercase()).is_some());
            if has_password
                || entry.split('?').next().is_some_and(|server| server.contains('@'))
                || (group.is_none() && entry.contains('@'))
            {
                return refuse(format!("{SEPARATORS}; otherwise start the next address with redis://"));
            }
            if let Some((_, rest)) = group {
                if rest.trim_start_matches('/').contains(['/', '?', '#']) {
                    return refuse(format!(
                        "write all seeds of a group before the path and the options, and start another node with \
                         redis://; {SEPARATORS}"
                    ));
                }
                url.to_mut().extend([",", entry]);
                check_length(url).map_err(|error| (start, error))?;
                continue;
            }
        }
        addresses.push(entry.into());
    }
    Ok(addresses)
}

/// Whether an entry begins a comment, as opposed to being the rest of a password that a separator has cut.
fn is_comment(entry: &str) -> bool {
    entry.starts_with('#') && (entry.contains("://") || !entry.contains('@'))
}

fn check_length(address: &str) -> Result<(), AddressError> {
    if address.len() > MAX_LENGTH {
        return Err(malformed(format!("an address can have at most {MAX_LENGTH} bytes")));
    }
    Ok(())
}

/// Splits `//first,second/path` into `//first/path` and the remaining seeds.
fn split_seeds(after_scheme: &str) -> (String, Vec<&str>) {
    let start = after_scheme.rfind('@').map_or(after_scheme.len().min(2), |at| at + 1);
    let Some((before, rest)) = after_scheme.split_at_checked(start) else {
        return (after_scheme.to_owned(), Vec::new());
    };
    let (seeds, after) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let mut seeds = seeds.split(',').map(str::trim);
    (format!("{before}{}{after}", seeds.next().unwrap_or_default()), seeds.collect())
}

/// Parses one address. Logs a warning if it has query options that have no effect.
pub(crate) fn parse(address: &str) -> Result<(ConnectionInfo, Topology), AddressError> {
    let address = unquote(trim(address));
    check_length(address)?;
    if is_comment(address) {
        return Err(malformed(NO_COMMENTS));
    }
    let mut mode = None;
    let mut seeds = Vec::new();
    let url = match scheme(address) {
        None => with_scheme(address)?,
        Some((scheme, rest)) => {
            let scheme = scheme.to_ascii_lowercase();
            let group = Mode::of(&scheme);
            mode = group.map(|(_, mode)| mode);
            let scheme = group.map_or(scheme.as_str(), |(plain, _)| plain);
            let mut rest = rest.to_owned();
            if let Some((_, after_scheme)) = address.split_once(':').filter(|_| mode.is_some()) {
                (rest, seeds) = split_seeds(after_scheme);
            }
            match scheme {
                "rediss" | "valkeys" if !cfg!(feature = "tls-isolated-no-provider") => {
                    return Err(AddressError::TlsNotCompiled { url: "rediss://***".into() });
                }
                "redis" | "valkey" | "rediss" | "valkeys" => check_authority(&rest)?,
                "unix" | "redis+unix" | "valkey+unix" => {
                    let has_password_in_path =
                        rest.split('?').next().is_some_and(|path| path.contains("pass="));
                    if has_password_in_path
                        || rest
                            .strip_prefix("//")
                            .is_some_and(|path| !path.starts_with('/') && !path.starts_with("localhost/"))
                    {
                        return Err(malformed("write a socket as unix:///path?user=…&pass=…&db=0"));
                    }
                }
                _ if scheme.contains("sentinel") => {
                    return Err(malformed(format!(
                        "{SENTINEL_FORM}; for TLS, begin with rediss+sentinel://"
                    )));
                }
                _ if scheme.contains("cluster") => {
                    return Err(malformed(
                        "write redis+cluster://host1:6379,host2:6379; for TLS, begin with rediss+cluster://",
                    ));
                }
                _ => {
                    return Err(malformed(
                        "the scheme must be redis://, rediss:// (TLS), redis+sentinel://, redis+cluster:// or unix://",
                    ));
                }
            }
            format!("{scheme}:{rest}")
        }
    };
    let mut url = redis::parse_redis_url(&url).ok_or_else(|| malformed(EXPECTED))?;
    let mut parser = Parser::default();
    if let Some(mode) = mode {
        let port = url.port().unwrap_or(mode.default_port());
        parser = Parser::with_discovery(mode, url.host_str().unwrap_or_default(), port, url.path())
            .map_err(malformed)?;
        for seed in seeds {
            parser.take_option("addr", seed).map_err(malformed)?;
        }
        url.set_port(Some(port)).map_err(|()| malformed(EXPECTED))?;
    }
    let mut options = Vec::new();
    for (name, value) in url.query_pairs().into_owned() {
        if !parser.take_option(&name, &value).map_err(malformed)? {
            options.push((name, value));
        }
    }
    if mode.is_some() {
        url.set_path(parser.database.as_deref().unwrap_or_default());
    }
    // The `redis` crate may have been built without TLS, and then rejects these schemes.
    let is_tls = matches!(url.scheme(), "rediss" | "valkeys");
    if is_tls {
        url.set_scheme("redis").map_err(|()| malformed(EXPECTED))?;
    }
    let mut info = url.clone().into_connection_info().map_err(|error| {
        // Keep only the fixed description, because the details after it may quote the input.
        let text = error.to_string();
        let kind = format!("{:?}", error.kind());
        malformed(
            text.split_once(&kind)
                .map_or(EXPECTED, |(description, _)| description.trim_end_matches([' ', '-'])),
        )
    })?;
    if is_tls {
        info = with_tls(info, url.fragment())?;
    }
    let mut ignored = Vec::new();
    let has_password_option = address.contains("pass=");
    for (name, value) in options {
        if is_ignored(&name, &value, &info)? {
            // An `&` in a socket's password makes the rest of it look like an option.
            let may_be_secret = value.is_empty() || has_password_option;
            ignored.push(if may_be_secret { "***".to_owned() } else { name.escape_debug().to_string() });
        }
    }
    if !ignored.is_empty() {
        tracing::warn!(
            address = %info.addr(), ignored_options = %ignored.join(","),
            "some query options of this address have no effect"
        );
    }
    Ok((info, parser.finish().map_err(malformed)?))
}

/// Turns a TCP address into one with TLS. `fragment` is what follows the `#` of its URL.
fn with_tls(info: ConnectionInfo, fragment: Option<&str>) -> Result<ConnectionInfo, AddressError> {
    let ConnectionAddr::Tcp(host, port) = info.addr().clone() else { return Err(malformed(EXPECTED)) };
    let insecure = match fragment {
        None => false,
        Some("insecure") => true,
        Some(_) => return Err(malformed("the only fragment that a TLS address can have is #insecure")),
    };
    Ok(info.set_addr(ConnectionAddr::TcpTls { host, port, insecure, tls_params: None }))
}

fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

fn unquote(text: &str) -> &str {
    let inner = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).map_or(text, trim)
}

fn is_ip(host: &str) -> bool {
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// Splits an address into its scheme and the rest after the colon. Returns `None` for `redis:6379`, which is a host and
/// a port.
pub(crate) fn scheme(address: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = address.split_once(':')?;
    let is_scheme = scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-".contains(c));
    (is_scheme && rest.starts_with('/')).then_some((scheme, rest))
}

/// Turns `host:port` into a URL. A bare word is rejected: it may be a stray password, which must
/// not be sent to a DNS server.
fn with_scheme(address: &str) -> Result<String, AddressError> {
    let server = address.split('?').next().unwrap_or_default();
    if address.contains('@') || server.contains('=') {
        return Err(malformed(format!(
            "host:port takes no options: {CREDENTIALS}, and use rediss:// for TLS"
        )));
    }
    if server.starts_with('/') {
        return Err(malformed("write a socket as unix:///path"));
    }
    if !server.contains(':') && server != "localhost" && !is_ip(server) {
        return Err(malformed(EXPECTED));
    }
    check_authority(&format!("//{address}"))?;
    Ok(format!("redis://{address}"))
}

/// Checks for common mistakes that the URL parser would misread, or reject without explanation.
fn check_authority(after_scheme: &str) -> Result<(), AddressError> {
    let rest = after_scheme.strip_prefix("//").ok_or_else(|| malformed(EXPECTED))?;
    if rest.contains("://") {
        return Err(malformed(
            "this looks like several addresses: give each its own entry, and separate a list with commas",
        ));
    }
    let (credentials, server) = rest.rsplit_once('@').unwrap_or(("", rest));
    if credentials.contains(['/', '?', '#']) {
        return Err(malformed(
            "in a password, write / as %2F, ? as %3F and # as %23; after the host, write @ as %40",
        ));
    }
    let server = server.split(['/', '?', '#']).next().unwrap_or_default();
    let (host, port) = server.rsplit_once(':').filter(|_| !server.ends_with(']')).unwrap_or((server, ""));
    let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let is_ipv6 = host.starts_with('[') && is_ip(host);
    if server.contains([',', ';', ' ']) {
        Err(malformed(format!(
            "an address has one host and no options: {CREDENTIALS}, and separate a list with commas"
        )))
    } else if host.is_empty() {
        Err(malformed(format!("the host is missing; {SEPARATORS}")))
    } else if !is_name && !is_ipv6 {
        Err(malformed("the host must be an ASCII name, an IPv4 address, or an IPv6 address in brackets"))
    } else if !port.is_empty() && port.parse::<u16>().is_err() {
        Err(malformed("the port must be a number up to 65535"))
    } else {
        Ok(())
    }
}

/// Whether a query option has no effect here.
///
/// Returns an error for options with which other libraries select the server, keys, credentials or encryption. Neither
/// choice would be safe for them: ignoring one would separate this client's locks from those libraries' locks, and
/// obeying it would separate them from the locks of earlier releases, which ignore it.
fn is_ignored(name: &str, value: &str, info: &ConnectionInfo) -> Result<bool, AddressError> {
    let is_socket = matches!(info.addr(), ConnectionAddr::Unix(_));
    let is_tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
    if name == "protocol" || (is_socket && matches!(name, "db" | "user" | "pass")) {
        return Ok(false);
    }
    let name = name.to_ascii_lowercase().replace(['_', '-'], "");
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    let is_on = !matches!(value.to_ascii_lowercase().as_str(), "false" | "0" | "no" | "off");
    Err(match name.as_str() {
        "db" | "database" | "defaultdatabase" | "dbindex" => match value.parse::<u16>() {
            Ok(db) if i64::from(db) == info.redis_settings().db() => return Ok(false),
            _ if is_socket => malformed("write the database of a socket as ?db=NUMBER"),
            Ok(db) => malformed(format!("the query does not select a database: write /{db} after the port")),
            Err(_) => malformed("write the database as /NUMBER after the port"),
        },
        "ssl" | "tls" | "usessl" | "usetls" | "secure" if is_on == is_tls => return Ok(false),
        // Certificates are verified regardless of these options.
        "sslcertreqs" | "sslcheckhostname" if is_tls => return Ok(true),
        _ if has(&["ssl", "tls", "secure", "cert", "scheme"]) => malformed(
            "the query does not configure TLS: use rediss:// for TLS and redis:// without, and give certificates in the \
             client's settings",
        ),
        _ if has(&["pass", "pwd", "user", "auth", "token", "secret"]) => {
            malformed(format!("the query does not log in: {CREDENTIALS}, or as unix:///path?user=…&pass=…"))
        }
        "host" | "port" | "addr" | "path" | "socket" | "unixsocketpath" => {
            malformed("the query does not select a server: give each server its own address")
        }
        _ if has(&["sentinel", "master", "cluster", "servicename"]) => malformed(
            "the query does not select Sentinel or Cluster: write redis+sentinel://host/NAME or redis+cluster://host",
        ),
        _ if has(&["prefix", "namespace"]) => {
            malformed("the query does not set a key prefix: use the `prefix` setting")
        }
        _ => return Ok(true),
    })
}
