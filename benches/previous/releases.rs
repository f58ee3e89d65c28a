//! The same calls for the working tree and the previous release, with all defaults.

use std::time::Duration;

use harness::PREFIX;
use redquorum_bench::locker::Locker;
use tokio::task::yield_now;

use crate::Result;

/// A way to run work under a free lock. Async work yields once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Run,
    ToCompletion,
    /// `run_to_completion` inside another one.
    Nested,
    Blocking,
}

impl Call {
    pub fn name(self) -> &'static str {
        match self {
            Self::Run => "`run`",
            Self::ToCompletion => "`run_to_completion`",
            Self::Nested => "two nested `run_to_completion`",
            Self::Blocking => "blocking `run`",
        }
    }
}

/// A client of one release. As a [`Locker`] it makes a whole [`Call`].
pub trait Release: Locker {
    const NAME: &str;
    type Permit;

    async fn connect(urls: &[String], call: Call) -> Result<Self>;
    async fn acquire_permit(&self, name: &str, permits: usize) -> Result<Self::Permit>;
    async fn release_permit(permit: Self::Permit) -> Result<()>;
    async fn close(self);
}

macro_rules! release {
    ($client:ident, $library:ident, $name:expr) => {
        #[derive(Clone)]
        pub struct $client {
            pub redlock: $library::Redlock,
            /// Only for [`Call::Blocking`].
            blocking: Option<$library::blocking::Redlock>,
            call: Call,
        }

        impl Release for $client {
            const NAME: &str = $name;
            type Permit = $library::SemaphorePermit;

            async fn connect(urls: &[String], call: Call) -> Result<Self> {
                let builder = $library::Redlock::builder().nodes(urls).prefix(PREFIX);
                // The servers of a benchmark have no append-only file.
                let builder = builder.allow_volatile_records();
                let blocking = (call == Call::Blocking).then(|| builder.clone().build_blocking());
                Ok(Self { redlock: builder.build().await?, blocking: blocking.transpose()?, call })
            }

            async fn acquire_permit(&self, name: &str, permits: usize) -> Result<Self::Permit> {
                Ok(self.redlock.semaphore(name, permits).acquire().await?)
            }

            async fn release_permit(permit: Self::Permit) -> Result<()> {
                Ok(permit.release().await?)
            }

            async fn close(self) {
                self.redlock.close(Duration::from_secs(2)).await;
            }
        }

        impl Locker for $client {
            type Held = ();

            async fn acquire(&self, key: &str) -> Option<()> {
                let work = || async {
                    yield_now().await;
                    Ok::<_, $library::Error>(())
                };
                let request = || self.redlock.lock(key);
                let result = match self.call {
                    Call::Run => request().run(async |_| work().await).await,
                    Call::ToCompletion => request().run_to_completion(move |_| work()).await,
                    Call::Nested => {
                        let inner = self.redlock.lock([key, ":inner"].concat());
                        let inner = move |_| inner.run_to_completion(move |_| work());
                        request().run_to_completion(inner).await
                    }
                    Call::Blocking => self.blocking.as_ref()?.lock(key).run(|_| Ok(())),
                };
                result.ok()
            }

            async fn release(&self, (): ()) {}
        }
    };
}

release!(Current, redquorum, "redquorum");
release!(Previous, previous, env!("PREVIOUS_VERSION"));
