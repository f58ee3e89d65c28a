//! Words the faults of nodes. The text has no addresses.

use crate::protocol::lock::message::{Explanation, NodeFault};

/// What a node's error says about it, and what to do. It follows the node's name. `None` if the
/// fault shows no cause.
pub(crate) fn describe_fault(fault: NodeFault) -> Option<Explanation> {
    Some(match fault {
        NodeFault::Full => Explanation::clauses(
            "is full",
            "free memory on it, or raise maxmemory; if fencing counters fill it, lower \
             `fencing_retention`",
        ),
        NodeFault::DiskFailure => Explanation::clauses(
            "cannot write to its disk",
            "make room on it, or let the server write there",
        ),
        NodeFault::SlotMigrating => Explanation::clauses(
            "is migrating the locks' slot to another shard",
            "if that is stuck, run `redis-cli --cluster fix`",
        ),
        NodeFault::CrossSlot => Explanation::clauses(
            "is in a cluster, and this lock's keys are in different slots",
            "use a prefix with a hash tag, such as {locks}:",
        ),
        NodeFault::ClusterDown => {
            "is in a cluster that is down: with cluster-require-full-coverage yes, any failed \
             shard causes that"
                .into()
        }
        NodeFault::WritesNeedReplicas => "has fewer replicas than its min-replicas-to-write".into(),
        NodeFault::LoginRefused => {
            Explanation::clauses("has rejected the login", "check the user and the password")
        }
        NodeFault::ProtectedMode => {
            Explanation::clauses("is in protected mode", "give it a password")
        }
        NodeFault::TooManyClients => {
            Explanation::clauses("has too many connections", "close some, or raise maxclients")
        }
        NodeFault::ReplicaLost => Explanation::clauses(
            "has lost its replica, which may have replaced it",
            "bring the replica back, or point the address at the new primary. If it was removed \
             on purpose, locks resume 2 minutes after it left",
        ),
        NodeFault::Loading => "is still loading its data".into(),
        NodeFault::Busy => {
            Explanation::clauses("is busy with a script", "if that is stuck, run SCRIPT KILL")
        }
        NodeFault::ReadOnly => "is a replica".into(),
        NodeFault::Sentinel => "is a Sentinel, which stores no locks".into(),
        NodeFault::CertificateName => Explanation::clauses(
            "has a certificate for another name",
            "if it is the right server, set tls_name=NAME in its address's query",
        ),
        NodeFault::CertificateDate => Explanation::clauses(
            "has a certificate that has expired or is not valid yet",
            "renew it, or check this machine's clock",
        ),
        NodeFault::ServerCertificate => Explanation::clauses(
            "has a certificate that this client does not trust",
            "check the client's TLS roots",
        ),
        NodeFault::ClientCertificate => Explanation::clauses(
            "demands a client certificate, or has refused this one",
            "a client has only one, which all nodes must trust",
        ),
        NodeFault::UnknownTlsName => Explanation::clauses(
            "demands another TLS name",
            "use its host name, or set tls_name=NAME in its address's query",
        ),
        NodeFault::Http => Explanation::clauses(
            "replies in HTTP",
            "use the server's own port, or a proxy that forwards plain TCP",
        ),
        NodeFault::NeedsTls => {
            Explanation::clauses("replies in TLS", "begin its address with rediss://")
        }
        NodeFault::NotTls => {
            Explanation::clauses("replies, but not in TLS", "check its port and its scheme")
        }
        NodeFault::NotRedis => {
            Explanation::clauses("replies, but not in the Redis protocol", "check its port")
        }
        NodeFault::NoDatabase => "lacks the database that its address names".into(),
        NodeFault::Unresolved | NodeFault::LookupTimeout => {
            "has a host name that was not resolved".into()
        }
        NodeFault::NobodyListens | NodeFault::NoSeedListens => {
            "has an address at which nothing listens".into()
        }
        NodeFault::HangsUp => {
            "closes each connection, as a proxy without its server or a TLS port does".into()
        }
        NodeFault::TlsHangsUp => {
            "closes each connection, as a proxy without its server does, or a server that \
             demands a client certificate or a tls_name"
                .into()
        }
        NodeFault::TlsTimeout => {
            "accepts connections, but does not reply: its port may have no TLS, a proxy may \
             lack its server, the server may hang, or the network may drop large packets"
                .into()
        }
        NodeFault::HandshakeTimeout => {
            "accepts connections, but does not reply: a proxy may lack its server, the server \
             may hang, or the network may drop large packets"
                .into()
        }
        NodeFault::Timeout => "does not reply".into(),
        _ => return None,
    })
}
