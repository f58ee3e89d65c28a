//! Turns the text of one address into a URL with one host, and refuses what the URL parser would
//! misread.

use std::net::IpAddr;

use crate::node::topology::{Mode, SENTINEL_FORM};

/// The maximum length of an address, in bytes. It leaves room for a cloud provider's token as the
/// password.
const MAX_LENGTH: usize = 16 << 10;

pub(super) const EXPECTED: &str =
    "expected host:port or redis://[user:password@]host[:port][/database]";
pub(super) const CREDENTIALS: &str = "write credentials as redis://user:password@host";
pub(super) const NO_COMMENTS: &str = "a node list cannot have comments: remove the # and its text";
pub(super) const SEPARATORS: &str = "in a password, write a comma as %2C and a space as %20";

/// An address without what only this library understands in its scheme and its host.
pub(super) struct PlainUrl<'a> {
    pub(super) text: String,
    pub(super) mode: Option<Mode>,
    /// A group's seeds after the first, which is the URL's host.
    pub(super) more_seeds: Vec<&'a str>,
}

impl<'a> PlainUrl<'a> {
    pub(super) fn of(address: &'a str) -> Result<Self, String> {
        check_length(address)?;
        if is_comment(address) {
            return Err(NO_COMMENTS.into());
        }
        let Some((scheme, rest)) = scheme(address) else {
            return Ok(Self { text: with_scheme(address)?, mode: None, more_seeds: Vec::new() });
        };
        let scheme = scheme.to_ascii_lowercase();
        let Some((scheme, mode)) = Mode::of(&scheme) else {
            check_scheme(&scheme, rest)?;
            return Ok(Self {
                text: format!("{scheme}:{rest}"),
                mode: None,
                more_seeds: Vec::new(),
            });
        };
        let (rest, more_seeds) = split_seeds(rest);
        check_authority(&rest)?;
        Ok(Self { text: format!("{scheme}:{rest}"), mode: Some(mode), more_seeds })
    }
}

/// Checks that the scheme is known, and that the rest of the address fits it.
fn check_scheme(scheme: &str, rest: &str) -> Result<(), String> {
    match scheme {
        "redis" | "valkey" | "rediss" | "valkeys" => check_authority(rest),
        "unix" | "redis+unix" | "valkey+unix" => check_socket(rest),
        _ if scheme.contains("sentinel") => {
            Err(format!("{SENTINEL_FORM}; for TLS, begin with rediss+sentinel://"))
        }
        _ if scheme.contains("cluster") => Err("write redis+cluster://host1:6379,host2:6379; for \
                                                TLS, begin with rediss+cluster://"
            .into()),
        _ => Err("the scheme must be redis://, rediss:// (TLS), redis+sentinel://, \
                  redis+cluster:// or unix://"
            .into()),
    }
}

fn check_socket(after_scheme: &str) -> Result<(), String> {
    let has_password_in_path =
        after_scheme.split('?').next().is_some_and(|path| path.contains("pass="));
    let has_host = after_scheme
        .strip_prefix("//")
        .is_some_and(|path| !path.starts_with('/') && !path.starts_with("localhost/"));
    if has_password_in_path || has_host {
        return Err("write a socket as unix:///path?user=…&pass=…&db=0".into());
    }
    Ok(())
}

/// Whether an entry begins a comment, as opposed to being the rest of a password that a separator
/// has cut.
pub(super) fn is_comment(entry: &str) -> bool {
    entry.starts_with('#') && (entry.contains("://") || !entry.contains('@'))
}

pub(super) fn check_length(address: &str) -> Result<(), String> {
    if address.len() > MAX_LENGTH {
        return Err(format!("an address can have at most {MAX_LENGTH} bytes"));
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

pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

pub(super) fn unquote(text: &str) -> &str {
    let inner = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).map_or(text, trim)
}

pub(super) fn is_ip(host: &str) -> bool {
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// Splits an address into its scheme and the rest after the colon. Returns `None` for `redis:6379`,
/// which is a host and a port.
pub(crate) fn scheme(address: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = address.split_once(':')?;
    let is_scheme = scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-".contains(c));
    (is_scheme && rest.starts_with('/')).then_some((scheme, rest))
}

/// Turns `host:port` into a URL. A bare word is rejected: it may be a stray password, which must
/// not be sent to a DNS server.
fn with_scheme(address: &str) -> Result<String, String> {
    let server = address.split('?').next().unwrap_or_default();
    if address.contains('@') || server.contains('=') {
        return Err(format!(
            "host:port takes no options: {CREDENTIALS}, and use rediss:// for TLS"
        ));
    }
    if server.starts_with('/') {
        return Err("write a socket as unix:///path".into());
    }
    if !server.contains(':') && server != "localhost" && !is_ip(server) {
        return Err(EXPECTED.into());
    }
    check_authority(&format!("//{address}"))?;
    Ok(format!("redis://{address}"))
}

/// Checks for common mistakes that the URL parser would misread, or reject without explanation.
fn check_authority(after_scheme: &str) -> Result<(), String> {
    let rest = after_scheme.strip_prefix("//").ok_or(EXPECTED)?;
    if rest.contains("://") {
        return Err("this looks like several addresses: give each its own entry, and separate a \
                    list with commas"
            .into());
    }

    let (credentials, server) = rest.rsplit_once('@').unwrap_or(("", rest));
    if credentials.contains(['/', '?', '#']) {
        return Err("in a password, write / as %2F, ? as %3F and # as %23; after the host, write \
                    @ as %40"
            .into());
    }

    let server = server.split(['/', '?', '#']).next().unwrap_or_default();
    let (host, port) =
        server.rsplit_once(':').filter(|_| !server.ends_with(']')).unwrap_or((server, ""));
    let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let is_ipv6 = host.starts_with('[') && is_ip(host);
    if server.contains([',', ';', ' ']) {
        Err(format!(
            "an address has one host and no options: {CREDENTIALS}, and separate a list with \
             commas"
        ))
    } else if host.is_empty() {
        Err(format!("the host is missing; {SEPARATORS}"))
    } else if !is_name && !is_ipv6 {
        Err("the host must be an ASCII name, an IPv4 address, or an IPv6 address in brackets"
            .into())
    } else if !port.is_empty() && port.parse::<u16>().is_err() {
        Err("the port must be a number up to 65535".into())
    } else {
        Ok(())
    }
}
