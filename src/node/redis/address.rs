//! The address of a server: parsed once, shown without secrets, compared with others.

use std::fmt;
use std::sync::Arc;

use redis::{ConnectionAddr, ConnectionInfo, ProtocolVersion};

use super::sanitize::shown;
use crate::node::topology::{Endpoint, Topology};
pub(crate) use crate::node::url::AddressError;
use crate::protocol::message::ServerMessage;

/// What stands in place of a secret.
const REDACTED: &str = "***";

/// One server's address with its credentials, which never show in any output.
#[derive(Clone)]
pub(crate) struct Address {
    info: ConnectionInfo,
    name: Arc<str>,
    /// With discovery, `info` has the first seed's address, and the credentials and database of the data servers.
    topology: Topology,
}

impl Address {
    /// Reads a URL, or `host:port`.
    pub(crate) fn parse(url: &str) -> Result<Self, AddressError> {
        let (info, topology) = crate::node::url::parse(url)?;
        let address = Self::new(info)?;
        Ok(Self { name: group_name(&address, &topology).unwrap_or(address.name), topology, ..address })
    }

    /// Takes connection info made elsewhere, with TLS certificates for instance.
    pub(crate) fn new(info: ConnectionInfo) -> Result<Self, AddressError> {
        let name = name(&info);
        if !info.addr().is_supported() {
            return Err(AddressError::TlsNotCompiled { url: name });
        }
        if info.redis_settings().db() < 0 {
            return Err(AddressError::Malformed { url: name, reason: "negative database number".into() });
        }
        // A lock sends small packets, and must not wait until there are more.
        let tcp = info.tcp_settings().clone().set_nodelay(true);
        let redis = info.redis_settings().clone().set_skip_set_lib_name();
        let info = info.set_tcp_settings(tcp).set_redis_settings(redis);
        Ok(Self { info, name: name.into(), topology: Topology::default() })
    }

    /// The name in reports and logs: host, port, database; no credentials.
    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// The address as a URL, without credentials.
    pub(crate) fn redacted_url(&self) -> String {
        let tls = if self.is_tls() { "s" } else { "" };
        let database = if self.database() == 0 { String::new() } else { format!("/{}", self.database()) };
        let mut options = Vec::new();
        let mut url = match (&self.topology.discovery, self.info.addr()) {
            (Some(discovery), _) => {
                let mut seeds = discovery.seeds.iter().map(Endpoint::to_string);
                let first = seeds.next().unwrap_or_default();
                options.extend(seeds.map(|seed| format!("addr={seed}")));
                match &discovery.sentinel {
                    Some(sentinel) => format!("redis{tls}+sentinel://{first}/{}{database}", sentinel.group),
                    None => format!("redis{tls}+cluster://{first}"),
                }
            }
            (None, ConnectionAddr::Unix(path)) => {
                options.extend(database.strip_prefix('/').map(|database| format!("db={database}")));
                format!("unix://{}", shown(&path.to_string_lossy()))
            }
            (None, _) => format!("redis{tls}://{}", self.name.trim_start_matches("tls://")),
        };
        options.extend(self.topology.confirm.map(|confirm| format!("confirm={confirm}")));
        if !options.is_empty() {
            url += &format!("?{}", options.join("&"));
        }
        url + if self.is_insecure() { "#insecure" } else { "" }
    }

    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// A server that discovery has named, with this address's name, credentials and TLS settings.
    pub(crate) fn at(&self, Endpoint { host, port }: &Endpoint) -> Self {
        let (host, port) = (host.clone(), *port);
        let addr = match self.info.addr().clone() {
            ConnectionAddr::TcpTls { insecure, tls_params, .. } => {
                ConnectionAddr::TcpTls { host, port, insecure, tls_params }
            }
            _ => ConnectionAddr::Tcp(host, port),
        };
        Self { info: self.info.clone().set_addr(addr), ..self.clone() }
    }

    /// The same server with only these credentials and no database, as a Sentinel needs it.
    pub(crate) fn with_login(&self, user: Option<&str>, password: Option<&str>) -> Self {
        let anonymous = redis::RedisConnectionInfo::default().set_skip_set_lib_name();
        let address = Self { info: self.info.clone().set_redis_settings(anonymous), ..self.clone() };
        match password {
            Some(password) => address.with_credentials(user, password),
            None => address,
        }
    }

