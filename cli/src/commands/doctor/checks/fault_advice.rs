//! What to do about a node's fault. Where a fault has several possible causes, the advice lists
//! them.

use redquorum::NodeFault;

/// For a server that replies to one command, and not to the next.
pub const STALLED: &str = "the cause is not known. The server may hang or be overloaded, or the \
                           network may drop large packets: check the MTU of any VPN or tunnel";

/// What to do about an error with which a running server turns clients away.
pub fn advice_on_refusal(fault: NodeFault) -> &'static str {
    match fault {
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
        _ => "fix the cause that the server names; its log may have details",
    }
}

/// What to do if DNS, TLS, a proxy or the network keeps the client from a server that may well be
/// running.
pub fn advice_on_connection(fault: NodeFault) -> Option<&'static str> {
    Some(match fault {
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
        NodeFault::ServerCertificate => {
            "name the CA of the server's certificate with --tls-roots, unless the error names a \
             flaw of the certificate itself"
        }
        NodeFault::ClientCertificate => {
            "give the client a current certificate with --tls-cert and --tls-key. It has only one, \
             so all nodes must trust its CA. The server's log says why it has ended the handshake"
        }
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
        NodeFault::TlsHangsUp => {
            "check that any proxy reaches its server, and that the port has TLS. If the server \
             demands a client certificate, give one that it trusts with --tls-cert and --tls-key. \
             If a proxy routes by TLS name, set tls_name=NAME in the address's query"
        }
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
    })
}
