//! The switch that makes one node of each [`ServerSet`](crate::ServerSet) late.
//!
//! A call returns at its quorum. A test that expects the other nodes to be as quick fails rarely,
//! on a busy machine. With `REDQUORUM_LATE_NODE` set, it fails every time.

use std::env;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::{Mode, Server};

const SWITCH: &str = "REDQUORUM_LATE_NODE";

/// Longer than any client waits for the nodes beyond its quorum when it starts.
const DELAY: Duration = Duration::from_millis(300);

/// In a smaller set, the quorum needs every node.
const MIN_NODES: usize = 3;

static OPTED_OUT: AtomicBool = AtomicBool::new(false);
static OPTED_OUT_OF_REPLIES: AtomicBool = AtomicBool::new(false);

/// Keeps `REDQUORUM_LATE_NODE` from delaying the servers that the calling test starts from now on.
///
/// It applies to the whole process, so use the switch with nextest, which gives each test its own.
pub fn no_late_node(reason: &str) {
    if env::var_os(SWITCH).is_some() && !OPTED_OUT.swap(true, Relaxed) {
        println!("no node is late: {reason}");
    }
}

/// Like [`no_late_node`], but the node still connects late.
pub fn no_late_replies(reason: &str) {
    if env::var_os(SWITCH).is_some() && !OPTED_OUT_OF_REPLIES.swap(true, Relaxed) {
        println!("no reply is late: {reason}");
    }
}

/// Puts the server that the switch names behind a proxy that delays it.
pub(crate) fn apply(servers: &mut [Server]) {
    let Ok(switch) = env::var(SWITCH) else { return };
    if servers.len() < MIN_NODES || OPTED_OUT.load(Relaxed) {
        return;
    }

    let (node, delays_replies) = match switch.as_str() {
        "first:connect" => (0, false),
        "first:reply" => (0, true),
        "last:connect" => (servers.len() - 1, false),
        "last:reply" => (servers.len() - 1, true),
        _ => panic!(
            "{SWITCH} is {switch:?}; use first:connect, last:connect, first:reply or last:reply"
        ),
    };

    let proxy = servers[node].put_behind_proxy();
    if delays_replies && !OPTED_OUT_OF_REPLIES.load(Relaxed) {
        // Delays the requests, so that a test which reads the server sees their effects late too.
        proxy.requests(Mode::Delay(DELAY));
    } else {
        proxy.slow_connect(DELAY);
    }
    println!("one node is late: {switch}");
}
