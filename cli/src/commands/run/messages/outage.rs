//! The warning of a `run` that waits without a quorum. Otherwise a standby that can never take over
//! would look healthy.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use redquorum::{Health, Redlock};

use crate::client::nodes::NodeProbe;
use crate::commands::run::job::Job;
use crate::output::format::{strip_errno, time};
use crate::output::json::Event;

/// An outage is reported after one TTL, when it has ended every lock, but no later than this.
const MAX_UNREPORTED_OUTAGE: Duration = Duration::from_secs(10);

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Job<'_> {
    /// Warns once of each long outage. Sends nothing to the nodes.
    pub async fn warn_of_outages(&self, redlock: &Redlock) -> Infallible {
        let limit = self.ttl.min(MAX_UNREPORTED_OUTAGE);
        let mut last_healthy = Instant::now();
        let mut has_warned = false;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(cause) = outage(redlock) else {
                last_healthy = Instant::now();
                has_warned = false;
                continue;
            };
            if !has_warned && last_healthy.elapsed() >= limit {
                has_warned = true;
                let key = &self.args.key;
                let text = format!(
                    "warning: still waiting for \"{key}\", without a quorum for {}: {cause}",
                    time(limit)
                );
                self.event(Event::WARNING, &text);
            }
        }
    }
}

/// Each failed node with its cause, if there is no quorum. A restart delay alone is no outage,
/// because it ends by itself.
fn outage(redlock: &Redlock) -> Option<String> {
    if redlock.has_quorum() {
        return None;
    }
    let mut causes = Vec::new();
    for (index, node) in redlock.nodes().iter().enumerate() {
        if let Some(why) = NodeProbe::of(node).outage() {
            let unconfirmed = node.group.as_ref().and_then(|group| group.unconfirmed.as_deref());
            let why = if node.health == Health::Up {
                unconfirmed.unwrap_or(why.as_str())
            } else {
                why.as_str()
            };
            causes.push(format!("n{} {}: {}", index + 1, node.address, strip_errno(why)));
        }
    }
    (!causes.is_empty()).then(|| causes.join("; "))
}
