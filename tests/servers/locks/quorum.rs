//! A quorum is a majority of the configured nodes, whatever their number and state.

use std::sync::Arc;

use clients::{
    SOON, builder, client, connected, count, lock_commands, ms, quorum_value, sets, soon,
    without_timeouts,
};
use harness::{Mode, Proxy, Server, ServerSet, eventually};
use redquorum::{AcquireError, BuildError, Health, Outcome, Redlock};

/// A port that refuses connections for as long as this value lives.
fn dead(server: &Server) -> Proxy {
    let proxy = Proxy::start(server);
    proxy.refuse();
    proxy
}

/// A client of `up` live nodes and `down` dead ones, with the live ones connected.
async fn partly(cluster: &ServerSet, up: usize, dead: &[Proxy]) -> Redlock {
    let nodes = cluster[..up].iter().map(Server::url).chain(dead.iter().map(Proxy::url));
    let redlock = without_timeouts(nodes).build_lazy().expect("a lazy client");
    let connected = || redlock.nodes()[..up].iter().all(|node| node.health == Health::Up);
    eventually(SOON, "the live nodes are connected", connected).await;
    redlock
}

/// The quorum is counted over the configured nodes, never over the reachable ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_nodes_count_towards_the_quorum_size() {
    let cluster = ServerSet::start(5);
    let holes: Vec<_> = cluster[2..].iter().map(Proxy::start).collect();
    holes.iter().for_each(Proxy::black_hole);
    let nodes = || cluster[..2].iter().map(Server::url).chain(holes.iter().map(Proxy::url));

    let strict = builder(nodes()).connect_timeout(ms(3_000)).build().await;
    let Err(BuildError::NotConnected { connected, nodes: of, needed, .. }) = strict else {
        panic!("{strict:?}")
    };
    assert_eq!((connected, of, needed), (2, 5, 3));

    let redlock = builder(nodes()).build_lazy().expect("a lazy client connects in the background");
    eventually(SOON, "two nodes are connected", || {
        redlock.nodes()[..2].iter().all(|node| node.health == Health::Up)
    })
    .await;
    let result = redlock.try_acquire("k").await;

    let Err(AcquireError::NoQuorum { report, .. }) = result else { panic!("{result:?}") };
    // The attempt fails at once: the two nodes that could grant are asked, but the client does not
    // wait for them.
    assert!(report.granted() <= 2 && report.needed() == 3, "{report}");
    cluster.no_key("locks:k", SOON).await;
}

/// Half of the nodes is no quorum, one more is: for even numbers too, and for a single node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_needs_more_than_half_of_the_nodes() {
    let cluster = ServerSet::start(4);
    let dead: Vec<_> = (0..3).map(|_| dead(&cluster[0])).collect();

    for n in [1, 2, 4, 6] {
        let half = n / 2;
        let redlock = partly(&cluster, half, &dead[..(n - half).min(3)]).await;
        let refused = redlock.try_acquire("half").await;
        let Err(AcquireError::NoQuorum { report, .. }) = refused else {
            panic!("{n} nodes: {refused:?}")
        };
        assert!(report.granted() <= half && report.needed() == half + 1, "{report}");

        let redlock = partly(&cluster, half + 1, &dead[..n - half - 1]).await;
        let guard = redlock.try_acquire("more").await.expect("half and one more");
        assert_eq!(guard.report().granted(), half + 1);
        guard.release().await.expect("released");
        cluster.no_key("locks:half", SOON).await;
        cluster.no_key("locks:more", SOON).await;
    }
}

/// A single node works as a lock, with one SET.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_is_a_quorum_of_one() {
    let cluster = ServerSet::start(1);
    let redlock = client(cluster.urls()).await;
    let before = (sets(&cluster[0]), lock_commands(&cluster[0]));

    let guard = redlock.try_acquire("k").await.expect("acquired");

    assert_eq!((sets(&cluster[0]), lock_commands(&cluster[0])), (before.0 + 1, before.1 + 1));
    guard.release().await.expect("released");
    assert!(!cluster[0].exists("locks:k"));
}

