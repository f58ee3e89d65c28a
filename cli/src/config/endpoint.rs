//! A server's display name, and the `redis-cli` commands suggested for it. Neither ever includes a
//! password.

use redis::{ConnectionAddr, ConnectionInfo, RedisError};
use redquorum::{
    IntoNode, LedgerRemoval, NodeAddress, NodeFault, NodeStatus, ServerMessage, lone_user,
};

use super::tls::Tls;
use crate::output::format::{needs_escape, sanitize, shell_quote};

/// The connection details of one server.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The node to which this server belongs.
    pub node: NodeAddress,
    pub info: ConnectionInfo,
    /// The address without credentials, formatted as the library does.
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
                (host_and_port(host, *port), Some(host.clone()))
            }
            ConnectionAddr::Unix(path) => {
                (format!("unix:{}", sanitize(&path.to_string_lossy())), None)
            }
            _ => ("?".to_owned(), None),
        };
        Some(Self { node, info, name, host, tls_flags: String::new() })
    }

    pub fn with_tls(self, tls: &Tls) -> Self {
        Self { tls_flags: tls.cli_flags(), ..self }
    }

    /// An endpoint at another host and port, with the same credentials and TLS settings.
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
            name: host_and_port(host, port),
            host: Some(host.to_owned()),
            tls_flags: self.tls_flags.clone(),
        }
    }

    /// The server that has the node's keys: for a Sentinel or cluster address, the primary that the
    /// client has found. `None` if it has found none.
    pub fn at_primary(&self, status: &NodeStatus) -> Option<Self> {
        if !self.node.has_seeds() {
            return Some(self.clone());
        }
        let (host, port) = status.group.as_ref()?.primary.as_ref()?.rsplit_once(':')?;
        Some(self.at(host.trim_matches(['[', ']']), port.parse().ok()?))
    }

    /// The `redis-cli` invocation that connects to this server as the configured user.
    pub fn cli(&self) -> String {
        let settings = self.info.redis_settings();
        self.cli_as(settings.password().and(settings.username()), settings.password().is_some())
    }

    /// Like [`Self::cli`], for another user. `None` is the default user.
    pub fn cli_as(&self, user: Option<&str>, has_password: bool) -> String {
        let user = user.map(|user| format!(" --user {}", shell_quote(user))).unwrap_or_default();
        let password = if has_password { " --askpass" } else { "" };
        let address = match self.info.addr() {
            ConnectionAddr::Unix(path) => format!("-s {}", shell_quote(&path.to_string_lossy())),
            ConnectionAddr::TcpTls { host, port, insecure, .. } => {
                let insecure = if *insecure { " --insecure" } else { "" };
                let name = self.node.tls_name().map(|name| format!(" --sni {}", shell_quote(name)));
                let name = name.unwrap_or_default();
                format!(
                    "-h {} -p {port} --tls{insecure}{name}{}",
                    shell_quote(host),
                    self.tls_flags
                )
            }
            ConnectionAddr::Tcp(host, port) => format!("-h {} -p {port}", shell_quote(host)),
            _ => return "redis-cli".to_owned(),
        };
        format!("redis-cli {address}{user}{password}")
    }

    /// Advice to give the node's address this `confirm`, in words that fit its query.
    pub fn set_confirm(&self, confirm: usize) -> String {
        if self.node.has_confirm() {
            format!("write confirm={confirm} in the address")
        } else {
            format!("add {}confirm={confirm} to the address", self.node.option_separator())
        }
    }

    /// The ACL user as which the client is logged in. Messages use [`Self::shown_user`].
    pub fn user(&self) -> &str {
        self.info.redis_settings().username().unwrap_or("default")
    }

    /// Whether the address has a user but no password, so that the name may be a misplaced one.
    pub fn has_lone_user(&self) -> bool {
        lone_user(self.info.redis_settings()).is_some()
    }

    /// How a message names that user.
    pub fn shown_user(&self) -> String {
        if self.has_lone_user() {
            return "the address's user".to_owned();
        }
        format!("user \"{}\"", self.user())
    }

    /// Advice for a refused login, if the password has what an editor or a paste may have added. It
    /// is sent as it is, since a real password can have that too.
    pub fn password_advice(&self) -> Option<&'static str> {
        let password = self.info.redis_settings().password()?;
        let is_quoted = |quote| password.starts_with(quote) && password.ends_with(quote);
        if password.trim() != password {
            Some("the password begins or ends with a space: remove that, unless it is part of it")
        } else if is_quoted('"') || is_quoted('\'') {
            Some("the password has quotes around it: remove them, unless they are part of it")
        } else {
            None
        }
    }

    /// A command that deletes `key`, which may contain arbitrary bytes.
    pub fn delete(&self, key: &[u8]) -> String {
        let cli = self.cli() + &self.database();
        match readable(key) {
            Some(key) => format!("{cli} DEL {}", shell_quote(key)),
            None => format!("{cli} --quoted-input DEL {}", escaped(key)),
        }
    }

    /// A command that deletes `key` only if it still has no TTL. It is safe to run late or twice,
    /// because it spares a lock acquired meanwhile.
    pub fn delete_if_no_ttl(&self, key: &[u8]) -> String {
        const SCRIPT: &str =
            "return redis.call([[PTTL]],KEYS[1])==-1 and redis.call([[DEL]],KEYS[1])";
        self.eval(SCRIPT, &[key])
    }

    /// A command that deletes `key` only if its value still begins with `value`, which must contain
    /// only letters, digits and colons. It first deletes the holder's `entries` in a ledger.
    pub fn delete_if(&self, key: &[u8], value: &str, entries: Option<&LedgerRemoval>) -> String {
        let found = format!("redis.call([[GETRANGE]],KEYS[1],0,{})", value.len().saturating_sub(1));
        let script = format!("return {found}==[[{value}]] and redis.call([[DEL]],KEYS[1])");
        match entries {
            Some(LedgerRemoval { ledger_key, statements }) => {
                self.eval(&format!("{statements} {script}"), &[key, ledger_key])
            }
            None => self.eval(&script, &[key]),
        }
    }

    /// A command that undoes the revocation of `key`, and keeps its TTL. It leaves any other value
    /// alone.
    pub fn restore_revoked(&self, key: &[u8]) -> String {
        const SCRIPT: &str = "local v=redis.call([[GET]],KEYS[1]) return v and \
                              v:sub(1,8)==[[revoked:]] and \
                              redis.call([[SET]],KEYS[1],v:sub(9),[[XX]],[[KEEPTTL]])";
        self.eval(SCRIPT, &[key])
    }

    fn eval(&self, script: &str, keys: &[&[u8]]) -> String {
        let (cli, count) = (self.cli() + &self.database(), keys.len());
        let quoted: Option<Vec<_>> =
            keys.iter().map(|key| readable(key).map(shell_quote)).collect();
        if let Some(quoted) = quoted {
            return format!("{cli} EVAL '{script}' {count} {}", quoted.join(" "));
        }
        let escaped: Vec<_> = keys.iter().map(|key| escaped(key)).collect();
        format!("{cli} --quoted-input EVAL '\"{script}\"' {count} {}", escaped.join(" "))
    }

    fn database(&self) -> String {
        match self.info.redis_settings().db() {
            0 => String::new(),
            database => format!(" -n {database}"),
        }
    }

    pub fn redacted(&self, error: &RedisError) -> ServerMessage {
        ServerMessage::new(NodeFault::of_error(error), self.sanitize(&error.to_string()))
    }

    /// Masks the password in text from the server and makes it safe to print.
    pub fn sanitize(&self, text: &str) -> String {
        sanitize(&ServerMessage::redact_login(text, self.info.redis_settings()))
    }
}

