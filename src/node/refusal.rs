//! Words why the client refuses a node, for the log, for errors and for a node's status.

use super::faults::after_removal;
use crate::config::BuilderOption::WithoutAddressCheck;
use crate::protocol::lock::message::{Explanation, NodeFault, ServerMessage};
use crate::protocol::lock::verdict::UnsafeSetup;
use crate::protocol::nodes::replicas::safe_confirm;

/// The node is refused for fenced locks too, so the tokens alone are no cure.
const FENCING: &str = "Or use fencing tokens with confirm=0, so that two holders do no harm";

/// The cause, the cure and the opt-out. `separator` appends an option to the node's address.
pub(crate) fn describe(refusal: UnsafeSetup, separator: char) -> ServerMessage {
    let accept = format!(
        "If nothing ever promotes a replica, or to accept two holders after a failover, add \
         {separator}confirm=0 to its address"
    );

    let explanation = match refusal {
        UnsafeSetup::SeveralServers { are_shards: true } => Explanation::sentences(
            "its address leads to several nodes of a Redis Cluster, each of which has only some of \
             the keys",
            "Begin the address with redis+cluster://, and use a prefix with a hash tag, such as \
             {locks}:",
        ),
        UnsafeSetup::SeveralServers { are_shards: false } => Explanation::sentences(
            "its address leads to several independent servers, and each would grant the same lock",
            format_args!(
                "Give every server its own address, and list them all. To accept two holders, use \
                 {WithoutAddressCheck}"
            ),
        ),
        UnsafeSetup::NoMarker => Explanation::sentences(
            "this client may not use its key redquorum:node, by which it notices a flush, so a \
             flush could give a lock two holders",
            "Check the client's prefix, and let its ACL user run TIME, and GET and SET on keys \
             with that prefix",
        ),
        UnsafeSetup::NoTime => Explanation::sentences(
            "this client may not run TIME, and so cannot write the key redquorum:node, by which it \
             notices a flush. A flush could then give a lock two holders",
            "Let its ACL user run TIME (+time), and GET and SET on keys with its prefix",
        ),
        UnsafeSetup::TooManyReplicas { count } => too_many_replicas(count, separator),
        UnsafeSetup::Replicas { count, supports_confirm } => {
            replicas(count, supports_confirm, separator).with_cure(accept)
        }
        UnsafeSetup::HiddenReplicas { is_info_forbidden } => {
            hidden_replicas(is_info_forbidden).with_cure(accept)
        }
        UnsafeSetup::ReplicaLeft => Explanation::sentences(
            "its replica has left it, and may be the primary now, which would give a lock two \
             holders",
            format_args!("{}. {accept}", after_removal()),
        ),
    };
    ServerMessage::new(NodeFault::Unsafe, explanation)
}

fn too_many_replicas(count: u8, separator: char) -> Explanation {
    let confirm = safe_confirm(count.into());
    Explanation::sentences(
        format!(
            "its primary has {count} replicas, but a Sentinel address has confirm=1 by default, so \
             a partition can give a lock two holders"
        ),
        format_args!(
            "Add {separator}confirm={confirm} to its address. If the further replicas are \
             temporary, or to accept that risk, add {separator}confirm=1 to its address"
        ),
    )
}

fn replicas(count: u8, supports_confirm: bool, separator: char) -> Explanation {
    let (replicas, price) = if count == 1 {
        ("replica", "either server is down")
    } else {
        ("replicas", "too few replicas are in sync")
    };
    let observed = format!(
        "it has {count} {replicas}, and its address has no confirm, so a failover can give a lock \
         two holders"
    );

    let confirm = safe_confirm(count.into());
    let cure = if supports_confirm {
        &format!("Add {separator}confirm={confirm} to its address; locks then stop while {price}")
    } else {
        &format!("This server does not support confirm, so use one without replicas. {FENCING}")
    };
    Explanation::sentences(observed, cure)
}

fn hidden_replicas(is_info_forbidden: bool) -> Explanation {
    let (seen, cure) = if is_info_forbidden {
        ("it forbids INFO, and so hides", "Allow INFO (ACL +info)".to_owned())
    } else {
        ("its INFO hides", format!("Use a server that lists its replicas. {FENCING}"))
    };
    let observed = format!(
        "{seen} whether it has replicas, with which a failover can give a lock two holders"
    );
    Explanation::sentences(observed, cure)
}

/// Why the client does not use a server that the replica at `follower` has left.
pub(crate) fn describe_desertion(follower: &str, separator: char) -> ServerMessage {
    let explanation = Explanation::sentences(
        format!("its replica {follower} no longer follows it, and may be the primary now"),
        format_args!(
            "Bring that replica back, or point the address at the new primary. {}. To accept two \
             holders after a failover, add {separator}confirm=0 to the address",
            after_removal()
        ),
    );
    ServerMessage::new(NodeFault::ReplicaLost, explanation)
}
