//! Clients in the middle of a node change: some have the old list, some both, and some the new one.

use std::time::Duration;

use clients::{SOON, builder, connected, ms};
use harness::{PREFIX, Proxy, ServerSet, eventually};
use redquorum::{AcquireError, ChangeError, ExtendError, NodeList, Redlock};

/// The third node stays.
const OLD: [usize; 3] = [0, 1, 2];
const NEW: [usize; 3] = [2, 3, 4];

fn urls(cluster: &ServerSet, list: [usize; 3]) -> Vec<String> {
    list.iter().map(|node| cluster[*node].url()).collect()
}

async fn only(cluster: &ServerSet, list: [usize; 3]) -> Redlock {
    clients::settled(builder(urls(cluster, list))).await
}

async fn both(cluster: &ServerSet) -> Redlock {
    let joint = builder(urls(cluster, OLD)).next_nodes(urls(cluster, NEW));
    clients::settled(joint).await
}

/// A client with both lists excludes clients with either list, in any order. Clients that are two
/// steps apart can both hold the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_one_reconfiguration_step_apart_exclude_each_other() {
    let cluster = ServerSet::start(5);
    let (before, joint, after) =
        (only(&cluster, OLD).await, both(&cluster).await, only(&cluster, NEW).await);

    for (one, other) in
        [(&before, &joint), (&joint, &before), (&joint, &joint), (&joint, &after), (&after, &joint)]
    {
        let guard = one.try_acquire("k").await.expect("free");
        let refused = other.try_acquire("k").await;
        assert!(matches!(refused, Err(AcquireError::Held { .. })), "{refused:?}");
        guard.release().await.expect("released");
        cluster.no_key("locks:k", SOON).await;
    }

    let skipped = (before.try_acquire("k").await, after.try_acquire("k").await);
    assert!(
        skipped.0.is_ok() && skipped.1.is_ok(),
        "this is why no step may be skipped: {skipped:?}"
    );
}

/// A node in both lists is asked once. The status says which list each node is in.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_in_both_lists_gets_one_request() {
    let cluster = ServerSet::start(5);
    let joint = both(&cluster).await;

    let guard = joint.try_acquire("k").await.expect("acquired");

    assert_eq!((guard.report().nodes().len(), guard.report().needed()), (5, 3));
    let lists: Vec<_> = joint.nodes().iter().map(|node| node.list).collect();
    assert_eq!(
        lists,
        [NodeList::Present, NodeList::Present, NodeList::Both, NodeList::Next, NodeList::Next]
    );
    let seen = joint.inspect("k").await.expect("a name");
    assert!(seen.holder().is_some(), "{seen}");
}

/// One list without a majority is enough for a refusal, and for a loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_of_each_list_is_needed() {
    let cluster = ServerSet::start(5);
    let joint = both(&cluster).await;
    let mut guard = joint.try_acquire("k").await.expect("acquired");
    cluster.key_on_all("locks:k", SOON).await;

    for node in [3, 4] {
        cluster[node].command(&["DEL", "locks:k"]);
    }
    let lost = guard.extend(Duration::from_secs(5)).await;
    assert!(matches!(lost, Err(ExtendError::Lost { .. })), "the next list denies it: {lost:?}");

    [3, 4].into_iter().for_each(|node| cluster[node].kill9());
    let refused = joint.try_acquire("other").await;
    let Err(AcquireError::NoQuorum { report, .. }) = &refused else { panic!("{refused:?}") };
    assert!(
        report.to_string().contains("2 of the 3 present and 2 of the 3 next needed"),
        "{report}"
    );
}

/// Clients that are one step apart wait for each other's locks, and not in vain.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_one_reconfiguration_step_apart_wait_for_each_other() {
    let cluster = ServerSet::start(5);
    let (before, joint, after) =
        (only(&cluster, OLD).await, both(&cluster).await, only(&cluster, NEW).await);
    for (holder, waiter) in
        [(&before, &joint), (&joint, &before), (&joint, &after), (&after, &joint)]
    {
        let guard = holder.try_acquire("k").await.expect("free");
        let waiting = tokio::spawn({
            let waiter = waiter.clone();
            async move { waiter.lock("k").wait(SOON).await }
        });
        tokio::time::sleep(ms(100)).await;
        assert!(!waiting.is_finished(), "it is held");
        guard.release().await.expect("released");
        let next = waiting.await.expect("no panic").expect("it is free");
        next.release().await.expect("released");
        cluster.no_key("locks:k", SOON).await;
    }
}

/// A client with both lists hands over to clients with only the next one, whose queue is on other
/// nodes. So none of them waits in vain, although the first client wants the lock again at once,
/// each time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn releases_wake_waiters_in_the_next_lists_queue() {
    harness::no_late_replies("a waiter that leaves a distant queue node may need no wake-up");
    let cluster = ServerSet::start(5);
    let (joint, after) = (both(&cluster).await, only(&cluster, NEW).await);
    clients::all_vote(&joint).await;
    let wake_ups = || cluster.iter().map(|server| server.commandstats("publish")).sum::<u64>();
    for number in 0..8 {
        let key = format!("k{number}");
        // On all nodes: otherwise the waiter may have the vote of one, and not be in the queue.
        let guard = clients::held_on_all(&joint, &key).await;
        let waiting = tokio::spawn({
            let (waiter, key) = (after.clone(), key.clone());
            async move { waiter.lock(&key).wait(SOON).await }
        });
        clients::until_waiting(&joint, &key, 1).await;
        let before = wake_ups();
        guard.release().await.expect("released");
        let next = waiting.await.expect("no panic").expect("it is free");
        eventually(SOON, &format!("a wake-up for {key}"), || wake_ups() > before).await;
        next.release().await.expect("released");
    }
}

