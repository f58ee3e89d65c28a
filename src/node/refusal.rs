//! Words why the client refuses a node, for the log, for errors and for a node's status.

use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::lock::verdict::Refusal;
use crate::protocol::nodes::replicas::safe_confirm;

const SEVERAL_SERVERS: &str = "its address leads to several independent servers, and each would \
                               grant the same lock. Give every server its own address, and list \
                               them all. To accept two holders, use `without_address_check`";

const NO_MARKER: &str = "this client may not use its key redquorum:node, by which it notices a \
                         flush, so a flush could give a lock two holders. Check the client's \
                         prefix, and let its ACL user run TIME, and GET and SET on keys with that \
                         prefix";

const NO_TIME: &str = "this client may not run TIME, and so cannot write the key redquorum:node, by \
                       which it notices a flush. A flush could then give a lock two holders. Let \
                       its ACL user run TIME (+time), and GET and SET on keys with its prefix";

/// The cause, the cure and the opt-out. `separator` is what appends an option to the node's address.
pub(crate) fn describe(refusal: Refusal, separator: char) -> ServerMessage {
    let add = |confirm: usize| format!("{separator}confirm={confirm} to its address");
    let accept = format!(
        "If nothing ever promotes a replica, or to accept two holders after a failover, add {}",
        add(0)
    );

    let text = match refusal {
        Refusal::SeveralServers => SEVERAL_SERVERS.to_owned(),
        Refusal::NoMarker => NO_MARKER.to_owned(),
        Refusal::NoTime => NO_TIME.to_owned(),
        Refusal::TooManyReplicas { count } => format!(
            "its primary has {count} replicas, but a Sentinel address has confirm=1 by default, so \
             a partition can give a lock two holders. Add {}. If the further replicas are \
             temporary, or to accept that risk, add {}",
            add(safe_confirm(count.into())),
            add(1)
        ),
        Refusal::Replicas { count, supports_confirm } => {
            let (replicas, price) = if count == 1 {
                ("replica", "either server is down")
            } else {
                ("replicas", "too few replicas are in sync")
            };
            let cure = if supports_confirm {
                format!("Add {}; locks then stop while {price}", add(safe_confirm(count.into())))
            } else {
                "This server does not support confirm, so use one without replicas, or fencing \
                 tokens"
                    .to_owned()
            };
            format!(
                "it has {count} {replicas}, and its address has no confirm, so a failover can give \
                 a lock two holders. {cure}. {accept}"
            )
        }
        Refusal::HiddenReplicas { is_info_forbidden } => {
            let (seen, cure) = if is_info_forbidden {
                ("it forbids INFO, and so hides", "Allow INFO (ACL +info)")
            } else {
                ("its INFO hides", "Use a server that lists its replicas, or fencing tokens")
            };
            format!(
                "{seen} whether it has replicas, with which a failover can give a lock two \
                 holders. {cure}. {accept}"
            )
        }
        Refusal::ReplicaLeft => format!(
            "its replica has left it, and may be the primary now, which would give a lock two \
             holders. If the replica was removed on purpose, restart this client. {accept}"
        ),
    };
    ServerMessage::new(NodeFault::Unsafe, text)
}

/// Why the client does not use a server that the replica at `follower` has left.
pub(crate) fn describe_desertion(follower: &str, separator: char) -> ServerMessage {
    let text = format!(
        "its replica {follower} no longer follows it, and may be the primary now. Bring that \
         replica back, or point the address at the new primary; if it was removed on purpose, \
         restart this client. To accept two holders after a failover, add {separator}confirm=0 to \
         the address"
    );
    ServerMessage::new(NodeFault::ReplicaLost, text)
}
