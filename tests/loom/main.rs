//! What several threads touch, in every order in which they can come.
//!
//! The files of the library are built here as they are, with one exchange: `crate::sync` is loom's.
//! Loom runs each test once for every order of steps that can make a difference, and fails if a
//! thread is left asleep.

#![allow(dead_code, unexpected_cfgs, reason = "the library uses more of its files than the tests")]

mod sync;

mod protocol {
    pub(crate) use redquorum::protocol::*;
}

#[path = "../../src/metrics/mod.rs"]
mod metrics;

mod clock;
mod node;
mod registry;
mod runtime;

#[path = "../../src/blocking/signal.rs"]
mod signal;
#[path = "../../src/runtime/executor/worker.rs"]
mod worker;

mod alarms;
mod ends;
mod judgements;
mod losses;
mod mailboxes;
mod node_handle;

use std::sync::atomic::{AtomicU64, Ordering};

/// How often a thread may be interrupted, in tests of three threads. Most faults show at two.
const INTERRUPTIONS: usize = 2;

/// Runs a test of two threads once for every order of their steps that can make a difference.
fn every_order(test: impl Fn() + Send + Sync + 'static) {
    count(loom::model::Builder::new(), test);
}

/// The same for three threads, for all orders with at most [`INTERRUPTIONS`].
/// `LOOM_MAX_PREEMPTIONS` allows more.
fn every_order_of_three(test: impl Fn() + Send + Sync + 'static) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound.get_or_insert(INTERRUPTIONS);
    count(model, test);
}

fn count(model: loom::model::Builder, test: impl Fn() + Send + Sync + 'static) {
    let orders = std::sync::Arc::new(AtomicU64::new(0));
    let counted = orders.clone();
    model.check(move || {
        counted.fetch_add(1, Ordering::Relaxed);
        test();
    });
    println!("{} orders", orders.load(Ordering::Relaxed));
}
