//! The likely cause of a failed round, for error messages and logs. No decision depends on it.

use crate::protocol::lock::message::{
    NodeFault, NotSent, Reply, ServerMessage, Uncounted, Unknown,
};
use crate::protocol::lock::round::{Round, Tally};
use crate::protocol::lock::{NodeId, NodeSet};

/// Why one node did not vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Obstacle {
    pub node: NodeId,
    pub kind: Kind,
    /// The nodes that do not reply, if there are several and the others are no quorum. Otherwise
    /// empty.
    pub outage: NodeSet,
}

/// The kinds of obstacle, ordered from the most specific explanation to the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    KeyMissing,
    /// The client takes no locks on the node, because of its set-up.
    Unsafe,
    /// The server's state, or that of its cluster, keeps it from writing the lock's keys.
    CannotWrite(NodeFault),
    Unconfirmed,
    /// The node is in its restart delay, or is a group whose new primary may not vote yet.
    TooYoung,
    Demoted,
    /// The node's address leads to the same server as that of this other node.
    SameServer(NodeId),
    SeveralServers,
    /// The server turns the client away, or serves nobody at present.
    Unusable(NodeFault),
    /// The server lacks a command, or an ACL forbids a command or the key.
    Forbidden,
    /// The node does not reply, and the last connection attempt has shown more than that.
    Unconnected(NodeFault),
    Unreachable,
    /// The node has replied with an error that shows no cause, or with nonsense.
    Failing,
    /// The client has too many open calls to ask the node.
    Backlog,
}

impl Obstacle {
    /// The obstacle that best explains a round's failure. A node that has not replied counts as
    /// unreachable only while the round waits for it.
    pub fn of(round: &Round) -> Option<Self> {
        let outage = outage(round);
        let held_by_waiters = round.held() - round.held_by_successors();
        let obstacle = |(node, reply): (NodeId, Option<&Reply>)| {
            let kind = match reply {
                Some(_) if held_by_waiters.contains(node) => Kind::KeyMissing,
                Some(reply) => Kind::of_reply(reply)?,
                None if round.tally() == Tally::Pending => Kind::Unreachable,
                None => return None,
            };
            Some(Self { node, kind, outage })
        };
        let replies = round.quorum().all().zip(round.votes().map(|vote| vote.reply));
        let is_denied = !round.quorum().is_reached_without(round.denied());
        let explains_failure = |obstacle: &Self| match obstacle.kind {
            Kind::KeyMissing => is_denied,
            // The denials would have ended the round without this failure too.
            Kind::Unconnected(_) | Kind::Unreachable | Kind::Failing | Kind::Backlog => !is_denied,
            _ => true,
        };
        // A pending node may only be distant, so one that has failed comes first.
        let rank = |obstacle: &Self| (obstacle.kind, round.pending().contains(obstacle.node));
        replies.filter_map(obstacle).filter(explains_failure).min_by_key(rank)
    }
}

fn outage(round: &Round) -> NodeSet {
    let is_unreachable = |node: &NodeId| match round.vote(*node).and_then(|vote| vote.reply) {
        Some(reply) => {
            matches!(Kind::of_reply(reply), Some(Kind::Unconnected(_) | Kind::Unreachable))
        }
        // A round that has been decided did not wait for this node.
        None => round.tally() == Tally::Pending,
    };
    let unreachable: NodeSet = round.quorum().all().filter(is_unreachable).collect();
    let is_outage = unreachable.len() > 1 && !round.quorum().is_reached_without(unreachable);
    if is_outage { unreachable } else { NodeSet::EMPTY }
}

