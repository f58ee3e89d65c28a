//! Listing the locks on the nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use futures::future::join_all;

use super::key::inspections;
use crate::client::Redlock;
use crate::client::error::{InvalidRequest, ListError, NodeTroubles};
use crate::client::report::holder::HolderInfo;
use crate::client::report::inspection::Inspection;
use crate::protocol::lock::NodeId;
use crate::protocol::lock::message::{
    Auxiliary, Data, Found, GATE_SUFFIX, Key, RESERVED_SUFFIXES, Reply, Scanned, auxiliary_key,
    key_of_auxiliary,
};
use crate::protocol::primitives::holder::{attests_absence, value_in};
use crate::protocol::primitives::nodes_where;
use crate::protocol::primitives::slots::Semaphore;
use crate::runtime::epoch::Epoch;
use crate::runtime::query::broadcast::Broadcast;
use crate::sync::Mutex;

const DEFAULT_LIMIT: usize = 10_000;

/// The longest pattern, in bytes. The server's cost of matching each key grows with it.
const MAX_PATTERN: usize = 1_024;

/// The most keys that one step examines. The server does nothing else meanwhile, for a few
/// milliseconds.
const MAX_STEP: u32 = 1_000;

/// After a step that finds fewer locks than this, the step size doubles.
const FEW_LOCKS: usize = 64;

/// The most locks that are inspected concurrently.
const INSPECT_BATCH: usize = 32;

/// # Listing locks
impl Redlock {
    /// Starts a request to list the held locks whose names match `pattern`, in which `*` matches
    /// any bytes and `?` one byte.
    ///
    /// It runs `SCAN` in a script on every node, so it needs that permission, and its cost grows
    /// with the database. It changes nothing, and the result is not an atomic snapshot. Locks of
    /// other libraries cannot be told from ordinary strings and are omitted. Any string of 32
    /// upper-case hex digits counts as a lock.
    ///
    /// After nodes have lost data, a held lock can be missing. Check [`Listing::may_miss_locks`]
    /// before you rely on its absence.
    ///
    /// It reads the start of every string that matches. Without `CLIENT NO-TOUCH` (Redis 7.2,
    /// Valkey), a cache counts that as a use. So if a node evicts by use and has been full, a
    /// pattern that begins with a wildcard needs a prefix. Otherwise the request fails with
    /// [`ListError::WouldDisturbCache`].
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// for lock in redlock.list("invoice:*").await?.locks {
    ///     println!("{}: {} waiting", lock.key(), lock.waiting());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn list(&self, pattern: impl AsRef<[u8]>) -> ListRequest {
        ListRequest {
            redlock: self.clone(),
            pattern: pattern.as_ref().into(),
            limit: DEFAULT_LIMIT,
            progress: None,
        }
    }
}

/// A request to list locks. Set its options, then `.await` it. See [`Redlock::list`].
#[derive(Clone)]
#[must_use = "a request does nothing until it is awaited"]
pub struct ListRequest {
    redlock: Redlock,
    pattern: Arc<[u8]>,
    limit: usize,
    progress: Option<Arc<dyn Fn(u64) + Send + Sync>>,
}

/// The result of [`Redlock::list`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Listing {
    /// The locks, sorted by key. A key that exists on only a minority of the nodes has no
    /// [`Inspection::holder`].
    pub locks: Vec<Inspection>,
    /// Whether more locks matched than the limit allows.
    pub truncated: bool,
    /// The nodes that could not be scanned, and why. They are a minority, but a held lock may show
    /// no holder.
    pub unscanned: Option<NodeTroubles>,
    /// The nodes that were scanned but do not vote, and why. Such a node may lack a held lock, for
    /// example after a restart.
    pub non_voting: Option<NodeTroubles>,
    /// Whether the nodes that were scanned and vote are no quorum. A lock that is not listed may
    /// then be held.
    pub may_miss_locks: bool,
    /// Whether a node that evicts by use has counted every matching string as used, so that it may
    /// now evict hot keys in place of cold ones. A prefix or a narrow pattern avoids that. It does
    /// not happen where the client may send `CLIENT NO-TOUCH` (Redis 7.2, Valkey).
    pub marked_keys_as_used: bool,
}

