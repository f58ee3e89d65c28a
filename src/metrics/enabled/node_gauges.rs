//! The gauges of a node, which all clients of a process share.
//!
//! Counts add up by themselves, but a gauge of 0 or 1 would show whichever client wrote last. So
//! the clients' reports are tallied, and the gauge is 1 only if they all agree. A client that is
//! still making its first connection has no report yet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::recorders::{self, Recorders, tick};
use super::series::Series;
use crate::sync::Mutex;

const UP: &str = "redquorum_node_up";
const VOTES: &str = "redquorum_node_votes";

/// One client's part in a node's gauges, until it is unlisted or dropped.
#[derive(Debug)]
pub(crate) struct NodeGauges {
    node: Arc<str>,
    /// By the gauge's name. `None` once the node is unlisted.
    reports: Mutex<Option<BTreeMap<&'static str, Report>>>,
}

impl NodeGauges {
    pub(crate) fn new(node: &Arc<str>) -> Self {
        tick();
        Series::of_node("redquorum_node_listed", node).add(1.0);
        Series::of_node("redquorum_node_too_young_total", node).count(0);
        Series::of_node("redquorum_node_erratic", node).add(0.0);
        Self { node: node.clone(), reports: Mutex::new(Some(BTreeMap::new())) }
    }

    pub(crate) fn report_up(&self, is_up: bool) {
        self.report(UP, is_up);
        if !is_up {
            self.report(VOTES, false);
        }
    }

    pub(crate) fn report_vote(&self, votes: bool) {
        self.report(VOTES, votes);
    }

    /// Withdraws this client's reports, and ignores its later ones.
    pub(crate) fn unlist(&self) {
        let Some(reports) = self.reports.lock().take() else { return };
        drop(reports);
        Series::of_node("redquorum_node_listed", &self.node).add(-1.0);
        for gauge in [UP, VOTES] {
            self.publish(gauge, &Tally::find(gauge, &self.node));
        }
    }

    fn report(&self, gauge: &'static str, value: bool) {
        let tally = {
            let mut reports = self.reports.lock();
            let Some(reports) = reports.as_mut() else { return };
            match reports.get(gauge) {
                Some(last)
                    if last.value == value && last.tally.recorders == recorders::current() =>
                {
                    last.tally.clone()
                }
                _ => {
                    let tally = Tally::find(gauge, &self.node);
                    reports.insert(gauge, Report::new(tally.clone(), value));
                    tally
                }
            }
        };
        self.publish(gauge, &tally);
    }

    /// Holds no mutex, since a recorder is foreign code. Instead it repeats a write that another
    /// client has made stale.
    fn publish(&self, gauge: &'static str, tally: &Tally) {
        // While all nodes are down, nothing else lets the handles expire.
        tick();
        loop {
            let value = tally.is_unanimous_yes();
            Series::of_node(gauge, &self.node).set(f64::from(value));
            if tally.is_unanimous_yes() == value {
                return;
            }
        }
    }
}

impl Drop for NodeGauges {
    fn drop(&mut self) {
        self.unlist();
    }
}

/// The reports for one gauge of one node. Threads with recorders of their own have separate gauges,
/// and so separate tallies.
#[derive(Debug, Default)]
struct Tally {
    recorders: Recorders,
    yes: AtomicUsize,
    no: AtomicUsize,
}

impl Tally {
    fn find(gauge: &'static str, node: &Arc<str>) -> Arc<Self> {
        type Id = (Recorders, &'static str, Arc<str>);
        static TALLIES: Mutex<BTreeMap<Id, Arc<Tally>>> = Mutex::new(BTreeMap::new());

        let recorders = recorders::current();
        let mut tallies = TALLIES.lock();
        tallies.retain(|_, tally| Arc::strong_count(tally) > 1);
        let entry = tallies.entry((recorders, gauge, node.clone()));
        entry.or_insert_with(|| Arc::new(Self { recorders, ..Self::default() })).clone()
    }

    fn count_of(&self, value: bool) -> &AtomicUsize {
        if value { &self.yes } else { &self.no }
    }

    fn is_unanimous_yes(&self) -> bool {
        self.yes.load(Ordering::SeqCst) > 0 && self.no.load(Ordering::SeqCst) == 0
    }
}

/// Counts in a tally until it is dropped.
#[derive(Debug)]
struct Report {
    tally: Arc<Tally>,
    value: bool,
}

impl Report {
    fn new(tally: Arc<Tally>, value: bool) -> Self {
        tally.count_of(value).fetch_add(1, Ordering::SeqCst);
        Self { tally, value }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        self.tally.count_of(self.value).fetch_sub(1, Ordering::SeqCst);
    }
}