/// The address to display for a node: its host and port, or the whole address without credentials
/// if it has seeds, a `confirm` or a `tls_name`.
pub fn shown_address(node: &NodeAddress) -> String {
    let has_options = node.is_group() || node.has_confirm() || node.tls_name().is_some();
    if has_options { node.redacted_url() } else { node.to_string() }
}

/// Returns the key as text if it is UTF-8 without characters that need escaping.
fn readable(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key).ok().filter(|key| !key.chars().any(needs_escape))
}

/// Hex-escapes bytes as a single shell word for `redis-cli --quoted-input`.
fn escaped(bytes: &[u8]) -> String {
    let escaped: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    format!("'\"{escaped}\"'")
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Joins the commands into one line if any of them prompts for a password. Otherwise the prompt
/// would read the next pasted line as the password.
pub fn pasteable(commands: &[String]) -> Vec<String> {
    match commands.iter().any(|command| command.contains(" --askpass")) {
        true => vec![commands.join("; ")],
        false => commands.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_are_quoted_for_the_shell() {
        let cli = |url: &str| Endpoint::of(url).expect("an address").cli();
        assert_eq!(Endpoint::of("redis://[::1]:7421").expect("an address").name, "[::1]:7421");
        assert_eq!(cli("redis://[::1]:7421"), "redis-cli -h ::1 -p 7421");
        assert_eq!(cli("redis://me:secret@a"), "redis-cli -h a -p 6379 --user me --askpass");
        assert_eq!(
            cli("redis://it%27s:secret@a"),
            "redis-cli -h a -p 6379 --user 'it'\\''s' --askpass"
        );
        let delete = |key: &[u8]| Endpoint::of("redis://a/3").expect("an address").delete(key);
        assert_eq!(delete(b"{a b}:x"), "redis-cli -h a -p 6379 -n 3 DEL '{a b}:x'");
        assert_eq!(pasteable(&["a".to_owned(), "b".to_owned()]), ["a", "b"]);
        assert_eq!(pasteable(&["a --askpass".to_owned(), "b".to_owned()]), ["a --askpass; b"]);
        assert_eq!(
            delete(b"a\n"),
            "redis-cli -h a -p 6379 -n 3 --quoted-input DEL '\"\\x61\\x0a\"'"
        );
    }
}