/// What the scans have found so far. Each map keeps only its lowest keys, up to the limit.
#[derive(Default)]
struct ScanResults {
    locks: BTreeMap<Key, Candidate>,
    gates: BTreeMap<Key, Candidate>,
    truncated: bool,
    examined: u64,
}

struct Candidate {
    replies: Vec<Reply>,
    info: Option<HolderInfo>,
}

impl ListRequest {
    /// Returns at most this many locks, those with the lowest keys. This bounds the memory.
    /// Default: 10,000.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Calls `progress` after each step, with an estimate of the keys examined so far on all nodes
    /// together.
    pub fn on_progress(mut self, progress: impl Fn(u64) + Send + Sync + 'static) -> Self {
        self.progress = Some(Arc::new(progress));
        self
    }

    async fn list(self) -> Result<Listing, ListError> {
        let epoch = &*self.redlock.connected().await;
        if self.pattern.len() > MAX_PATTERN {
            return Err(InvalidRequest::PatternTooLong {
                length: self.pattern.len(),
                maximum: MAX_PATTERN,
            }
            .into());
        }
        if epoch.is_shut_down() {
            return Err(ListError::Closed);
        }

        self.check_caches(epoch)?;

        let started = epoch.clock.now();
        let results = Mutex::default();
        let ends =
            join_all((0..epoch.nodes.len()).map(|node| self.scan(epoch, node, &results))).await;
        let scanned = nodes_where(&ends, |end| matches!(end, Reply::Data(Data::Page { .. })));
        if !epoch.quorum.is_reached_by(scanned) {
            let nodes = NodeTroubles::of(&ends, &epoch.nodes);
            let is_allowed = epoch
                .quorum
                .is_reached_without(nodes_where(&ends, |end| matches!(end, Reply::Forbidden(_))));
            return Err(if is_allowed {
                ListError::NoQuorum { nodes }
            } else {
                ListError::Forbidden { nodes }
            });
        }

        let ScanResults { locks: candidates, gates, truncated, .. } =
            std::mem::take(&mut *results.lock());
        // A writer may have the gate of a key that nobody holds.
        let gated = gates
            .keys()
            .filter_map(|gate| key_of_auxiliary(gate, &epoch.config.prefix, GATE_SUFFIX));
        let mut unsettled: Vec<_> = gated.filter(|key| !candidates.contains_key(key)).collect();

        let mut locks = Vec::new();
        for (key, Candidate { mut replies, info }) in candidates {
            (epoch.quorum.all() - scanned)
                .for_each(|node| replies[node.index()] = ends[node.index()].clone());
            // The nodes were scanned at different times, so a lock on which they differ is
            // inspected again. So is a read-write lock, for its readers and the waiters at its
            // gate, and a slot, for those of its semaphore.
            let value = replies.iter().find_map(value_in).filter(|value| !value.is_shared());
            let is_agreed = value.is_some()
                && nodes_where(&replies, |reply| value_in(reply) == value) == scanned;
            let has_gate =
                gates.contains_key(&auxiliary_key(&key, &epoch.config.prefix, GATE_SUFFIX));
            if is_agreed && !has_gate && Semaphore::of_slot(&key).is_none() {
                let mut lock = Inspection::new(&key, replies, epoch);
                lock.info = info;
                locks.push(lock);
            } else {
                unsettled.push(key);
            }
        }

        for keys in unsettled.chunks(INSPECT_BATCH) {
            let inspected = inspections(epoch, keys).await;
            locks.extend(inspected.into_iter().filter(|lock| !lock.is_gone()));
        }

        locks.sort_by(|a, b| a.key().cmp(b.key()));
        let truncated = truncated || locks.len() > self.limit;
        locks.truncate(self.limit);

        let unscanned = (scanned != epoch.quorum.all())
            .then(|| NodeTroubles::except(scanned, &ends, &epoch.nodes));
        let marked_keys_as_used = scanned
            .into_iter()
            .any(|node| epoch.node_table.server_info(node).is_disturbed_by_scans());
        let objection = |node| epoch.node_table.last_verdict(node).objection_to_absence(started);
        let may_miss_locks = !attests_absence(epoch.quorum, scanned, objection);
        let objections = scanned.filter_map(|node| {
            Some(format!("{node} {} ({})", epoch.nodes[node.index()].address(), objection(node)?))
        });
        let objections: Vec<_> = objections.collect();
        let non_voting = (!objections.is_empty()).then(|| NodeTroubles::new(objections.join("; ")));
        Ok(Listing { locks, truncated, unscanned, non_voting, may_miss_locks, marked_keys_as_used })
    }

