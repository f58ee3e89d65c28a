//! Clients with an outdated node list. Clients record their lists on each node, and a starting
//! client checks that record.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clients::{SOON, builder, ms};
use harness::{LogCapture, Mode, PREFIX, Proxy, Server, ServerSet, eventually};
use redquorum::{BuildError, Redlock, RedlockBuilder};

/// One node is replaced: the first one leaves, and the last one is new.
const OLD: [usize; 3] = [0, 1, 2];
const NEW: [usize; 3] = [1, 2, 3];

/// From the log line of a client that waits at its start.
const WAITS: &str = "waiting to see";

/// Builds a client, which must not wait for the records of other clients to get old.
async fn starts_at_once(what: &str, builder: RedlockBuilder) {
    let (logs, _capturing) = LogCapture::start();
    builder.build().await.expect(what);
    assert!(!logs.text().contains(WAITS), "{what}: {}", logs.text());
}

fn nodes(cluster: &ServerSet, list: [usize; 3]) -> RedlockBuilder {
    builder(list.map(|node| cluster[node].url()))
}

fn both(cluster: &ServerSet) -> RedlockBuilder {
    nodes(cluster, OLD).next_nodes(NEW.map(|node| cluster[node].url()))
}

fn record(server: &Server, prefix: &str) -> String {
    format!("{:?}", server.command(&["ZRANGE", &format!("{prefix}redquorum:lists"), "0", "-1"]))
}

/// The lists of the last client that began to take locks.
fn last_start(server: &Server) -> Option<String> {
    let record = record(server, PREFIX);
    record
        .split_once("start ")
        .map(|(_, lists)| lists.chars().take_while(|end| *end != '\'').collect())
}

/// Builds a client, takes a lock, and waits until its next probe has recorded it on its nodes as
/// the last to start.
async fn working(cluster: &ServerSet, list: [usize; 3], builder: RedlockBuilder) -> Redlock {
    let before = list.map(|node| last_start(&cluster[node]));
    let redlock = clients::settled(builder).await;
    redlock.try_acquire("work").await.expect("free").release().await.expect("released");
    let began = || {
        let mut nodes = list.iter().zip(&before);
        nodes.all(|(node, before)| {
            last_start(&cluster[*node]).is_some_and(|now| Some(&now) != before.as_ref())
        })
    };
    eventually(SOON, "the nodes know the lists", began).await;
    redlock
}

/// Builds a client with the old list, which gets no quorum before the leaving node is connected.
/// `build` waits only briefly for a node beyond its quorum, and without that node the old list does
/// not conflict with the new one.
async fn build_with_old_list(
    cluster: &ServerSet,
    third_url: String,
    logs: &LogCapture,
) -> Result<Redlock, BuildError> {
    let second = Proxy::start(&cluster[1]);
    second.replies(Mode::Hold);
    let let_second_answer = async {
        eventually(SOON, "the leaving node is connected", || {
            logs.text().contains("=connected node=n1")
        })
        .await;
        second.replies(Mode::Pass);
    };
    let building = builder([cluster[0].url(), second.url(), third_url]).build();
    let (built, ()) = tokio::join!(building, let_second_answer);
    built
}

/// A client with the old list is refused while all others have the new one. The error says which
/// lists are in use. Clients that the others exclude start at once, however their addresses are
/// written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_an_outdated_list_is_refused() {
    let cluster = ServerSet::start(4);
    let working = working(&cluster, NEW, nodes(&cluster, NEW)).await;

    let (logs, _capturing) = LogCapture::start();
    let refused = build_with_old_list(&cluster, cluster[2].url(), &logs).await;
    let Err(error @ BuildError::OtherLists { .. }) = &refused else { panic!("{refused:?}") };
    let (short, long) = (error.to_string(), format!("{error:#}"));
    assert!(short.contains("allow_other_lists") && !short.contains("127.0.0.1"), "{short}");
    for server in cluster.iter() {
        assert!(long.contains(&format!(":{}", server.port())), "{long}");
    }

    let other_names = NEW.map(|node| cluster[node].url().replace("127.0.0.1", "localhost"));
    for (what, builder) in [
        ("both lists", both(&cluster)),
        ("the new list", nodes(&cluster, NEW)),
        ("the new list in other words", builder(other_names)),
        ("other locks", nodes(&cluster, OLD).prefix("other:")),
        ("on purpose", nodes(&cluster, OLD).allow_other_lists()),
    ] {
        starts_at_once(what, builder).await;
    }
    drop(nodes(&cluster, OLD).build_lazy().expect("it waits for no node"));

    // Once the others have ended, their entries get old. The client waits for that.
    working.close(SOON).await;
    let (logs, _capturing) = LogCapture::start();
    build_with_old_list(&cluster, cluster[2].url(), &logs).await.expect("no other client");
    assert!(logs.text().contains(WAITS), "{}", logs.text());
}

