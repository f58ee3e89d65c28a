//! Words the faults of nodes and their cures, for errors, for a node's status and for `doctor`. The
//! text has no addresses.

use crate::config::BuilderOption::{TlsClientCertificate, TlsRoots};
use crate::protocol::lock::message::{Explanation, NodeFault};
use crate::protocol::nodes::replicas::REPLICA_MEMORY;

/// What a node's error says about it, and what to do. It follows the node's name. `None` if the
/// fault shows no cause.
pub(crate) fn describe_fault(fault: NodeFault) -> Option<Explanation> {
    use NodeFault::{HandshakeTimeout, HangsUp, TlsHangsUp, TlsTimeout};
    let observed = observation(fault)?;

    // These observations list the possible causes, which their cures would repeat.
    let is_ambiguous = matches!(fault, HangsUp | TlsHangsUp | TlsTimeout | HandshakeTimeout);
    Some(match cure_for(fault).filter(|_| !is_ambiguous) {
        Some(cure) => Explanation::clauses(observed, cure),
        None => observed.into(),
    })
}

fn observation(fault: NodeFault) -> Option<&'static str> {
    Some(match fault {
        NodeFault::Full => "is full",
        NodeFault::DiskFailure => "cannot write to its disk",
        NodeFault::SlotMigrating => "is migrating the locks' slot to another shard",
        NodeFault::CrossSlot => "is in a cluster, and this lock's keys are in different slots",
        NodeFault::ClusterDown => {
            "is in a cluster that is down: with cluster-require-full-coverage yes, any failed \
             shard causes that"
        }
        NodeFault::WritesNeedReplicas => "has fewer replicas than its min-replicas-to-write",
        NodeFault::LoginRefused => "has rejected the login",
        NodeFault::ProtectedMode => "is in protected mode",
        NodeFault::TooManyClients => "has too many connections",
        NodeFault::ReplicaLost => "has lost its replica, which may have replaced it",
        NodeFault::Loading => "is still loading its data",
        NodeFault::Busy => "is busy with a script",
        NodeFault::ReadOnly => "is a replica",
        NodeFault::Sentinel => "is a Sentinel, which stores no locks",
        NodeFault::CertificateName => "has a certificate for another name",
        NodeFault::CertificateDate => "has a certificate that has expired or is not valid yet",
        NodeFault::ServerCertificate => "has a certificate that this client does not trust",
        NodeFault::ClientCertificate => "demands a client certificate, or has refused this one",
        NodeFault::UnknownTlsName => "demands another TLS name",
        NodeFault::Http => "replies in HTTP",
        NodeFault::NeedsTls => "replies in TLS",
        NodeFault::NotTls => "replies, but not in TLS",
        NodeFault::NotRedis => "replies, but not in the Redis protocol",
        NodeFault::NoDatabase => "lacks the database that its address names",
        NodeFault::Unresolved | NodeFault::LookupTimeout => "has a host name that was not resolved",
        NodeFault::NobodyListens | NodeFault::NoSeedListens => {
            "has an address at which nothing listens"
        }
        NodeFault::HangsUp => {
            "closes each connection, as a proxy without its server or a TLS port does"
        }
        NodeFault::TlsHangsUp => {
            "closes each connection, as a proxy without its server does, or a server that \
             demands a client certificate or a tls_name"
        }
        NodeFault::TlsTimeout => {
            "accepts connections, but does not reply: its port may have no TLS, a proxy may \
             lack its server, the server may hang, or the network may drop large packets"
        }
        NodeFault::HandshakeTimeout => {
            "accepts connections, but does not reply: a proxy may lack its server, the server \
             may hang, or the network may drop large packets"
        }
        NodeFault::Timeout => "does not reply",
        _ => return None,
    })
}