    /// Whether both lead to the same server, even with another database or user. Then they are not independent.
    pub(crate) fn is_same_server(&self, other: &Address) -> bool {
        match (&self.topology.discovery, &other.topology.discovery) {
            (Some(mine), Some(theirs)) => return mine.is_same_group(theirs),
            (None, None) => {}
            _ => return false,
        }
        match (self.info.addr(), other.info.addr()) {
            (ConnectionAddr::Unix(mine), ConnectionAddr::Unix(theirs)) => mine == theirs,
            (mine, theirs) => host_and_port(mine).is_some_and(|mine| host_and_port(theirs) == Some(mine)),
        }
    }

    /// Whether nothing differs: neither the way to the server, nor the user or the password. Certificates cannot be
    /// compared, so they may always differ.
    pub(crate) fn is_same(&self, other: &Address) -> bool {
        let [mine, theirs] = [&self.info, &other.info].map(ConnectionInfo::redis_settings);
        let has_certificates =
            |info: &ConnectionInfo| matches!(info.addr(), ConnectionAddr::TcpTls { tls_params: Some(_), .. });
        self.info.addr() == other.info.addr()
            && ![&self.info, &other.info].into_iter().any(has_certificates)
            && mine.db() == theirs.db()
            && self.topology == other.topology
            && (mine.username(), mine.password()) == (theirs.username(), theirs.password())
    }

    /// The number of the database.
    pub(crate) fn database(&self) -> i64 {
        self.info.redis_settings().db()
    }

    /// The same address, spoken to with this protocol version.
    pub(crate) fn with_protocol(&self, protocol: ProtocolVersion) -> ConnectionInfo {
        let redis = self.info.redis_settings().clone().set_protocol(protocol);
        self.info.clone().set_redis_settings(redis)
    }

    /// The same address with another password, and another user if one is given.
    pub(crate) fn with_credentials(mut self, user: Option<&str>, password: &str) -> Self {
        let mut redis = self.info.redis_settings().clone().set_password(password);
        if let Some(user) = user {
            redis = redis.set_username(user);
        }
        self.info = self.info.set_redis_settings(redis);
        self
    }

    /// The user and the password.
    pub(crate) fn credentials(&self) -> (Option<&str>, Option<&str>) {
        (self.info.redis_settings().username(), self.info.redis_settings().password())
    }

    /// Whether it is a plain TCP address: a hint for errors.
    pub(crate) fn is_plain_tcp(&self) -> bool {
        matches!(self.info.addr(), ConnectionAddr::Tcp(..))
    }

    /// Whether it comes with a password.
    pub(crate) fn has_password(&self) -> bool {
        self.info.redis_settings().password().is_some()
    }

    /// Whether its password is so long that no random value has it in it by chance.
    pub(crate) fn has_long_password(&self) -> bool {
        self.info.redis_settings().password().is_some_and(|password| password.len() >= 16)
    }

    /// Whether it is an address with TLS: a hint for errors.
    pub(crate) fn is_tls(&self) -> bool {
        matches!(self.info.addr(), ConnectionAddr::TcpTls { .. })
    }

    /// Whether it has TLS without certificate verification.
    pub(crate) fn is_insecure(&self) -> bool {
        matches!(self.info.addr(), ConnectionAddr::TcpTls { insecure: true, .. })
    }

    /// Bytes of the server's without this node's password, if it is in them.
    pub(crate) fn redact_bytes(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let password =
            self.info.redis_settings().password().filter(|password| !password.is_empty())?.as_bytes();
        let mut rest = bytes;
        let mut redacted = Vec::new();
        while let Some(at) = rest.windows(password.len()).position(|part| part == password) {
            redacted.extend_from_slice(&rest[..at]);
            redacted.extend_from_slice(REDACTED.as_bytes());
            rest = &rest[at + password.len()..];
        }
        (rest.len() < bytes.len()).then(|| [redacted.as_slice(), rest].concat())
    }