/// `build` has a quorum without the distant node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_an_outdated_list_is_refused_although_a_shared_node_connects_late() {
    let cluster = ServerSet::start(4);
    let _working = working(&cluster, NEW, nodes(&cluster, NEW)).await;
    let proxies = cluster.proxies();
    proxies[2].replies(Mode::Delay(ms(150)));

    let (logs, _capturing) = LogCapture::start();
    let refused = build_with_old_list(&cluster, proxies[2].url(), &logs).await;

    assert!(matches!(refused, Err(BuildError::OtherLists { .. })), "{refused:?}");
}

/// After all clients were stopped, one forgotten client with the old list does not keep those with
/// the new list away.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_outdated_client_does_not_block_the_new_list() {
    let cluster = ServerSet::start(4);
    let forgotten = working(&cluster, OLD, nodes(&cluster, OLD)).await;
    let changing = working(&cluster, OLD, both(&cluster)).await;
    let new = working(&cluster, NEW, nodes(&cluster, NEW)).await;
    new.close(SOON).await;
    changing.close(SOON).await;

    starts_at_once("the new list was the last to come", nodes(&cluster, NEW)).await;
    forgotten.try_acquire("work").await.expect("free").release().await.expect("it still works");
}

/// A false record blocks no client whose list a running client has too. Nor does a missing or
/// malformed record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_false_record_cannot_block_a_client_that_joins_running_ones() {
    let cluster = Arc::new(ServerSet::start(4));
    let _working = working(&cluster, NEW, nodes(&cluster, NEW)).await;
    let over = Arc::new(AtomicBool::new(false));
    let lying = std::thread::spawn({
        let (cluster, over) = (cluster.clone(), over.clone());
        move || {
            let entries = ["start 1@a,2@b,3@c", "use 1@a,2@b,3@c"];
            for at in 0_u64.. {
                if over.load(Ordering::Relaxed) {
                    return;
                }
                let now = std::time::SystemTime::now()
                    .duration_since(std::time::UNIX_EPOCH)
                    .expect("a time");
                let at = (now.as_micros() as u64 + at).to_string();
                for entry in entries {
                    cluster[1].command(&["ZADD", "locks:redquorum:lists", &at, entry]);
                }
                std::thread::sleep(ms(20));
            }
        }
    });
    // Each way in which the other two nodes may lack a record.
    for lose in [
        &["DEL", "locks:redquorum:lists"][..],
        &["SET", "locks:redquorum:lists", "x"],
        &["FLUSHALL"],
    ] {
        for node in [2, 3] {
            cluster[node].command(lose);
        }
        nodes(&cluster, NEW).build().await.expect(lose[0]);
    }
    over.store(true, Ordering::Relaxed);
    lying.join().expect("no panic");
}

/// A user without the permissions for the record takes locks as before, and leaves none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_work_without_permission_for_the_list_record() {
    let cluster = ServerSet::start(3);
    for server in cluster.iter() {
        let rules = ["on", ">secret", "~*", "&*", "+@all", "-zadd", "-zrevrange"];
        server.command(&[&["ACL", "SETUSER", "app", "reset"][..], &rules].concat());
    }
    let urls = || cluster.iter().map(|server| server.url_with(Some("app"), Some("secret"), 0));
    let redlock = builder(urls()).build().await.expect("nodes");
    redlock.try_acquire("k").await.expect("free").release().await.expect("released");
    let looks = || cluster[0].commandstats("info");
    let before = looks();
    eventually(SOON, "the client looked again", || looks() > before).await;
    redlock.try_acquire("k").await.expect("free").release().await.expect("released");
    assert!(cluster.iter().all(|server| !server.exists("locks:redquorum:lists")));
}

/// Both clients have read the record before either wrote to it, as when two hosts start the same
/// job.
#[tokio::test]
async fn node_lists_that_share_only_a_minority_cause_a_warning_at_the_first_lock() {
    let cluster = ServerSet::start(5);
    let (logs, _capturing) = LogCapture::start();
    let first = nodes(&cluster, [0, 1, 2]).build().await.expect("nodes");
    let second = nodes(&cluster, [2, 3, 4]).build().await.expect("nodes");
    // The shared node has to vote.
    cluster[4].kill9();
    let _held = clients::held_on_all(&first, "one").await;
    assert!(!logs.text().contains("may hold the same lock"), "{}", logs.text());

    let _held = second.acquire("other").await.expect("free");

    assert_eq!(logs.text().matches("may hold the same lock").count(), 1, "{}", logs.text());
}
