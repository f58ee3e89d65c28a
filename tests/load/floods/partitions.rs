//! Every way to cut links between three clients and their nodes. Each client that keeps a quorum
//! must be served.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::testing::MemoryNode;
use redquorum::testing::hooks::Link;
use tokio::task::JoinSet;

use super::*;

const CLIENTS: usize = 3;
const CLIENT_ORDERS: [[usize; CLIENTS]; 6] =
    [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// Enough to spread the queues over the nodes.
const KEYS: usize = 6;

/// Five calls a second for each key, on average.
const MAX_GAP_MS: u64 = 400 / KEYS as u64;

const WORK: Duration = ms(20);
const WAIT: Duration = ms(10_000);
const DISTANCE: Duration = ms(2);

const BEFORE_CUT: Duration = ms(2_000);

/// By then, the locks that the cut has stranded have expired, and their queues have drained.
const SETTLING: Duration = ms(13_000);
const MEASURED: Duration = ms(5_000);

/// The p99 of a short run is its longest wait. If that is over the limit, this much is added to the
/// sample.
const MEASURED_FURTHER: Duration = ms(100_000);
const MAX_P99: Duration = SECOND;

/// For each node, which clients reach it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Partition(Vec<[bool; CLIENTS]>);

impl Partition {
    /// All in which some client has a quorum, up to a renaming of clients and nodes.
    fn all(nodes: usize) -> BTreeSet<Self> {
        let from_bits = |bits: usize| {
            let links = |node: usize| {
                std::array::from_fn(|client| bits & (1 << (CLIENTS * node + client)) != 0)
            };
            Self((0..nodes).map(links).collect())
        };
        (0..1 << (CLIENTS * nodes))
            .map(from_bits)
            .filter(|partition| (0..CLIENTS).any(|client| partition.has_quorum(client)))
            .map(|partition| {
                CLIENT_ORDERS.iter().map(|order| partition.renamed(order)).min().unwrap()
            })
            .collect()
    }

    fn renamed(&self, order: &[usize; CLIENTS]) -> Self {
        let mut nodes: Vec<_> =
            self.0.iter().map(|links| order.map(|client| links[client])).collect();
        nodes.sort();
        Self(nodes)
    }

    fn reached_by(&self, client: usize) -> Vec<usize> {
        (0..self.0.len()).filter(|node| self.0[*node][client]).collect()
    }

    fn has_quorum(&self, client: usize) -> bool {
        2 * self.reached_by(client).len() > self.0.len()
    }
}

/// The wait of a call that got its lock, or its error.
type Waited = Result<Duration, AcquireError>;

#[derive(Clone, Copy)]
enum Primitive {
    Lock,
    Fenced,
    SeveralKeys,
    Semaphore,
    ReadWrite,
    Election,
    Job,
}

async fn work<G: Guard>(request: LockRequest<G>) -> Waited {
    let (guard, waited) = timed(request.wait(WAIT)).await;
    let _guard = guard?;
    sleep(WORK).await;
    Ok(waited)
}

impl Primitive {
    async fn call(self, redlock: Redlock, key: String, random: u64) -> Waited {
        match self {
            Self::Lock => work(redlock.lock(key)).await,
            Self::Fenced => work(redlock.lock(key).fenced()).await,
            Self::SeveralKeys => {
                work(redlock.lock_all([format!("{key}a"), format!("{key}b")])).await
            }
            Self::Semaphore => work(redlock.semaphore(key, 2).acquire()).await,
            Self::ReadWrite if random.is_multiple_of(2) => work(redlock.rw_lock(key).read()).await,
            Self::ReadWrite => work(redlock.rw_lock(key).write()).await,
            Self::Election => work(redlock.election(key).campaign("me")).await,
            Self::Job => {
                let period = format!("p{random}");
                let job = redlock.lock(key).wait(WAIT).once_per(&period, TTL).run(async |_| {
                    sleep(WORK).await;
                    Ok(())
                });
                match timed(job).await {
                    (Err(redquorum::Error::Acquire(error)), _) => Err(error),
                    (_, took) => Ok(took),
                }
            }
        }
    }
}

struct Fleet {
    clients: Vec<Redlock>,
    primitive: Primitive,
    random: StdRng,
}

impl Fleet {
    /// Starts calls at random times, and returns those of each client.
    async fn call_for(&mut self, time: Duration) -> [JoinSet<Waited>; CLIENTS] {
        let mut calls: [JoinSet<_>; CLIENTS] = Default::default();
        let began = Instant::now();
        while began.elapsed() < time {
            let client = self.random.random_range(0..CLIENTS);
            let key = format!("k{}", self.random.random_range(0..KEYS));
            calls[client].spawn(self.primitive.call(
                self.clients[client].clone(),
                key,
                self.random.random(),
            ));
            sleep(ms(self.random.random_range(0..=MAX_GAP_MS))).await;
        }
        calls
    }

    async fn measure(&mut self, time: Duration) -> Vec<Vec<Waited>> {
        futures::future::join_all(self.call_for(time).await.map(JoinSet::join_all)).await
    }
}

async fn check(
    primitive: Primitive,
    partition: &Partition,
    cut: Link,
    seed: u64,
) -> Result<(), String> {
    let cluster = MemoryCluster::with_seed(partition.0.len(), seed);
    cluster.nodes().iter().for_each(|node| node.set_age(100 * TTL));
    let mut fleet = Fleet { clients: Vec::new(), primitive, random: StdRng::seed_from_u64(seed) };
    let mut cut_routes = Vec::new();
    for client in 0..CLIENTS {
        let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
        fleet.clients.push(Redlock::builder().nodes(&routes).build().await.unwrap());
        for (route, links) in routes.into_iter().zip(&partition.0) {
            route.set_distance(DISTANCE);
            if !links[client] {
                cut_routes.push(route);
            }
        }
    }

    let _before = fleet.call_for(BEFORE_CUT).await;
    cut_routes.iter().for_each(|route| route.set_link(cut));
    let _settling = fleet.call_for(SETTLING).await;
    let mut measured = fleet.measure(MEASURED).await;
    if measured.iter().flatten().flatten().any(|waited| *waited > MAX_P99) {
        for (calls, further) in measured.iter_mut().zip(fleet.measure(MEASURED_FURTHER).await) {
            calls.extend(further);
        }
    }

    for (client, calls) in measured.into_iter().enumerate() {
        let verdict =
            if partition.has_quorum(client) { is_served(calls) } else { reports_no_quorum(calls) };
        verdict.map_err(|fault| format!("client {client}: {fault}"))?;
    }
    Ok(())
}

fn is_served(calls: Vec<Waited>) -> Result<(), String> {
    let mut waits =
        calls.into_iter().collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    waits.sort();
    let p99 = waits[waits.len() - 1 - waits.len() / 100];
    if p99 <= MAX_P99 { Ok(()) } else { Err(format!("a p99 wait of {p99:?}")) }
}

fn reports_no_quorum(calls: Vec<Waited>) -> Result<(), String> {
    for call in calls {
        match call {
            Err(AcquireError::TimedOut { last, .. })
                if matches!(*last, AcquireError::NoQuorum { .. }) => {}
            other => return Err(format!("{other:?} without a quorum")),
        }
    }
    Ok(())
}

fn check_all(primitive: Primitive, partitions: &BTreeSet<Partition>) {
    let mut faults = Vec::new();
    for (seed, partition) in (0..).zip(partitions) {
        for cut in [Link::Silent, Link::Reset] {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build();
            if let Err(fault) = runtime.unwrap().block_on(check(primitive, partition, cut, seed)) {
                let reached: Vec<_> =
                    (0..CLIENTS).map(|client| partition.reached_by(client)).collect();
                faults.push(format!(
                    "{cut:?}, reaching {reached:?} of {}: {fault}",
                    partition.0.len()
                ));
            }
        }
    }
    assert!(
        faults.is_empty(),
        "{} of {} failed:\n{}",
        faults.len(),
        2 * partitions.len(),
        faults.join("\n")
    );
}

#[test]
fn a_lock_is_served_in_every_partition() {
    let partitions = &Partition::all(3) | &Partition::all(5);
    assert_eq!(partitions.len(), 187);
    check_all(Primitive::Lock, &partitions);
}

#[test]
fn a_fenced_lock_is_served_in_every_partition() {
    check_all(Primitive::Fenced, &Partition::all(3));
}

#[test]
fn several_keys_are_served_in_every_partition() {
    check_all(Primitive::SeveralKeys, &Partition::all(3));
}

#[test]
fn a_semaphore_is_served_in_every_partition() {
    check_all(Primitive::Semaphore, &Partition::all(3));
}

#[test]
fn a_read_write_lock_is_served_in_every_partition() {
    check_all(Primitive::ReadWrite, &Partition::all(3));
}

#[test]
fn an_election_is_served_in_every_partition() {
    check_all(Primitive::Election, &Partition::all(3));
}

#[test]
fn a_job_is_served_in_every_partition() {
    check_all(Primitive::Job, &Partition::all(3));
}