    /// Fails if the scan would read every string of a full cache.
    fn check_caches(&self, epoch: &Epoch) -> Result<(), ListError> {
        let begins_with_wildcard = matches!(self.pattern.first(), Some(b'*' | b'?'));
        if !begins_with_wildcard || !epoch.config.prefix.is_empty() {
            return Ok(());
        }

        let describe = |node: NodeId| {
            let info = epoch.node_table.server_info(node);
            let policy = info.eviction.as_ref().filter(|_| info.is_harmed_by_full_scans())?;
            let address = epoch.nodes[node.index()].address();
            Some(format!("{node} {address} has evicted keys under {policy}"))
        };
        let caches: Vec<_> = epoch.quorum.all().filter_map(describe).collect();
        if caches.is_empty() {
            return Ok(());
        }
        Err(ListError::WouldDisturbCache { nodes: NodeTroubles::new(caches.join("; ")) })
    }

    /// Scans one node, and returns its last reply.
    async fn scan(&self, epoch: &Epoch, node: usize, results: &Mutex<ScanResults>) -> Reply {
        let prefix = Key::new(&epoch.config.prefix[..]);
        let only = [NodeId::new(node)].into_iter().collect();
        let mut cursor = 0;
        let mut count = MAX_STEP;

        loop {
            let request = Auxiliary::Scan { pattern: self.pattern.clone(), cursor, count };
            let reply =
                Broadcast::send(epoch, only, &prefix, request).all().await.swap_remove(node);
            match &reply {
                Reply::Data(Data::PageTooLarge) if count > 1 => count = count.div_ceil(4),
                Reply::Data(Data::Page { cursor: next, locks }) => {
                    let mut results = results.lock();
                    locks
                        .iter()
                        .for_each(|lock| results.add(lock, node, epoch.nodes.len(), self.limit));
                    results.examined += u64::from(count);
                    self.progress.iter().for_each(|progress| progress(results.examined));

                    if *next == 0 {
                        return reply;
                    }
                    cursor = *next;
                    if locks.len() < FEW_LOCKS {
                        count = MAX_STEP.min(2 * count);
                    }
                }
                _ => return reply,
            }
        }
    }
}

impl ScanResults {
    fn add(
        &mut self,
        Scanned { key, found, record }: &Scanned,
        node: usize,
        nodes: usize,
        limit: usize,
    ) {
        let is_gate = key.ends_with(GATE_SUFFIX);
        if !is_gate && RESERVED_SUFFIXES.iter().any(|suffix| key.ends_with(suffix.as_bytes())) {
            return;
        }

        let map = if is_gate { &mut self.gates } else { &mut self.locks };
        let free = || Candidate {
            replies: vec![Reply::Found(Found { holder: None, waiting: 0 }); nodes],
            info: None,
        };
        let candidate = map.entry(key.clone()).or_insert_with(free);
        candidate.replies[node] = Reply::Found(found.clone());
        if let (None, Some(record), Some(holder)) = (&candidate.info, record, &found.holder) {
            candidate.info = HolderInfo::decode(record, &holder.value);
        }

        if map.len() > limit {
            map.pop_last();
            self.truncated |= !is_gate;
        }
    }
}

impl IntoFuture for ListRequest {
    type Output = Result<Listing, ListError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.list())
    }
}

impl fmt::Debug for ListRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pattern = Key::new(self.pattern.clone());
        f.debug_struct("ListRequest")
            .field("pattern", &pattern)
            .field("limit", &self.limit)
            .finish_non_exhaustive()
    }
}
