//! A small service, and its tests on nodes in memory. Use them as a template for tests of your own.
//!
//! The service numbers invoices: each number is used once, and none is left out. The service itself
//! decides what to do if it does not get the lock, or loses it in the middle. These tests check
//! that.

use std::time::Duration;

use redquorum::testing::{ManualClock, MemoryCluster, MemoryNode};
use service::{Invoices, NotNumbered};
use tokio::time::{Instant, sleep};

/// The service. It has no code for tests.
mod service {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use redquorum::{Error, LockGuard, Redlock};

    /// The longest time that a customer may have to wait.
    const MAX_WAIT: Duration = Duration::from_secs(2);

    #[derive(Clone)]
    pub struct Invoices {
        redlock: Redlock,
        last: Arc<AtomicU64>,
        /// The time that printing an invoice takes.
        printing: Duration,
    }

    /// Why an invoice has no number. Nothing was written.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum NotNumbered {
        /// Others are using the lock: try again later.
        Busy,
        /// Too few nodes reply: an operator has to check them.
        Unavailable,
        /// The lock was lost in the middle: try again.
        Interrupted,
    }

    impl Invoices {
        pub fn new(redlock: Redlock, printing: Duration) -> Self {
            Self { redlock, last: Arc::default(), printing }
        }

        pub fn last(&self) -> u64 {
            self.last.load(Ordering::SeqCst)
        }

        /// Prints an invoice under the next number.
        pub async fn number(&self) -> Result<u64, NotNumbered> {
            let request = self.redlock.lock("invoices").wait(MAX_WAIT);
            let invoices = self.clone();
            let printed =
                request.run_to_completion(async move |guard| invoices.print(&guard).await).await;
            printed.map_err(|error| match error {
                Error::Acquire(error) if error.is_contention() => NotNumbered::Busy,
                Error::Lost { .. } => NotNumbered::Interrupted,
                _ => NotNumbered::Unavailable,
            })
        }

        /// Reads, pauses, and writes. Only the lock makes that safe.
        async fn print(&self, guard: &LockGuard) -> Result<u64, Error> {
            let number = self.last() + 1;
            tokio::select! {
                biased;
                lost = guard.lost() => return Err(lost.into()),
                () = tokio::time::sleep(self.printing) => {}
            }
            self.last.store(number, Ordering::SeqCst);
            Ok(number)
        }
    }
}

const PRINTING: Duration = Duration::from_millis(100);

/// A service on these nodes. Printing an invoice takes the given time.
async fn service(cluster: &MemoryCluster, printing: Duration) -> Invoices {
    Invoices::new(cluster.builder().build().await.expect("nodes in memory"), printing)
}

/// Each number is given once, and none is left out, even if many ask at the same time.
#[tokio::test(start_paused = true)]
async fn numbers_are_issued_once_and_without_gaps() {
    let cluster = MemoryCluster::new(3);
    let invoices = service(&cluster, PRINTING).await;

    let asked = futures::future::join_all((0..10).map(|_| invoices.number())).await;

    let mut numbers: Vec<_> = asked.into_iter().map(|number| number.expect("in turn")).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=10));
}

/// Customers do not notice a minority of nodes that hangs.
#[tokio::test(start_paused = true)]
async fn a_hung_minority_does_not_affect_the_service() {
    let cluster = MemoryCluster::new(5);
    let invoices = service(&cluster, PRINTING).await;
    cluster.minority().iter().for_each(MemoryNode::hang);
    let started = Instant::now();

    assert_eq!(invoices.number().await, Ok(1));

    assert!(started.elapsed() < PRINTING + Duration::from_millis(10), "{:?}", started.elapsed());
}

