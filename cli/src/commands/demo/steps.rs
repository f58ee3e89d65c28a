//! What all steps share: the clients, and checks that end the demo if they fail.

use std::fmt::Display;
use std::time::{Duration, Instant};

use redquorum::{AcquireError, Guard, Redlock, ReleaseError, Scripts};

use super::console::Console;
use super::nodes::Nodes;

/// The timeout of every wait in the demo. It must outlast a pending cleanup, which can take a whole
/// TTL.
pub const TIMEOUT: Duration = Duration::from_secs(30);

pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Two clients, worker-a and worker-b, and their nodes.
pub struct Demo {
    pub console: Console,
    pub nodes: Nodes,
    pub a: Redlock,
    pub b: Redlock,
}

impl Demo {
    /// Removes all injected faults, and waits until every node has replied to both clients. The
    /// nodes have then executed all earlier commands.
    pub async fn settle(&self) -> Result {
        self.nodes.heal();
        for client in [&self.a, &self.b] {
            let mut failures = Vec::new();
            let all_reply = async || {
                failures = (1..)
                    .zip(client.inspect("order").await?.nodes())
                    .filter_map(|(number, node)| {
                        Some(format!("n{number}: {}", node.state.as_ref().err()?))
                    })
                    .collect();
                Ok(failures.is_empty())
            };
            if !eventually(all_reply).await? {
                let failures = failures.join("; ");
                return Err(
                    format!("a node does not reply ({failures}); run `redquorum doctor`").into()
                );
            }
        }
        Ok(())
    }

    /// Whether every node allows scripts. If not, says that `part` is skipped.
    pub fn has_scripts_for(&self, part: &str) -> bool {
        let refuses = |scripts| scripts != Scripts::Allowed;
        let refusing = self.a.nodes().iter().position(|node| node.scripts.is_some_and(refuses));
        if let Some(index) = refusing {
            self.console.remark(format!(
                "Skipped: {part} needs scripts, which n{} does not allow.",
                index + 1
            ));
        }
        refusing.is_none()
    }

    pub fn check(&self, holds: bool, claim: impl Display) -> Result {
        self.console.verdict(holds, &claim);
        if holds { Ok(()) } else { Err(format!("expected that {claim}").into()) }
    }

    /// Checks that a request failed because of another holder, and shows its error.
    pub fn check_refused(
        &self,
        outcome: std::result::Result<impl Guard, AcquireError>,
        claim: &str,
    ) -> Result {
        let checked = self.check(outcome.as_ref().is_err_and(AcquireError::is_contention), claim);
        if let Err(error) = outcome {
            self.console.quote(error);
        }
        checked
    }
}

/// Polls a condition, and returns whether it became true within [`TIMEOUT`].
pub async fn eventually(mut holds: impl AsyncFnMut() -> Result<bool>) -> Result<bool> {
    let began = Instant::now();
    while !holds().await? {
        if began.elapsed() >= TIMEOUT {
            return Ok(false);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(true)
}

/// Like [`eventually`], for a condition that a key's expiry would also bring about. It must hold
/// before `expiry`.
pub async fn before(expiry: Instant, holds: impl AsyncFnMut() -> Result<bool>) -> Result<bool> {
    Ok(eventually(holds).await? && Instant::now() < expiry)
}

/// Releases a lock. If slow nodes do not confirm that in time, the client completes it in the
/// background.
pub async fn release(guard: impl Guard) -> Result {
    match guard.release().await {
        Ok(()) | Err(ReleaseError::Unconfirmed { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_key_that_merely_expires_does_not_count_as_deleted() {
        let expiry = Instant::now() + Duration::from_millis(20);
        assert!(!before(expiry, async || Ok(Instant::now() >= expiry)).await.unwrap());
        assert!(before(expiry + TIMEOUT, async || Ok(true)).await.unwrap());
    }
}