/// What to do about a fault. If it has several possible causes, the text lists them. Not a public
/// interface.
#[doc(hidden)]
pub fn cure_for(fault: NodeFault) -> Option<String> {
    let cure = match fault {
        NodeFault::Full => {
            "free memory on it, or raise maxmemory; if fencing counters fill it, lower \
             `fencing_retention`"
        }
        NodeFault::DiskFailure => "make room on it, or let the server write there",
        NodeFault::SlotMigrating => "if that is stuck, run `redis-cli --cluster fix`",
        NodeFault::CrossSlot => "use a prefix with a hash tag, such as {locks}:",
        NodeFault::LoginRefused => "check the user and the password",
        NodeFault::ProtectedMode => {
            "in protected mode, it accepts only local clients. To end that, give the server a \
             password, which all its applications then need, and add it to the address"
        }
        NodeFault::TooManyClients => {
            "close unused connections to the server, or raise its maxclients"
        }
        NodeFault::NoDatabase => {
            "name a database that the server has, such as 0, in the address of every client"
        }
        NodeFault::Loading => "wait until it has loaded its data",
        NodeFault::Busy => {
            "wait for the script. If its application can do without it, end it with SCRIPT KILL"
        }
        NodeFault::ReplicaLost => &format!(
            "bring the replica back, or point the address at the new primary. {}",
            after_removal()
        ),
        NodeFault::Unresolved => {
            "correct the host name, or check its DNS record and this machine's resolver"
        }
        NodeFault::LookupTimeout => {
            "check this machine's DNS resolver and the route to it, or set a longer connect timeout"
        }
        NodeFault::CertificateName => {
            "if you reach the server through a tunnel, a private endpoint or its IP address, set \
             tls_name=NAME in the address's query, with a name that its certificate has. Otherwise \
             correct the host"
        }
        NodeFault::CertificateDate => {
            "renew the server's certificate, or correct this machine's clock"
        }
        NodeFault::ServerCertificate => &format!(
            "name the CA of the server's certificate with {TlsRoots}, unless the error names a \
             flaw of the certificate itself"
        ),
        NodeFault::ClientCertificate => &format!(
            "give the client a current certificate with {TlsClientCertificate}. It has only one, \
             so all nodes must trust its CA. The server's log says why it has ended the handshake"
        ),
        NodeFault::Http => {
            "an ingress or web server has this port: use the Redis server's own port, or make the \
             proxy forward plain TCP"
        }
        NodeFault::NeedsTls => "begin the address with rediss://",
        NodeFault::NotTls => {
            "correct the port, or begin the address with redis:// if this is a Redis server \
             without TLS"
        }
        NodeFault::NotRedis => "correct the port, which belongs to another service",
        NodeFault::HangsUp => {
            "if the port has TLS, begin the address with rediss://; otherwise check that any proxy \
             reaches its server"
        }
        NodeFault::TlsHangsUp => &format!(
            "check that any proxy reaches its server, and that the port has TLS. If the server \
             demands a client certificate, give one that it trusts with {TlsClientCertificate}. \
             If a proxy routes by TLS name, set tls_name=NAME in the address's query"
        ),
        NodeFault::UnknownTlsName => {
            "the server or its proxy routes by TLS name: put the server's host name into the \
             address, or set tls_name=NAME in its query"
        }
        NodeFault::TlsTimeout => {
            "if the port has no TLS, write redis:// in place of rediss://. Otherwise a proxy may \
             not reach its server, the server may hang or be overloaded, or a VPN with a wrong MTU \
             may drop large packets"
        }
        NodeFault::HandshakeTimeout => {
            "the cause is not known. A proxy may not reach its server, the server may hang or be \
             overloaded, or a VPN with a wrong MTU may drop large packets"
        }
        _ => return None,
    };
    Some(cure.to_owned())
}

/// The sentence that tells when a client forgets a replica.
pub(super) fn after_removal() -> String {
    let minutes = REPLICA_MEMORY.as_secs() / 60;
    format!("If the replica was removed on purpose, locks resume {minutes} minutes after it left")
}