impl Kind {
    fn of_reply(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Absent | Reply::NotOurs => Some(Self::KeyMissing),
            Reply::Uncounted(Uncounted::Unconfirmed) => Some(Self::Unconfirmed),
            Reply::Uncounted(Uncounted::TooYoung { .. }) => Some(Self::TooYoung),
            Reply::Uncounted(Uncounted::Replica) => Some(Self::Demoted),
            Reply::Uncounted(Uncounted::SameServer(other)) => Some(Self::SameServer(*other)),
            Reply::Uncounted(Uncounted::SeveralServers) => Some(Self::SeveralServers),
            Reply::Forbidden(message) => Self::of_message(message).or(Some(Self::Forbidden)),
            Reply::Refused(message) | Reply::Unknown(Unknown::Error(message)) => {
                Self::of_message(message).or(Some(Self::Failing))
            }
            Reply::Unknown(Unknown::Garbled(_)) => Some(Self::Failing),
            Reply::NotSent(NotSent::Unsafe) => Some(Self::Unsafe),
            Reply::NotSent(NotSent::Backlog) => Some(Self::Backlog),
            Reply::NotSent(NotSent::Down(message))
            | Reply::Unknown(Unknown::ConnectionLost(message)) => {
                Self::of_message(message).or(Some(Self::Unreachable))
            }
            Reply::NotSent(NotSent::Suspect) | Reply::Unknown(Unknown::Timeout(_)) => {
                Some(Self::Unreachable)
            }
            _ => None,
        }
    }

    /// The obstacle that a server's error shows, also that of a failed handshake or confirmation.
    pub fn of_message(message: &ServerMessage) -> Option<Self> {
        use NodeFault::*;
        match message.fault() {
            fault @ (Full | DiskFailure | SlotMigrating | CrossSlot | ClusterDown
            | WritesNeedReplicas) => Some(Self::CannotWrite(fault)),
            Unconfirmed => Some(Self::Unconfirmed),
            ReadOnly => Some(Self::Demoted),
            fault @ (TooManyClients | Loading | Busy | ReplicaLost) => Some(Self::Unusable(fault)),
            fault if fault.is_lasting() => Some(Self::Unusable(fault)),
            fault @ (Unresolved | LookupTimeout | UnknownTlsName | HangsUp | TlsHangsUp
            | TlsTimeout | HandshakeTimeout) => Some(Self::Unconnected(fault)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;
    use crate::protocol::lock::Quorum;
    use crate::protocol::lock::message::Holder;

    #[test]
    fn the_most_specific_failure_is_reported_as_the_cause() {
        let down = |why: &str| Reply::NotSent(NotSent::Down(why.into()));
        let full = Reply::Refused(ServerMessage::new(NodeFault::Full, "full"));
        let migrating = ServerMessage::new(NodeFault::SlotMigrating, "redirected");
        let taken = || Reply::Held(Holder::UNNAMED);

        for (replies, expected) in [
            (vec![taken(), taken()], None),
            // The third node has had no time to reply.
            (vec![Reply::Refused("over quota".into()); 2], Some((0, Kind::Failing))),
            (vec![Reply::NotSent(NotSent::Backlog); 2], Some((0, Kind::Backlog))),
            (vec![Reply::Uncounted(Uncounted::SeveralServers); 2], Some((0, Kind::SeveralServers))),
            (vec![down("refused"), taken(), taken()], None),
            (vec![down("refused"), taken(), Reply::Granted], Some((0, Kind::Unreachable))),
            (vec![Reply::Granted, Reply::Granted, Reply::Granted], None),
            (vec![Reply::Granted], Some((1, Kind::Unreachable))),
            (
                vec![down("refused"), Reply::Absent, full],
                Some((2, Kind::CannotWrite(NodeFault::Full))),
            ),
            (vec![down("refused"), Reply::Absent, Reply::Absent], Some((1, Kind::KeyMissing))),
            (vec![down("no group named OOM here")], Some((0, Kind::Unreachable))),
            (
                vec![Reply::NotSent(NotSent::Down(migrating))],
                Some((0, Kind::CannotWrite(NodeFault::SlotMigrating))),
            ),
        ] {
            let mut round = Round::new(Quorum::of(3).unwrap(), at(0));
            for (node, reply) in replies.iter().enumerate() {
                round.record(NodeId::new(node), reply.clone(), at(1));
            }

            assert_eq!(
                Obstacle::of(&round).map(|it| (it.node.index(), it.kind)),
                expected,
                "{replies:?}"
            );
        }
    }

    #[test]
    fn a_failed_node_is_named_before_one_that_had_no_time_to_reply() {
        let mut round = Round::new(Quorum::of(3).unwrap(), at(0));
        for node in [1, 2] {
            round.record(NodeId::new(node), Reply::NotSent(NotSent::Suspect), at(0));
        }
        let outage = [1, 2].map(NodeId::new).into_iter().collect();
        let expected = Obstacle { node: NodeId::new(1), kind: Kind::Unreachable, outage };
        assert_eq!(Obstacle::of(&round), Some(expected));
    }

    /// One letter for each node: granted, silent, full, or `?` for no reply yet.
    #[test]
    fn silent_nodes_are_an_outage_only_if_the_others_are_no_quorum() {
        for (replies, silent) in [
            ("s", 0),
            ("gs", 0),
            ("sssgg", 3),
            ("sss??", 3),
            ("gg???", 3),
            ("sg???", 4),
            ("sssfg", 3),
            ("ssf??", 0),
        ] {
            let mut round = Round::new(Quorum::of(replies.len()).unwrap(), at(0));
            for (node, letter) in replies.chars().enumerate() {
                let reply = match letter {
                    'g' => Reply::Granted,
                    's' => Reply::NotSent(NotSent::Suspect),
                    'f' => Reply::Refused(ServerMessage::new(NodeFault::Full, "full")),
                    _ => continue,
                };
                round.record(NodeId::new(node), reply, at(1));
            }
            assert_eq!(Obstacle::of(&round).unwrap().outage.len(), silent, "{replies}");
        }
    }

    #[test]
    fn each_refusal_has_its_kind() {
        let refused = |fault| Reply::Refused(ServerMessage::new(fault, "refused"));
        for (reply, kind) in [
            (refused(NodeFault::ClusterDown), Kind::CannotWrite(NodeFault::ClusterDown)),
            (
                refused(NodeFault::WritesNeedReplicas),
                Kind::CannotWrite(NodeFault::WritesNeedReplicas),
            ),
            (refused(NodeFault::DiskFailure), Kind::CannotWrite(NodeFault::DiskFailure)),
            (refused(NodeFault::ReadOnly), Kind::Demoted),
            (Reply::Uncounted(Uncounted::Replica), Kind::Demoted),
            (Reply::Uncounted(Uncounted::Unconfirmed), Kind::Unconfirmed),
            (Reply::Uncounted(Uncounted::TooYoung { until: at(1) }), Kind::TooYoung),
            (Reply::NotSent(NotSent::Suspect), Kind::Unreachable),
        ] {
            assert_eq!(Kind::of_reply(&reply), Some(kind), "{reply:?}");
        }
    }
}
