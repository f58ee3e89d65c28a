//! One server as people reach it: its name, and the command lines that speak to it.
//!
//! Shows no password.

use redis::{ConnectionAddr, ConnectionInfo, RedisError};
use redquorum::{IntoNode, NodeAddress};

use super::tls::Tls;
use crate::output::format::{needs_escape, sanitize, shell_quote};

/// The address of a node, for people.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The node to which this server belongs.
    pub node: NodeAddress,
    pub info: ConnectionInfo,
    /// Without credentials, as the library names it.
    pub name: String,
    pub host: Option<String>,
    /// The certificate flags for `redis-cli`.
    tls_flags: String,
}

impl Endpoint {
    pub fn of(node: impl IntoNode) -> Option<Self> {
        let node = node.into_node().ok()?;
        let info = node.connection_info()?;
        let (name, host) = match info.addr() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                (named(host, *port), Some(host.clone()))
            }
            ConnectionAddr::Unix(path) => (format!("unix:{}", sanitize(&path.to_string_lossy())), None),
            _ => ("?".to_owned(), None),
        };
        Some(Self { node, info, name, host, tls_flags: String::new() })
    }

    pub fn with_tls(self, tls: &Tls) -> Self {
        Self { tls_flags: tls.cli_flags(), ..self }
    }

    /// Another server, to which the same users lead.
    pub fn at(&self, host: &str, port: u16) -> Self {
        let addr = match self.info.addr() {
            ConnectionAddr::TcpTls { insecure, tls_params, .. } => ConnectionAddr::TcpTls {
                host: host.to_owned(),
                port,
                insecure: *insecure,
                tls_params: tls_params.clone(),
            },
            _ => ConnectionAddr::Tcp(host.to_owned(), port),
        };
        Self {
            node: self.node.clone(),
            info: self.info.clone().set_addr(addr),
            name: named(host, port),
            host: Some(host.to_owned()),
            tls_flags: self.tls_flags.clone(),
        }
    }

    /// The beginning of a command line that speaks to this node as the client does.
    pub fn cli(&self) -> String {
        let settings = self.info.redis_settings();
        self.cli_as(settings.password().and(settings.username()), settings.password().is_some())
    }

    /// The same as another user; `None` is the default one.
    pub fn cli_as(&self, user: Option<&str>, has_password: bool) -> String {
        let user = user.map(|user| format!(" --user {}", shell_quote(user))).unwrap_or_default();
        let password = if has_password { " --askpass" } else { "" };
        let address = match self.info.addr() {
            ConnectionAddr::Unix(path) => format!("-s {}", shell_quote(&path.to_string_lossy())),
            ConnectionAddr::TcpTls { host, port, insecure, .. } => {
                let insecure = if *insecure { " --insecure" } else { "" };
                format!("-h {} -p {port} --tls{insecure}{}", shell_quote(host), self.tls_flags)
            }
            ConnectionAddr::Tcp(host, port) => format!("-h {} -p {port}", shell_quote(host)),
            _ => return "redis-cli".to_owned(),
        };
        format!("redis-cli {address}{user}{password}")
    }

    /// Who the client is on this node.
    pub fn user(&self) -> &str {
        // Without a password no user logs in, and the name in `redis://word@host` may be meant as the password.
        let settings = self.info.redis_settings();
        settings.password().and(settings.username()).unwrap_or("default")
    }

    /// The command line that deletes a key, whatever bytes it has.
    pub fn delete(&self, key: &[u8]) -> String {
        let cli = self.cli() + &self.database();
        match readable(key) {
            Some(key) => format!("{cli} DEL {}", shell_quote(key)),
            None => format!("{cli} --quoted-input DEL {}", escaped(key)),
        }
    }

    /// The command line that deletes a key if it still never expires. A lock that another client took meanwhile stays, so it may
    /// be pasted late, or twice.
    pub fn delete_endless(&self, key: &[u8]) -> String {
        const SCRIPT: &str = "return redis.call([[PTTL]],KEYS[1])==-1 and redis.call([[DEL]],KEYS[1])";
        self.eval(SCRIPT, key)
    }

    /// The command line that deletes a key if its value still begins with `value`, which has only letters, digits and colons.
    pub fn delete_if(&self, key: &[u8], value: &str) -> String {
        let found = format!("redis.call([[GETRANGE]],KEYS[1],0,{})", value.len().saturating_sub(1));
        self.eval(&format!("return {found}==[[{value}]] and redis.call([[DEL]],KEYS[1])"), key)
    }

    fn eval(&self, script: &str, key: &[u8]) -> String {
        let cli = self.cli() + &self.database();
        match readable(key) {
            Some(key) => format!("{cli} EVAL '{script}' 1 {}", shell_quote(key)),
            None => format!("{cli} --quoted-input EVAL '\"{script}\"' 1 {}", escaped(key)),
        }
    }

    fn database(&self) -> String {
        match self.info.redis_settings().db() {
            0 => String::new(),
            database => format!(" -n {database}"),
        }
    }

    pub fn redacted(&self, error: &RedisError) -> String {
        self.sanitize(&error.to_string())
    }

    /// What the node said, without its password and fit to be shown.
    pub fn sanitize(&self, text: &str) -> String {
        match self.info.redis_settings().password() {
            Some(password) if !password.is_empty() => sanitize(&text.replace(password, "***")),
            _ => sanitize(text),
        }
    }
}