/// The small case of a change: another machine with an empty disk takes a node's place under its
/// name. The restart delay covers this, so no client needs another list.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_a_node_under_the_same_name_allows_no_second_holder() {
    let cluster = ServerSet::start(4);
    let proxies: Vec<Proxy> = cluster[..3].iter().map(Proxy::start).collect();
    let client = || {
        let nodes = proxies.iter().map(Proxy::url).collect::<Vec<_>>();
        Redlock::builder().nodes(nodes).prefix(PREFIX).ttl(SOON / 2)
    };
    proxies[2].refuse();
    let redlock = client().build().await.expect("two nodes");
    let rival = client().build().await.expect("two nodes");
    let guard = redlock.lock("k").without_keep_alive().wait(SOON).await.expect("two nodes grant");

    proxies[2].accept();
    proxies[1].leads_to(&cluster[3]);
    proxies[1].reset();

    while guard.is_valid() {
        let asked = rival.try_acquire("k").await;
        assert!(asked.is_err() || !guard.is_valid(), "two holders");
        tokio::time::sleep(ms(10)).await;
    }
    let next = rival.lock("k").wait(SOON).await.expect("free after its validity");
    next.release().await.expect("released");
}

/// A running client takes all steps of a change while its locks are in use. Then it leaves the old
/// nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_client_follows_every_reconfiguration_step() {
    let cluster = ServerSet::start(5);
    let (redlock, before) = (only(&cluster, OLD).await, only(&cluster, OLD).await);
    let (old, new) = (urls(&cluster, OLD), urls(&cluster, NEW));
    let connected = |name: String| {
        cluster
            .iter()
            .map(|server| format!("{:?}", server.command(&["CLIENT", "LIST"])).contains(&name))
            .collect::<Vec<_>>()
    };
    let is_at = |redlock: &Redlock, nodes: [bool; 5]| {
        let name = format!("name={} ", redlock.client_name());
        connected(name) == nodes
    };
    assert!(is_at(&redlock, [true, true, true, false, false]));
    let skipped = redlock.change_nodes(&new, []).await;
    assert!(matches!(skipped, Err(ChangeError::StepSkipped { .. })), "{skipped:?}");

    let mut held = redlock.try_acquire("held").await.expect("free");
    let changing = tokio::spawn({
        let (redlock, old, new) = (redlock.clone(), old.clone(), new.clone());
        async move { redlock.change_nodes(&old, &new).await }
    });
    eventually(SOON, "new locks are on both lists", || redlock.nodes().len() == 5).await;
    held.extend(Duration::from_secs(20)).await.expect("held on the old nodes");
    let refused = redlock.try_acquire("held").await;
    // Redis 6.2 does not name the holder in a refusal.
    let names_holder = cluster[0].version().at_least((7, 0), (0, 0));
    assert!(refused.is_err_and(|error| error.is_held_by_this_client() || !names_holder));
    let joint = redlock.try_acquire("joint").await.expect("free");
    assert!(before.try_acquire("joint").await.is_err());
    assert!(!changing.is_finished(), "a lock is on the old nodes alone");
    held.release().await.expect("released");
    changing.await.expect("no panic").expect("both lists");
    before.close(SOON).await;

    joint.release().await.expect("released");
    redlock.change_nodes(&new, []).await.expect("the new list");
    eventually(SOON, "only the new nodes have connections", || {
        is_at(&redlock, [false, false, true, true, true])
            && connected("name=redquorum".to_owned()) == [false, false, true, true, true]
    })
    .await;
    redlock.try_acquire("held").await.expect("free").release().await.expect("released");
}

/// In both halves of a change, clients with two lists get their share beside clients with one.
#[tokio::test]
async fn clients_with_both_node_lists_are_not_starved() {
    let cluster = ServerSet::start(6);
    let urls = cluster.urls();
    let (old, new) = urls.split_at(3);
    let builder = |nodes| redquorum::Redlock::builder().nodes(nodes).prefix(PREFIX);
    for single in [old, new] {
        let one = connected(builder(single)).await;
        let both = connected(builder(old).next_nodes(new)).await;
        let total = std::cell::Cell::new(0);
        let shares = [&one, &one, &both, &both].map(async |redlock| {
            let mut share = 0;
            while total.get() < 120 {
                let guard = redlock.acquire("k").await.expect("a turn");
                tokio::time::sleep(ms(10)).await;
                share += 1;
                total.set(total.get() + 1);
                guard.release().await.expect("released");
            }
            share
        });
        let shares = futures::future::join_all(shares).await;
        assert!(shares.iter().all(|share| *share >= 20), "{shares:?}");
    }
}
