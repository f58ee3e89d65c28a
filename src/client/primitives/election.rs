//! Leader election: a fenced, auto-renewed lock whose metadata names the leader.

use std::fmt;
use std::mem::discriminant;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::{self, BoxStream, Stream, StreamExt};

use crate::client::error::{LeaderError, NodeTroubles, ReleaseError};
use crate::client::inspect::key::holder_info;
use crate::client::lock::closing::is_turned_away;
use crate::client::lock::guard_trait::impl_guard;
use crate::client::lock::target::Kind;
use crate::client::{LockGuard, LockRequest, Redlock};
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::primitives::holder::Occupancy;
use crate::runtime::query::admission::admitted;
use crate::runtime::query::inspect::inspect_voters;

/// Attempts to read the leader. A new leader publishes its name up to two round trips after
/// acquiring the key.
const MAX_LEADER_READS: u32 = 4;

const LEADER_READ_PAUSE: Duration = Duration::from_millis(25);

/// # Leader election
impl Redlock {
    /// The election `name`. This sends nothing.
    ///
    /// ```no_run
    /// # async fn relay_next_message() -> std::io::Result<()> { Ok(()) }
    /// # fn example(redlock: redquorum::Redlock) {
    /// let step_limit = std::time::Duration::from_secs(5);
    /// let candidate = redlock.election("outbox").campaign("web-3");
    /// tokio::spawn(candidate.lead(step_limit, async |_leadership| relay_next_message().await));
    /// # }
    /// ```
    pub fn election(&self, name: impl AsRef<[u8]>) -> Election {
        Election { redlock: self.clone(), name: name.as_ref().into() }
    }
}

/// Elects one leader at a time, among candidates in the order of their arrival. See
/// [`Redlock::election`].
#[derive(Clone, Debug)]
pub struct Election {
    redlock: Redlock,
    name: Box<[u8]>,
}

/// The leader as an observer sees it. It may have changed since; only [`Leadership`] permits acting
/// as the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The value that the leader passed to [`Election::campaign`].
    pub value: String,
    /// The leader's [`Leadership::term`].
    pub term: u64,
}

impl Election {
    /// A request to become the leader, whose lock is renewed. Observers see `value`, such as an
    /// address, of at most 512 bytes.
    ///
    /// By default it waits without limit, and the leadership is kept alive regardless of the
    /// client's `max_hold`. A crashed leader is replaced after the TTL.
    ///
    /// End the request with [`lead`](LockRequest::lead), which campaigns again after each failure,
    /// and replaces a leader that hangs. Any other call serves for one term.
    pub fn campaign(&self, value: impl Into<String>) -> LockRequest<Leadership> {
        let mut request =
            LockRequest::of(self.redlock.clone(), &self.name, Kind::Campaign, |acquired| {
                Leadership { locks: acquired.into_locks() }
            });
        request.target.options.keep_forever();
        request.fenced().metadata(value)
    }

    /// The current leader; `None` if there is none, or it was revoked. Dropping the future changes
    /// nothing.
    ///
    /// If the nodes have lost the leader's key, this returns `None` while that leader may act until
    /// its next renewal. It can also return `None` while the leadership passes to the next
    /// candidate, so ask again before you raise an alarm.
    ///
    /// # Errors
    ///
    /// [`LeaderError`] if the leader cannot be determined.
    pub async fn leader(&self) -> Result<Option<Leader>, LeaderError> {
        let mut reads = 1..MAX_LEADER_READS;
        loop {
            let epoch = self.redlock.connected().await;
            let key = epoch.config.key(&self.name)?;
            if epoch.closes() || epoch.is_shut_down() || is_turned_away(&self.redlock.epochs) {
                return Err(LeaderError::Closed);
            }

            let replies = match admitted(&epoch, 1, || inspect_voters(&epoch, &key)).await {
                Ok(replies) => replies,
                Err(unasked) => {
                    return Err(LeaderError::NoQuorum {
                        key,
                        nodes: NodeTroubles::of(&unasked, &epoch.nodes),
                    });
                }
            };

            let error = match Occupancy::of(epoch.quorum, &replies) {
                Occupancy::Unknown => {
                    LeaderError::NoQuorum { key, nodes: NodeTroubles::of(&replies, &epoch.nodes) }
                }
                Occupancy::Held(value) if value.revoked().is_none() => {
                    if let Some(info) = holder_info(&epoch, &key, &value, &replies).await
                        && let Some(token) = info.fencing_token
                    {
                        return Ok(Some(Leader { value: info.metadata, term: token.as_u64() }));
                    }
                    LeaderError::Unidentified { key }
                }
                Occupancy::Vacant | Occupancy::Held(_) => return Ok(None),
            };

            if reads.next().is_none() {
                return Err(error);
            }
            epoch.clock.pause(LEADER_READ_PAUSE).await;
        }
    }

    /// Polls [`leader`](Self::leader) at this interval, and yields its first result and each
    /// change.
    ///
    /// The stream may skip short terms, but never returns to an earlier one. An outage yields one
    /// error, and polling continues. The stream ends after [`LeaderError::Closed`] or
    /// [`LeaderError::Invalid`].
    pub fn observe(&self, interval: Duration) -> LeaderStream {
        let start = (self.clone(), None::<Observation>, 0);
        let changes = stream::unfold(start, move |(election, last, highest)| async move {
            let clock = election.redlock.epochs.clock();
            loop {
                match last {
                    None => {}
                    Some(Err(LeaderError::Closed | LeaderError::Invalid(_))) => return None,
                    Some(_) => {
                        clock
                            .sleep_until(clock.now().after(interval.max(Duration::from_millis(1))))
                            .await
                    }
                }

                let seen = election.leader().await;
                let term = if let Ok(Some(leader)) = &seen { leader.term } else { highest };
                let is_same = |last: &Observation| {
                    last.as_ref().map_err(discriminant) == seen.as_ref().map_err(discriminant)
                };
                if term >= highest && !last.as_ref().is_some_and(is_same) {
                    return Some((seen.clone(), (election, Some(seen), term)));
                }
            }
        });
        LeaderStream(changes.fuse().boxed())
    }
}

type Observation = Result<Option<Leader>, LeaderError>;

/// The changes of an election's leader, as a [`Stream`]. See [`Election::observe`].
#[must_use = "a stream does nothing until it is polled"]
pub struct LeaderStream(BoxStream<'static, Observation>);

impl LeaderStream {
    /// The next change. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<Option<Leader>, LeaderError>> {
        self.0.next().await
    }
}

impl Stream for LeaderStream {
    type Item = Result<Option<Leader>, LeaderError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for LeaderStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderStream").finish_non_exhaustive()
    }
}

/// The leader's guard: while it is valid, there is no other leader.
#[derive(Debug)]
#[must_use = "dropping the leadership resigns at once"]
pub struct Leadership {
    locks: Vec<LockGuard>,
}

impl Leadership {
    /// A number above that of every earlier leader, with gaps. It is the lock's [`FencingToken`]:
    /// send it with each write.
    pub fn term(&self) -> u64 {
        self.locks.iter().find_map(LockGuard::fencing_token).map_or(0, FencingToken::as_u64)
    }

    /// Hands the leadership to the next candidate. The same as [`release`](Self::release).
    pub async fn resign(self) -> Result<(), ReleaseError> {
        self.release().await
    }
}

impl_guard!(Leadership);
