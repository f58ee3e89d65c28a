//! Rolling deploys under load leave no work half done, and repeat none.

use std::cell::Cell;

use futures::future::join_all;
use harness::{Poller, eventually};
use tokio::time::sleep;

use crate::DEADLINE;
use crate::caller::Caller;
use crate::fleet::Fleet;
use crate::provider::{LATENCY, Provider};

const DEPLOYS: usize = 7;

/// Asks for a shipment, and hangs up for good once its label is being bought. Returns whether the
/// work has started.
async fn ship_and_hang_up(port: u16, provider: &Provider, id: usize) -> bool {
    let Ok(caller) = Caller::send(port, &format!("POST /shipments/{id}")).await else {
        return false;
    };
    let label = format!("/warehouse label of shipment {id}");
    let has_label = || provider.calls().iter().any(|call| call.request == label);
    tokio::select! {
        _ = caller.status() => has_label(),
        () = eventually(DEADLINE, "the work starts", has_label) => true,
    }
}

/// The audit finds a label without its parcel, since no row stands for that call.
#[tokio::test]
async fn work_with_an_inner_lock_finishes_although_its_caller_and_its_instance_leave() {
    let mut fleet = Fleet::new().await;
    fleet.scale_to(3).await;
    fleet.add_backlog().await;
    let (ports, provider) = ([0, 1, 2].map(|it| fleet.port(it)), fleet.provider.clone());
    let (asked, started, is_over) = (Cell::new(0), Cell::new(0), Cell::new(false));

    let customer = async |port| {
        while !is_over.get() {
            asked.update(|id| id + 1);
            if ship_and_hang_up(port, &provider, asked.get()).await {
                started.update(|count| count + 1);
            }
            // The stations and the leader must keep up.
            sleep(3 * LATENCY).await;
        }
    };
    let operator = async {
        for _ in 0..DEPLOYS {
            let (before, mut poller) = (started.get(), Poller::new(DEADLINE));
            while started.get() < before + ports.len() {
                assert!(poller.again().await, "no work starts");
            }
            fleet.rolling_deploy().await;
        }
        is_over.set(true);
    };
    tokio::join!(join_all(ports.map(customer)), operator);

    // Otherwise the last shipments' notices could reach the outbox after the audit's wait.
    fleet.rolling_deploy().await;
    fleet.audit(0, 0).await;
    let notices = "SELECT count(*) FROM outbox WHERE message LIKE 'notice%'";
    assert_eq!(fleet.database.run(notices).await, [started.get().to_string()]);
}