/// A node's name, or its whole address if that has seeds or `confirm`.
pub fn shown_address(node: &NodeAddress) -> String {
    let url = node.redacted_url();
    if node.is_group() || url.contains("confirm=") { url } else { node.to_string() }
}

/// A key that a shell and a terminal can take as it is.
fn readable(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key).ok().filter(|key| !key.chars().any(needs_escape))
}

/// Any bytes for `--quoted-input`, as one word of a shell.
fn escaped(bytes: &[u8]) -> String {
    let escaped: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    format!("'\"{escaped}\"'")
}

/// An address as the library names it.
fn named(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Commands as a person pastes them. One that asks for a password would read the next line as the password, so these stand in
/// one line.
pub fn pasteable(commands: &[String]) -> Vec<String> {
    match commands.iter().any(|command| command.contains(" --askpass")) {
        true => vec![commands.join("; ")],
        false => commands.to_vec(),
    }
}

/// Whether the text of an error says that the server rejected the credentials.
pub fn is_auth_error(error: &str) -> bool {
    ["WRONGPASS", "NOAUTH", "AUTH ", "uthentication", "invalid username"]
        .iter()
        .any(|sign| error.contains(sign))
}
#[cfg(test)]
mod tests {
    use super::*;

    /// Addresses are named as the library names them, and quoted as a shell wants it.
    #[test]
    fn a_server_is_reached_by_hand() {
        let cli = |url: &str| Endpoint::of(url).expect("an address").cli();
        assert_eq!(Endpoint::of("redis://[::1]:7421").expect("an address").name, "[::1]:7421");
        assert_eq!(cli("redis://[::1]:7421"), "redis-cli -h ::1 -p 7421");
        assert_eq!(cli("redis://me:secret@a"), "redis-cli -h a -p 6379 --user me --askpass");
        assert_eq!(cli("redis://it%27s:secret@a"), "redis-cli -h a -p 6379 --user 'it'\\''s' --askpass");
        let delete = |key: &[u8]| Endpoint::of("redis://a/3").expect("an address").delete(key);
        assert_eq!(delete(b"{a b}:x"), "redis-cli -h a -p 6379 -n 3 DEL '{a b}:x'");
        assert_eq!(pasteable(&["a".to_owned(), "b".to_owned()]), ["a", "b"]);
        assert_eq!(pasteable(&["a --askpass".to_owned(), "b".to_owned()]), ["a --askpass; b"]);
        assert_eq!(delete(b"a\n"), "redis-cli -h a -p 6379 -n 3 --quoted-input DEL '\"\\x61\\x0a\"'");
    }
}
