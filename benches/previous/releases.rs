//! The same calls for the working tree and the previous release, with all defaults.

use std::time::Duration;

use harness::{PREFIX};
use redquorum_bench::locker::Locker;

use crate::Result;

/// A client of one release. As a [`Locker`] it makes a whole call of `run`, whose work yields once.
pub trait Release: Locker {
    const NAME: &str;
    type Permit;

    async fn connect(urls: &[String]) -> Result<Self>;
    async fn acquire_permit(&self, name: &str, permits: usize) -> Result<Self::Permit>;
    async fn release_permit(permit: Self::Permit) -> Result<()>;
    async fn close(self);
}

macro_rules! release {
    ($client:ident, $library:ident, $name:expr) => {
        #[derive(Clone)]
        pub struct $client($library::Redlock);

        impl Release for $client {
            const NAME: &str = $name;
            type Permit = $library::SemaphorePermit;

            async fn connect(urls: &[String]) -> Result<Self> {
                Ok(Self($library::Redlock::builder().nodes(urls).prefix(PREFIX).build().await?))
            }

            async fn acquire_permit(&self, name: &str, permits: usize) -> Result<Self::Permit> {
                Ok(self.0.semaphore(name, permits).acquire().await?)
            }

            async fn release_permit(permit: Self::Permit) -> Result<()> {
                Ok(permit.release().await?)
            }

            async fn close(self) {
                self.0.close(Duration::from_secs(2)).await;
            }
        }

        impl Locker for $client {
            type Held = ();

            async fn acquire(&self, key: &str) -> Option<()> {
                let call = self.0.lock(key).run(async |_guard| {
                    tokio::task::yield_now().await;
                    Ok::<_, $library::Error>(())
                });
                call.await.ok()
            }

            async fn release(&self, (): ()) {}
        }
    };
}

release!(Current, redquorum, "redquorum");
release!(Previous, previous, env!("PREVIOUS_VERSION"));
