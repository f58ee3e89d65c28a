//! Thousands of calls in a fixed pattern: more than the nodes or a key can serve, or on slow nodes.

mod closing;
mod congestion;
mod cut_off;
mod minority;
mod order;
mod overload;
mod partitions;
mod renewals;
mod single_attempts;
mod slow_spells;
#[path = "../../memory/primitives/support.rs"]
mod support;
mod throughput;
mod traffic;

use std::time::Duration;

use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, Guard, LockRequest, Redlock};
use tokio::time::{Instant, sleep};

use self::support::*;
