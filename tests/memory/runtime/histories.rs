//! Random histories through the public interface: clients, faults and cancellations, all from one
//! seed.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use redquorum::testing::MemoryCluster;
use redquorum::{ChangeError, LockGuard, Redlock};
use tokio::time::Instant;

use super::support::{KEY, nothing_is_left};

/// Ordinary runs; `REDQUORUM_SEEDS` asks for more, `REDQUORUM_SEED` for one.
const SEEDS: u64 = 150;

/// The same while nodes change. Each takes longer.
const SEEDS_CHANGING: u64 = 50;

/// An independent record of which lock was valid, and when.
#[derive(Default)]
struct Witness {
    holders: Vec<(usize, Instant)>,
    grants: usize,
}

impl Witness {
    /// Records a grant with the end of its validity, and checks that no other lease is valid.
    fn granted(&mut self, client: usize, guard: &LockGuard, seed: u64) {
        let now = Instant::now();
        self.holders.retain(|(_, until)| *until > now);
        assert!(
            self.holders.is_empty(),
            "client {client} holds while {:?} do; REDQUORUM_SEED={seed} shows it",
            self.holders
        );
        self.holders.push((client, now + guard.remaining()));
        self.grants += 1;
    }

    fn over(&mut self, client: usize) {
        self.holders.retain(|(holder, _)| *holder != client);
    }
}

fn seeds(usual: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect(name));
    match (number("REDQUORUM_SEED"), number("REDQUORUM_SEEDS")) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(0)) => panic!("REDQUORUM_SEEDS=0 would test nothing"),
        (None, Some(count)) => 0..count,
        (None, None) => 0..harness::repeats(usual / 3, usual),
    }
}

/// Invariants: never two valid leases. When the faults are over, no key is left, and every client
/// gets the lock.
#[test]
fn random_operation_sequences_keep_the_invariants() {
    hold_the_invariants(false, SEEDS);
}

/// The same while all clients go over to other nodes, one step after the other.
#[test]
fn random_operation_sequences_keep_the_invariants_during_reconfiguration() {
    hold_the_invariants(true, SEEDS_CHANGING);
}

fn hold_the_invariants(changing: bool, usual: u64) {
    let (mut grants, seeds) = (0, seeds(usual));
    for seed in seeds.clone() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        let local = tokio::task::LocalSet::new();
        grants += runtime.block_on(local.run_until(history(seed, changing)));
    }
    assert!(grants as u64 >= seeds.end - seeds.start, "histories without grants show nothing");
}

async fn history(seed: u64, changing: bool) -> usize {
    let mut random = StdRng::seed_from_u64(seed);
    let nodes = random.random_range(1..=7);
    let cluster = MemoryCluster::new(nodes);
    let witness = Rc::new(RefCell::new(Witness::default()));
    let ttl = Duration::from_millis(random.random_range(60..3_000));
    let mut clients = Vec::new();
    for client in 0..random.random_range(1..4) {
        let redlock = cluster.builder().ttl(ttl).build().await.unwrap();
        let life = live(client, redlock.clone(), ttl, seed, witness.clone());
        clients.push((redlock, tokio::task::spawn_local(life)));
    }

    let users = clients.iter().map(|(redlock, _)| redlock.clone()).collect();
    let change = changing.then(|| tokio::task::spawn_local(change(cluster.clone(), users, seed)));

    for _ in 0..random.random_range(5..25) {
        let node = cluster.node(random.random_range(0..nodes));
        match random.random_range(0..8) {
            0 => node.hang(),
            1 => node.lose_replies(),
            2 => node.crash(),
            3 => node.delay(Duration::from_millis(random.random_range(0..100))),
            _ => node.heal(),
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..1_500))).await;
    }
    cluster.nodes().iter().for_each(|node| node.heal());

    // The clients go on until each could get the lock once more after the faults.
    for (_, life) in &mut clients {
        tokio::time::timeout(Duration::from_secs(3_600), life)
            .await
            .expect("progress after healing")
            .unwrap();
    }
    if let Some(change) = change {
        change.abort();
        assert!(change.await.is_err_and(|error| error.is_cancelled()), "a change failed");
    }
    for (redlock, _) in &clients {
        tokio::time::timeout(Duration::from_secs(60), async {
            while redlock.pending_cleanups() > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await
        .unwrap_or_else(|_| panic!("debts outlive their bound; REDQUORUM_SEED={seed} shows it"));
        nothing_is_left(&cluster, redlock, &format!("seed {seed}")).await;
    }
    witness.borrow().grants
}

/// Keeps moving all clients to other node lists. Each step begins when every client has taken the
/// previous one.
async fn change(cluster: MemoryCluster, clients: Vec<Redlock>, seed: u64) {
    let mut random = StdRng::seed_from_u64(!seed);
    let mut present: Vec<_> = cluster.nodes().iter().collect();
    loop {
        let count = random.random_range(1..=cluster.nodes().len());
        let next: Vec<_> = cluster.nodes().sample(&mut random, count).collect();
        for (nodes, after) in [(&present, &next), (&next, &Vec::new())] {
            for redlock in clients.sample(&mut random, clients.len()) {
                loop {
                    // The call is dropped at any moment, and made again.
                    let patience = Duration::from_millis(random.random_range(0..2_000));
                    let step = redlock.change_nodes(nodes.iter().copied(), after.iter().copied());
                    match tokio::time::timeout(patience, step).await {
                        Ok(Ok(())) => break,
                        Ok(Err(ChangeError::Unusable(_) | ChangeError::NoVotes { .. }))
                        | Err(_) => {}
                        Ok(Err(error)) => panic!("{error:#}"),
                    }
                }
                tokio::time::sleep(Duration::from_millis(random.random_range(1..300))).await;
            }
        }
        present = next;
    }
}

/// One client's random workload: acquire, hold, extend, overrun, release, drop, cancel.
async fn live(
    client: usize,
    redlock: Redlock,
    ttl: Duration,
    seed: u64,
    witness: Rc<RefCell<Witness>>,
) {
    let mut random = StdRng::seed_from_u64(seed ^ ((client as u64 + 1) << 32));
    for _ in 0..random.random_range(5..30) {
        tokio::time::sleep(Duration::from_millis(random.random_range(0..200))).await;
        let patience = Duration::from_millis(random.random_range(0..500));
        let attempt = redlock.lock(KEY).wait_forever();
        let acquired = match random.random_range(0..3) {
            0 => tokio::time::timeout(patience, attempt).await.ok().and_then(Result::ok),
            1 => redlock.try_acquire(KEY).await.ok(),
            _ => redlock.lock(KEY).wait(patience).await.ok(),
        };
        let Some(mut guard) = acquired else { continue };
        witness.borrow_mut().granted(client, &guard, seed);
        tokio::time::sleep(ttl.mul_f64(random.random_range(0.0..0.7))).await;
        if random.random_bool(0.5) {
            let extended = guard.extend(ttl).await;
            witness.borrow_mut().over(client);
            if extended.is_ok() {
                witness.borrow_mut().granted(client, &guard, seed);
                witness.borrow_mut().grants -= 1;
            }
        }
        if random.random_bool(0.2) {
            // This client holds the lock beyond its validity. Its late release must not harm
            // another holder.
            tokio::time::sleep(ttl * 2).await;
        }
        witness.borrow_mut().over(client);
        match random.random_bool(0.5) {
            true => drop(guard.release().await),
            false => drop(guard),
        }
    }
    // Every client gets the lock once all faults are over.
    redlock.lock(KEY).wait_forever().await.expect("waits without end").release().await.ok();
}
