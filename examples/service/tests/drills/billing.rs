//! Each account gets one invoice for each day, whatever happens to the schedule.
//!
//! The schedules end in January 2025, so that their last tick stands for the present.

use harness::eventually;

use crate::DEADLINE;
use crate::fleet::Fleet;

/// Two accounts, of which the first has been billed for 1 January.
async fn half_billed() -> Fleet {
    let fleet = Fleet::new().await;
    fleet.database.run(include_str!("../../src/schema.sql")).await;
    fleet.database.run("INSERT INTO accounts VALUES (1, 0), (2, 0)").await;
    fleet.database.run("INSERT INTO invoices VALUES ('2025-01-01', 1)").await;
    fleet
}

impl Fleet {
    /// Runs three instances until none of them has a day left to bill.
    async fn bill_by(&mut self, schedule: &str, last_day: usize) {
        self.schedule = schedule.into();
        self.scale_to(3).await;
        self.all_print(&format!("2025-01-{last_day:02} are billed")).await;
        self.terminate().await;
        self.await_exits().await;
    }

    #[track_caller]
    fn assert_billed_through(&self, last_day: usize) {
        let mut keys: Vec<_> =
            self.provider.calls().into_iter().filter_map(|call| call.idempotency_key).collect();
        keys.sort();
        let all = (1..=last_day)
            .flat_map(|day| [1, 2].map(|account| format!("invoice:2025-01-{day:02}:{account}")));
        assert_eq!(keys, Vec::from_iter(all.skip(1)));
    }
}

#[tokio::test]
async fn a_moved_schedule_sends_no_second_invoice() {
    let mut fleet = half_billed().await;

    for schedule in ["0 0 3 1 1 * 2025", "0 15 3 1 1 * 2025", "0 45 2 1 1 * 2025"] {
        fleet.bill_by(schedule, 1).await;
    }

    fleet.assert_billed_through(1);
}

#[tokio::test]
async fn the_days_of_a_downtime_are_billed_once_although_a_deploy_interrupts_that() {
    let mut fleet = half_billed().await;
    fleet.bill_by("0 0 3 1 1 * 2025", 1).await;

    let three_days_later = "0 0 3 1-4 1 * 2025";
    fleet.schedule = three_days_later.into();
    fleet.provider.hold_next(1);
    fleet.scale_to(3).await;
    eventually(DEADLINE, "an invoice reaches the provider", || fleet.provider.holds_all()).await;
    fleet.terminate().await;
    fleet.provider.release();
    fleet.await_exits().await;
    fleet.bill_by(three_days_later, 4).await;

    fleet.assert_billed_through(4);
}

#[tokio::test]
async fn billing_goes_on_under_logical_replication() {
    let mut fleet = half_billed().await;
    fleet.database.run("CREATE PUBLICATION everything FOR ALL TABLES").await;

    fleet.bill_by("0 0 3 1-2 1 * 2025", 2).await;

    fleet.assert_billed_through(2);
}

#[tokio::test]
async fn a_shutdown_does_not_work_through_the_coming_ticks() {
    let mut fleet = half_billed().await;
    fleet.bill_by("0 0 3 1 1 * 2025", 1).await;
    // No tick finds an open day, as for the rest of a day that is billed.
    fleet.database.run("UPDATE billing SET first_open_day = '2100-01-01'").await;
    fleet.schedule = "* * * * * *".into();
    fleet.scale_to(1).await;
    fleet.all_print("are billed").await;

    fleet.terminate().await;

    fleet.await_exits().await;
    fleet.assert_billed_through(1);
}

#[tokio::test]
async fn a_day_that_a_restored_database_has_forgotten_is_closed_without_new_invoices() {
    let mut fleet = half_billed().await;
    fleet.bill_by("0 0 3 1 1 * 2025", 1).await;
    fleet
        .database
        .run("DELETE FROM invoices; UPDATE billing SET first_open_day = '2025-01-01'")
        .await;

    fleet.bill_by("0 0 3 1 1 * 2025", 1).await;

    fleet.database.until("SELECT first_open_day = '2025-01-02' FROM billing").await;
    fleet.assert_billed_through(1);
}