    /// A message of the server's or the network's without this node's password: a server that does not know HELLO
    /// answers with its arguments.
    pub(crate) fn redact(&self, message: &str) -> ServerMessage {
        match self.info.redis_settings().password() {
            Some(password) if !password.is_empty() => message.replace(password, REDACTED).into(),
            _ => message.into(),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Address").field(&self.name).finish()
    }
}

fn name(info: &ConnectionInfo) -> String {
    let db = info.redis_settings().db();
    let db = if db == 0 { String::new() } else { format!("/{db}") };
    // As in a URL: else the port of an IPv6 address looks like a part of it.
    let host_of = |host: &str| if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    match info.addr() {
        ConnectionAddr::Tcp(host, port) => format!("{}:{port}{db}", host_of(host)),
        ConnectionAddr::TcpTls { host, port, .. } => format!("tls://{}:{port}{db}", host_of(host)),
        ConnectionAddr::Unix(path) => format!("unix:{}{db}", shown(&path.to_string_lossy())),
        other => format!("{other}{db}"),
    }
}

/// The name of a node with discovery. It names the first seed, so it survives a failover.
fn group_name(address: &Address, topology: &Topology) -> Option<Arc<str>> {
    let discovery = topology.discovery.as_ref()?;
    let (seed, tls) = (discovery.seeds.first()?, if address.is_tls() { "+tls" } else { "" });
    let name = match (&discovery.sentinel, address.database()) {
        (Some(sentinel), 0) => format!("sentinel{tls}://{seed}/{}", sentinel.group),
        (Some(sentinel), db) => format!("sentinel{tls}://{seed}/{}/{db}", sentinel.group),
        (None, _) => format!("cluster{tls}://{seed}"),
    };
    Some(name.into())
}

fn host_and_port(addr: &ConnectionAddr) -> Option<(String, u16)> {
    match addr {
        ConnectionAddr::Tcp(host, port) => Some((host.to_ascii_lowercase(), *port)),
        ConnectionAddr::TcpTls { host, port, .. } => Some((host.to_ascii_lowercase(), *port)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(url: &str) -> Address {
        Address::parse(url).unwrap()
    }

    /// Rule 10: passwords never show, whatever is wrong with the URL.
    #[test]
    fn no_password_in_any_output() {
        let good = address("redis://user:S3ntinel@127.0.0.1:7000/3");
        assert_eq!(&**good.name(), "127.0.0.1:7000/3");
        assert!(!format!("{good:?}").contains("S3ntinel"));
        assert!(good.has_password() && !address("redis://user@127.0.0.1").has_password());
        assert_eq!(good.redact_bytes(b"nothing to hide"), None);
        assert_eq!(
            &*good.redact("unknown command 'HELLO', args: '3' 'AUTH' 'S3ntinel'"),
            "unknown command 'HELLO', args: '3' 'AUTH' '***'"
        );

        let bad = [
            "redis://user:S3ntinel@host:99999",
            "redis://:S3ntinel@",
            "http://user:S3ntinel@host",
            "user:S3ntinel@host",
            "redis://user:S3ntinel@host/notadb",
            "redis+unix:///nowhere?pass=S3ntinel&db=x",
            "redis://:S3ntinel?x@host:6379",
            "redis://user:S3ntinel?x@host:99999",
            "redis://user:x?S3ntinel@host:99999",
            "redis://:S3ntinel#x?a@host:99999",
            "redis://host:99999?pass=x@S3ntinel",
            "redis://user:x?protocol=S3ntinel@host",
            "user:S3ntinel@://",
            "redis://host?protocol=resp3&pass=x#S3ntinel",
        ];
        let reason = |url| match Address::parse(url) {
            Err(AddressError::Malformed { reason, .. }) => reason,
            parsed => panic!("{parsed:?}"),
        };
        assert!(reason("redis://host/notadb").contains("database"), "{}", reason("redis://host/notadb"));
        for url in bad {
            let shown = match Address::parse(url) {
                Ok(address) => format!("{address:?}"),
                Err(error) => format!("{error:?}"),
            };
            assert!(!shown.contains("S3ntinel"), "{url}: {shown}");
        }
    }

    /// An empty password is no secret: what a server says is shown as it is.
    #[test]
    fn an_empty_password_is_not_masked() {
        let info = address("redis://127.0.0.1:7000").info;
        let redis = info.redis_settings().clone().set_password("");
        let address = Address::new(info.set_redis_settings(redis)).unwrap();
        assert_eq!((&*address.redact("ERR no"), address.redact_bytes(b"ERR no")), ("ERR no", None));
    }

    /// Two addresses of one server are not two nodes, whatever the database, the user or the spelling of the case.
    #[test]
    fn same_server_is_recognised() {
        let one = address("redis://LOCALHOST:7000/1");
        assert!(one.is_same_server(&address("redis://me:pw@localhost:7000/2")));
        assert!(!one.is_same_server(&address("redis://localhost:7001/1")));
        let unix = address("redis+unix:///tmp/a.sock?db=1");
        assert!(unix.is_same_server(&address("redis+unix:///tmp/a.sock")));
        assert!(!unix.is_same_server(&one));
        assert_eq!(&**unix.name(), "unix:/tmp/a.sock/1");
    }
}
