//! Histories during a change of nodes: each client knows the old list, both lists, or the new one.
//!
//! Neighbouring steps exclude each other: clients with the old list and with both, or with both and
//! the new one. It draws from a stream of its own, so that a history without a change is what it
//! would be without this file.

use redquorum::protocol::lock::{NodeId, NodeSet, Quorum};

use crate::simulation::engine::draw::Draw;

/// The steps of one change, in their order.
#[derive(Clone, Copy, Debug)]
pub struct Steps([Quorum; 3]);

impl Steps {
    /// Draws two non-empty lists that together cover all `nodes`.
    fn draw(draw: &mut Draw, nodes: usize) -> Self {
        let shared = draw.pick(&[0, 300, 700]);
        loop {
            let (mut old, mut new) = (NodeSet::EMPTY, NodeSet::EMPTY);
            for node in (0..nodes).map(NodeId::new) {
                let both = draw.chance(shared);
                let side = draw.chance(500);
                if both || side {
                    old.insert(node);
                }
                if both || !side {
                    new.insert(node);
                }
            }
            let steps = [Quorum::of_list(old), Quorum::joint(old, new), Quorum::of_list(new)];
            if let [Some(before), Some(joint), Some(after)] = steps {
                return Self([before, joint, after]);
            }
        }
    }

    /// Each client's quorum while the fleet moves from one step to the next.
    fn neighbours(self, draw: &mut Draw, clients: usize) -> Vec<Quorum> {
        let first = draw.below(2) as usize;
        (0..clients).map(|_| self.0[first + draw.below(2) as usize]).collect()
    }

    /// Each client's quorum if the middle step, with both lists, is skipped.
    fn skipped(self, clients: usize) -> Vec<Quorum> {
        (0..clients).map(|client| self.0[client % 2 * 2]).collect()
    }
}

/// Draws each client's quorum. In most histories all clients have the same list.
pub fn draw(draw: &Draw, nodes: usize, clients: usize) -> Vec<Quorum> {
    let mut draw = apart(draw);
    if draw.chance(300) && nodes > 1 {
        return Steps::draw(&mut draw, nodes).neighbours(&mut draw, clients);
    }
    vec![Quorum::of(nodes).expect("at least one node"); clients]
}

/// Draws each client's quorum for a fleet that moves directly from the old list to the new one.
pub fn draw_skipped(draw: &Draw, nodes: usize, clients: usize) -> Vec<Quorum> {
    Steps::draw(&mut apart(draw), nodes).skipped(clients)
}

fn apart(draw: &Draw) -> Draw {
    Draw::new(draw.clone().next() ^ 0x7374_6570_7321)
}
