//! A node's task publishes a judgement while another task reads it.

use std::sync::Arc;

use crate::every_order;
use crate::protocol::lock::Instant;
use crate::protocol::lock::verdict::UnsafeSetup;
use crate::protocol::nodes::judge::Judgement;
use crate::protocol::nodes::restart::Eligibility;

#[path = "../../src/registry/node_table/judgement.rs"]
mod judgement;
#[path = "../../src/registry/node_table/rare.rs"]
mod rare;

const NOW: Instant = Instant::from_nanos(10);

/// The node is suspended by a doubt or by an old probe, and the next probe finds it unfit.
#[test]
fn a_suspended_node_never_counts_on_its_way_to_a_delay_or_a_refusal() {
    let counts = Judgement::from(Eligibility::COUNTS);
    let unfit = [
        Judgement::from(Eligibility::CountsFrom(Instant::from_nanos(20))),
        Judgement::from(Eligibility::Replica),
        Judgement { refusal: Some(UnsafeSetup::NoMarker), ..counts },
    ];
    for next in unfit {
        for is_doubted in [true, false] {
            every_order(move || {
                let cell = Arc::new(judgement::JudgementCell::default());
                if is_doubted {
                    cell.doubt();
                } else {
                    cell.publish(Judgement { valid_until: Instant::from_nanos(5), ..counts });
                }

                let publisher = cell.clone();
                let task = loom::thread::spawn(move || {
                    publisher.publish(Judgement { checked_doubts: publisher.doubts(), ..next });
                });
                assert!(!cell.verdict(NOW).counts_grant(NOW));
                task.join().unwrap();
            });
        }
    }
}