/// Two clients each get half of the nodes. One of them reports contention and releases its half,
/// and the other gets the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_clients_with_half_of_the_nodes_each_one_gets_the_lock() {
    for n in [2, 4] {
        let cluster = ServerSet::start(n);
        // Each client reaches its own half at once, and the other half late, when the other client
        // has locked it. The replies come even later, so that neither client releases its half
        // before the other has asked for it.
        let proxies: [Vec<Proxy>; 2] = [cluster.proxies(), cluster.proxies()];
        let mut redlocks = Vec::new();
        for side in &proxies {
            let nodes = side.iter().map(Proxy::url);
            let redlock = connected(builder(nodes).reply_timeout(SOON)).await;
            redlocks.push(redlock);
        }
        let before: Vec<_> = cluster.iter().map(sets).collect();
        for (index, server) in cluster.iter().enumerate() {
            assert!(!server.exists("locks:k"));
            proxies[usize::from(index < n / 2)][index].requests(Mode::Hold);
            proxies.iter().for_each(|side| side[index].replies(Mode::Hold));
        }

        let split = async {
            cluster.key_on_all("locks:k", SOON).await;
            proxies.iter().flatten().for_each(|proxy| proxy.requests(Mode::Pass));
            let both_asked =
                || cluster.iter().zip(&before).all(|(server, before)| sets(server) >= before + 2);
            eventually(SOON, "both clients have asked each node", both_asked).await;

            // A retry reaches the other client's half only after that client's release.
            let halves = cluster.values("locks:k");
            for index in 0..n {
                proxies[usize::from(index < n / 2)][index].requests(Mode::Hold);
            }
            proxies.iter().flatten().for_each(|proxy| proxy.replies(Mode::Pass));
            let are_released =
                || cluster.values("locks:k").iter().zip(&halves).all(|(now, first)| now != first);
            eventually(SOON, "both clients have released their halves", are_released).await;
            proxies.iter().flatten().for_each(Proxy::pass);
        };
        let (one, other, ()) =
            tokio::join!(redlocks[0].try_acquire("k"), redlocks[1].try_acquire("k"), split);

        let (guard, error) = match (one, other) {
            (Ok(guard), Err(error)) | (Err(error), Ok(guard)) => (guard, error),
            results => panic!("{n} nodes: {results:?}"),
        };
        assert!(matches!(error, AcquireError::Held { .. }), "{n} nodes: {error:?}");
        guard.release().await.expect("released");
        cluster.no_key("locks:k", SOON).await;
    }
}

/// Four replies of seven decide a round. So do four unreachable nodes, without a wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seven_nodes_need_four_grants() {
    let cluster = ServerSet::start(4);
    let dead: Vec<_> = (0..4).map(|_| dead(&cluster[0])).collect();

    let redlock = partly(&cluster, 4, &dead[..3]).await;
    let guard = redlock.try_acquire("k").await.expect("four of seven");
    assert_eq!(guard.report().granted(), 4, "{}", guard.report());
    assert_eq!(count(&guard.report(), |outcome| matches!(outcome, Outcome::NotSent(_))), 3);
    guard.release().await.expect("released");

    let redlock = partly(&cluster, 3, &dead).await;
    let refused = soon(redlock.try_acquire("k")).await;
    let Err(AcquireError::NoQuorum { report, .. }) = refused else { panic!("{refused:?}") };
    assert!(report.granted() <= 3 && report.needed() == 4, "{report}");
    cluster.no_key("locks:k", SOON).await;
}

/// Many contended cycles over seven nodes, some of them down, end without a hang.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contended_cycles_over_seven_nodes_do_not_hang() {
    harness::no_late_replies("hundreds of round trips in a row");
    let rounds: usize = harness::repeats(50, 500);
    let cluster = Arc::new(ServerSet::start(4));
    let dead: Arc<Vec<_>> = Arc::new((0..3).map(|_| dead(&cluster[0])).collect());
    let tasks = (0..4).map(|_| {
        let (cluster, dead) = (cluster.clone(), dead.clone());
        tokio::spawn(async move {
            let nodes = cluster.iter().map(Server::url).chain(dead.iter().map(Proxy::url));
            let redlock =
                builder(nodes).retry_delay(ms(2), ms(15)).build().await.expect("a quorum");
            for _ in 0..rounds {
                let cycle = async {
                    redlock.lock("k").wait_forever().await.expect("acquired").release().await
                };
                tokio::time::timeout(6 * SOON, cycle).await.expect("no hang").expect("released");
            }
        })
    });

    for task in tasks.collect::<Vec<_>>() {
        task.await.expect("no panic");
    }

    cluster.no_key("locks:k", SOON).await;
}

/// While a client holds a quorum, another one that reaches other nodes first does not get the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_client_is_refused_with_the_holders_name() {
    let cluster = ServerSet::start(3);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let guard = redlock.try_acquire("k").await.expect("acquired");
    let holder = quorum_value(&cluster, "locks:k").expect("a quorum carries it");

    let refused = rival.try_acquire("k").await;

    let Err(AcquireError::Held { key, report }) = &refused else { panic!("{refused:?}") };
    assert_eq!(key, "locks:k");
    if cluster[0].version().at_least((7, 0), (7, 2)) {
        assert!(report.to_string().contains(&holder[..16]), "{report} does not name {holder}");
    }
    eventually(SOON, "nothing changed", || {
        quorum_value(&cluster, "locks:k").as_ref() == Some(&holder)
    })
    .await;
    guard.release().await.expect("released");
}