/// Without a majority of nodes, customers get an error within their maximum wait, whatever the
/// fault. When it is over, the service works again.
#[tokio::test(start_paused = true)]
async fn the_service_is_unavailable_without_a_majority() {
    for fault in [MemoryNode::hang, MemoryNode::lose_replies, MemoryNode::crash] {
        let cluster = MemoryCluster::new(3);
        let invoices = service(&cluster, PRINTING).await;
        cluster.majority().iter().for_each(fault);
        let started = Instant::now();

        assert_eq!(invoices.number().await, Err(NotNumbered::Unavailable));

        assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
        cluster.heal();
        // The client needs a moment to connect again.
        sleep(Duration::from_secs(2)).await;
        assert_eq!(invoices.number().await, Ok(1));
    }
}

/// The service distinguishes contention from an outage.
#[tokio::test(start_paused = true)]
async fn contention_is_reported_as_busy() {
    let cluster = MemoryCluster::new(3);
    let invoices = service(&cluster, PRINTING).await;
    let another = cluster.builder().build().await.expect("nodes in memory");
    let held = another.acquire("invoices").await.expect("it is free");

    assert_eq!(invoices.number().await, Err(NotNumbered::Busy));

    held.release().await.expect("held until now");
    assert_eq!(invoices.number().await, Ok(1));
}

/// If the lock is lost in the middle of a long print, nothing is written, and the customer gets an
/// error in time.
#[tokio::test(start_paused = true)]
async fn nothing_is_written_without_the_lock() {
    let cluster = MemoryCluster::new(3);
    let invoices = service(&cluster, Duration::from_secs(3600)).await;
    let failing = async {
        sleep(Duration::from_secs(600)).await;
        cluster.nodes().iter().for_each(MemoryNode::hang);
    };
    let started = Instant::now();

    let (outcome, ()) = tokio::join!(invoices.number(), failing);

    assert_eq!((outcome, invoices.last()), (Err(NotNumbered::Interrupted), 0));
    let told = started.elapsed().as_secs();
    assert!((600..610).contains(&told), "within a TTL: {told} s");
}

/// If a node loses its data in the middle of the work, no other client gets the lock, and the work
/// continues.
#[tokio::test(start_paused = true)]
async fn a_wiped_node_allows_no_second_holder() {
    let cluster = MemoryCluster::new(3);
    let (invoices, others) = (service(&cluster, PRINTING).await, service(&cluster, PRINTING).await);
    let wiping = async {
        sleep(PRINTING / 2).await;
        cluster.node(0).wipe();
        let started = Instant::now();
        assert_eq!(others.number().await, Ok(1));
        started.elapsed()
    };

    let (number, waited) = tokio::join!(invoices.number(), wiping);

    assert_eq!(number, Ok(1));
    assert!(waited >= PRINTING / 2 + PRINTING, "only after the first had ended: {waited:?}");
}

/// A machine that was suspended for an hour does not keep using an old lock.
#[tokio::test(start_paused = true)]
async fn work_is_interrupted_after_a_system_suspend() {
    let clock = ManualClock::new();
    let cluster = MemoryCluster::with_clock(3, clock.clone());
    // Printing uses tokio's clock, and the lock uses the other one.
    let invoices = service(&cluster, PRINTING).await;
    let suspended = async {
        sleep(PRINTING / 2).await;
        clock.advance(Duration::from_secs(3600));
    };

    let (outcome, ()) = tokio::join!(invoices.number(), suspended);

    assert_eq!((outcome, invoices.last()), (Err(NotNumbered::Interrupted), 0));
}

/// Whatever went wrong, no key stays on the nodes in the end.
#[tokio::test(start_paused = true)]
async fn no_key_remains_after_any_fault() {
    let cluster = MemoryCluster::new(3);
    let invoices = service(&cluster, PRINTING).await;
    let hanging = async {
        sleep(PRINTING / 2).await;
        cluster.node(0).hang();
    };
    let (number, ()) = tokio::join!(invoices.number(), hanging);
    assert_eq!(number, Ok(1));
    assert!(cluster.node(0).holder("invoices").is_some(), "it could not hear of the release");

    cluster.heal();
    sleep(Duration::from_secs(1)).await;

    assert!(
        cluster.nodes().iter().all(|node| node.holder("invoices").is_none()),
        "long before the TTL"
    );
}
