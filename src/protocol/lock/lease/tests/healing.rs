//! When a lease that lacks a node from the start is healed.

use super::*;
use crate::protocol::fixtures::ms;
use crate::protocol::lock::renewal::{Due, Renewal};

fn nodes(indices: &[usize]) -> NodeSet {
    indices.iter().copied().map(NodeId::new).collect()
}

/// A lease that two nodes granted after 1 ms, and the third gave this reply.
fn held_on_two(third: Reply) -> Lease {
    let mut lease = lease(3);
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(1));
    answer(&mut lease, &sends[2], third, at(1));
    lease
}

/// A woken waiter holds refusals back for a retry, so they are no votes of its round.
#[test]
fn a_refusal_that_awaited_its_retry_brings_the_first_renewal_forward() {
    let mut lease = lease(3);
    lease.retry_refusals();
    let sends = drain(&mut lease, at(0));
    answer(&mut lease, &sends[2], held(), at(40));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(50));

    for (random, due) in [(u32::MAX, 150), (0, 250)] {
        assert_eq!(Renewal::new(&lease, ttl(9_000), random).due(&lease), Due::Extension(at(due)));
    }
}

#[test]
fn a_transfer_waits_briefly_for_a_first_connection() {
    let mut lease = held_on_two(Reply::NotSent(NotSent::Down("connecting".into())));
    let mut healing = TransferHealing::new(&lease, at(10));
    let connecting =
        Connections { connecting: nodes(&[2]), usable: nodes(&[0, 1]), ..Connections::default() };

    assert_eq!(healing.advance(&mut lease, connecting, ms(200), at(10)), Some(at(410)));
    assert_eq!({ healing }.advance(&mut lease, connecting, ms(200), at(410)), None);
    assert!(!lease.has_unsent());

    let connected = Connections { usable: nodes(&[0, 1, 2]), ..Connections::default() };
    healing.advance(&mut lease, connected, ms(200), at(300));
    assert_eq!(drain(&mut lease, at(300)).len(), 3);
}

#[test]
fn a_transfer_checks_only_the_nodes_with_scripts() {
    for (without_scripts, checked) in
        [(&[][..], &[0, 1, 2][..]), (&[0], &[1, 2]), (&[0, 1], &[]), (&[2], &[])]
    {
        let mut lease = held_on_two(held());
        let connections = Connections {
            usable: nodes(&[0, 1, 2]),
            without_scripts: nodes(without_scripts),
            ..Connections::default()
        };

        TransferHealing::new(&lease, at(10)).advance(&mut lease, connections, ms(200), at(10));

        let asked: NodeSet = drain(&mut lease, at(10)).iter().map(|send| send.node).collect();
        assert_eq!(asked, nodes(checked), "{without_scripts:?}");
    }
}
