//! Why a node is down or has refused a command: a kind for code, and a text for people.
//!
//! The kind is set where the failure happens. Nothing may be inferred from the text, which also
//! holds the user's host names and keys, and is truncated and redacted.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use super::Explanation;

/// The kind of a node's error. Not a public interface.
///
/// If several nodes or seeds fail differently, the first of their faults in this order is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum NodeFault {
    /// The server is a Sentinel.
    Sentinel,
    /// The address cannot work as written, for another reason.
    Misconfigured,
    /// The client takes no locks on the server, because they could get two holders.
    Unsafe,
    LoginRefused,
    /// The server's TLS certificate is valid, but not for the host or the `tls_name`.
    CertificateName,
    /// The server's TLS certificate has expired, or is not valid yet.
    CertificateDate,
    /// The client does not accept the server's TLS certificate, for another reason.
    ServerCertificate,
    /// The server has ended the TLS handshake, as it does without a client certificate that it
    /// accepts.
    ClientCertificate,
    /// The reply is that of an HTTP server.
    Http,
    /// The address has no TLS, and the reply is a TLS alert.
    NeedsTls,
    /// The address has TLS, and the reply has not.
    NotTls,
    /// The reply is in no protocol that the client knows.
    NotRedis,
    /// The server has fewer databases than the address needs.
    NoDatabase,
    /// The server has no password, and so accepts only local clients.
    ProtectedMode,
    /// The server has reached `maxclients`.
    TooManyClients,
    /// The server has reached `maxmemory`.
    Full,
    /// The server cannot write its snapshot or its append-only file.
    DiskFailure,
    SlotMigrating,
    /// The keys of one command belong to different slots of a cluster.
    CrossSlot,
    ClusterDown,
    /// `min-replicas-to-write` is not met.
    WritesNeedReplicas,
    /// The server is a replica.
    ReadOnly,
    Loading,
    /// A script or a module's command has been running for too long.
    Busy,
    /// The server lacks a held key, but may not be its group's primary.
    Unconfirmed,
    /// The address has no `confirm`, and the replica that the server had gained has left it.
    ReplicaLost,
    Unresolved,
    LookupTimeout,
    NobodyListens,
    /// Nothing listens at the address of a Sentinel or cluster seed. Its primary may still run
    /// (rule 4).
    NoSeedListens,
    /// The server or a proxy has ended the TLS handshake, because it does not know the name asked
    /// for.
    UnknownTlsName,
    /// The address has no TLS, and the server hangs up, as a TLS port or a proxy without its server
    /// does.
    HangsUp,
    /// The address has TLS, and the server hangs up without an alert.
    TlsHangsUp,
    /// The server accepted the connection, but the TLS handshake or the login timed out. The port
    /// may have no TLS.
    TlsTimeout,
    /// The same for an address without TLS.
    HandshakeTimeout,
    /// A connection attempt timed out in any other way.
    Timeout,
    UnknownCommand,
    Denied(Denial),
    /// The server has carried the request out, but its ledger shows that an eviction has undone
    /// that. It is routine on a full cache.
    Evicted,
    /// The connection has ended with its client.
    ClientClosed,
    Other,
}

/// What an ACL forbids. Not a public interface.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Denial {
    Command,
    /// A command that a script calls, and that the server does not name.
    InScript,
    Key,
    Channel,
    Other,
}

impl NodeFault {
    /// Whether the address can never work as written, so that a starting client need not wait for
    /// it.
    pub fn is_misconfigured(self) -> bool {
        matches!(self, Self::Sentinel | Self::Misconfigured)
    }

    /// Whether each connection fails in this way until somebody changes a setting, so that waiting
    /// does not help.
    pub fn is_lasting(self) -> bool {
        use NodeFault::*;
        let is_certificate = matches!(
            self,
            CertificateName | CertificateDate | ServerCertificate | ClientCertificate
        );
        let is_other_service = matches!(self, Sentinel | Http | NeedsTls | NotTls | NotRedis);
        is_certificate
            || is_other_service
            || matches!(self, LoginRefused | NoDatabase | ProtectedMode)
    }

    /// Whether the server's state keeps it from creating a lock's key, whoever asks.
    pub fn stops_all_writes(self) -> bool {
        matches!(
            self,
            Self::Full
                | Self::DiskFailure
                | Self::SlotMigrating
                | Self::ClusterDown
                | Self::WritesNeedReplicas
                | Self::ReadOnly
                | Self::Loading
                | Self::Busy
        )
    }
}

/// A server or network error. Its text is sanitized for display: one line of bounded length,
/// without secrets. It may contain the key and the owner, which servers quote in some errors.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ServerMessage {
    fault: NodeFault,
    details: Arc<MessageDetails>,
}

#[derive(PartialEq, Eq, Hash, Debug)]
struct MessageDetails {
    explanation: Explanation,
    announcement: Option<Announcement>,
}

/// The failure of a primary that a Sentinel or cluster seed has named. Not a public interface.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Announcement {
    pub primary: Arc<str>,
    pub seed: String,
    /// What was observed at that primary.
    pub error: String,
}

impl ServerMessage {
    pub fn new(fault: NodeFault, text: impl Into<Explanation>) -> Self {
        let details = MessageDetails { explanation: text.into(), announcement: None };
        Self { fault, details: Arc::new(details) }
    }

    /// The error `why` of the `primary` that `seed` has named.
    pub fn announced(fault: NodeFault, why: &Explanation, primary: Arc<str>, seed: String) -> Self {
        let explanation = why.after(format_args!("primary {primary}, announced by {seed}: "));
        let announcement = Some(Announcement { primary, seed, error: why.observed() });
        Self { fault, details: Arc::new(MessageDetails { explanation, announcement }) }
    }

    pub fn fault(&self) -> NodeFault {
        self.fault
    }

    pub fn explanation(&self) -> &Explanation {
        &self.details.explanation
    }

    pub fn announcement(&self) -> Option<&Announcement> {
        self.details.announcement.as_ref()
    }

    pub fn with_fault(self, fault: NodeFault) -> Self {
        Self { fault, ..self }
    }

    /// The same fault with another text, which usually adds context to this one.
    pub fn reworded(&self, text: impl Into<Explanation>) -> Self {
        Self::new(self.fault, text)
    }
}

/// An error that no code needs to tell from others.
impl<T: Into<Arc<str>>> From<T> for ServerMessage {
    fn from(text: T) -> Self {
        Self::new(NodeFault::Other, text)
    }
}

impl Deref for ServerMessage {
    type Target = str;

    fn deref(&self) -> &str {
        self.explanation().as_str()
    }
}

impl fmt::Display for ServerMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.explanation().fmt(f)
    }
}

/// Lets an I/O error carry a fault through the `redis` crate.
impl std::error::Error for ServerMessage {}
