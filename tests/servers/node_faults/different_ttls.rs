//! A rival whose restart delay is shorter than the holder's TTL. The holder must find data loss
//! before the rival may start.

use std::time::Duration;

use clients::{SOON, a_moment};
use harness::{Group, PREFIX, Proxy, Server, ServerSet, eventually};
use redquorum::{LockGuard, Lost, Redlock};

/// The TTLs of a holder and its rival, in seconds. The default is 10.
const TTLS: [(u64, u64); 2] = [(10, 1), (55, 10)];

async fn client(urls: Vec<String>, ttl: u64) -> Redlock {
    let ttl = Duration::from_secs(ttl);
    // A rival that has met the lock on some node lengthens its delay to cover it.
    let builder =
        Redlock::builder().nodes(urls).prefix(PREFIX).ttl(ttl).restart_delay(ttl).wait(12 * SOON);
    clients::settled(builder).await
}

/// A lock that is renewed, and one that is not.
async fn hold(redlock: &Redlock) -> [LockGuard; 2] {
    let renewed = redlock.lock("renewed").await.expect("free");
    [renewed, redlock.lock("unrenewed").without_keep_alive().await.expect("free")]
}

async fn take_over(rival: &Redlock, holder: &Redlock, guards: &[LockGuard]) {
    for guard in guards {
        let _taken = rival
            .acquire(&guard.key().as_bytes()[PREFIX.len()..])
            .await
            .expect("free after the delay");
        assert!(!guard.is_valid(), "two holders: {guard:?}, on {:?}", holder.nodes());
        // The check may meet the key of an attempt that the rival is about to undo.
        assert!(matches!(guard.lost().await, Lost::Forgotten | Lost::TakenOver));
    }
}

#[test]
fn after_a_restart_the_holder_stops_before_a_client_with_a_shorter_ttl_acquires() {
    let case = async |nodes: usize, (ttl, rival_ttl)| {
        let cluster = ServerSet::start(nodes);
        let (majority, others) = cluster.split_at(nodes / 2 + 1);
        let proxies: Vec<_> = others.iter().map(Proxy::start).collect();
        let urls = majority.iter().map(Server::url).chain(proxies.iter().map(Proxy::url));
        let holder = client(urls.collect(), ttl).await;
        let guards = hold(&holder).await;
        a_moment(Duration::from_secs(3)).await;

        // With the other nodes in reach, the holder would restore its keys on each server that
        // returns.
        proxies.iter().for_each(Proxy::black_hole);
        majority.iter().for_each(Server::kill9);
        majority.iter().for_each(Server::restart);

        take_over(&client(cluster.urls(), rival_ttl).await, &holder, &guards).await;
    };
    // Starting and stopping servers blocks. On a worker thread, that would pause another case's
    // holder.
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    std::thread::scope(|scope| {
        for (nodes, ttls) in TTLS.into_iter().flat_map(|ttls| [(1, ttls), (5, ttls)]) {
            let (runtime, case) = (&runtime, &case);
            scope.spawn(move || runtime.block_on(case(nodes, ttls)));
        }
    });
}

/// Until then the lock has no node to spare, and the first step of a rolling restart would end it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_locks_are_copied_to_a_node_as_soon_as_it_connects() {
    let cluster = ServerSet::start(3);
    let late = Proxy::start(&cluster[2]);
    late.refuse();
    let holder = client(vec![cluster[0].url(), cluster[1].url(), late.url()], 55).await;
    let _guards = hold(&holder).await;

    late.accept();

    cluster.key_on_all("locks:renewed", SOON).await;
    cluster.key_on_all("locks:unrenewed", SOON).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_on_a_wiped_minority_are_restored_before_the_next_renewal() {
    let cluster = ServerSet::start(5);
    let holder = client(cluster.urls(), 55).await;
    clients::all_vote(&holder).await;
    let guards = hold(&holder).await;
    cluster.key_on_all("locks:renewed", SOON).await;
    cluster.key_on_all("locks:unrenewed", SOON).await;

    cluster[0].restart();
    cluster[1].command(&["FLUSHALL"]);

    for guard in &guards {
        cluster.key_on_all(&guard.key().to_string(), SOON).await;
        assert!(guard.is_valid());
    }
}

/// A new term's extensions do not count at first. That is no loss, but a missing key is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_ends_only_the_locks_that_the_new_primary_lacks() {
    let group = Group::start(3, 0);
    let proxy = Proxy::start(&group[0]);
    let holder = client(vec![format!("{}?confirm=1", proxy.url())], 10).await;
    let kept = hold(&holder).await;
    let missing = holder.acquire("missing").await.expect("free");
    eventually(SOON, "the replica has the keys", || group[1].exists("locks:missing")).await;

    group[1].command(&["REPLICAOF", "NO", "ONE"]);
    group[1].command(&["DEL", "locks:missing"]);
    group[2].follow(&group[1]);
    proxy.leads_to(&group[1]);
    proxy.reset();

    take_over(&client(vec![format!("{}?confirm=1", group[1].url())], 1).await, &holder, &[missing])
        .await;
    assert!(kept[0].is_valid());
    assert_eq!(kept[1].lost().await, Lost::Expired);
}
