//! Routine events that no client witnesses. `cli/tests/cli/drills` has them under load.

use harness::{Group, Proxy};

use super::{TIMEOUT, builder, client, confirmed};

/// A group whose term is old enough, and no client.
async fn unused_group(servers: usize) -> Group {
    let group = Group::start(servers, 0);
    let first = client(confirmed(group[0].url())).await;
    first
        .acquire("k")
        .await
        .expect("the first term is old enough")
        .release()
        .await
        .expect("released");
    first.close(TIMEOUT).await;
    group.until_uptime(std::time::Duration::from_secs(8));
    group
}

async fn grants_at_once(url: String) -> bool {
    match client(confirmed(url)).await.try_acquire("k").await {
        Ok(guard) => guard.release().await.is_ok(),
        Err(redquorum::AcquireError::NodesTooYoung { .. }) => false,
        Err(error) => panic!("{error:#}"),
    }
}

fn reconnect_replicas(group: &Group) {
    group[0].command(&["CLIENT", "KILL", "TYPE", "replica"]);
    group[0].until_replicas(group.len() - 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_and_replica_reconnects_do_not_delay_new_clients() {
    let events: [fn(&Group); 3] = [
        |group| (0..2).for_each(|_| group[0].download_snapshot()),
        reconnect_replicas,
        |group| drop(group[0].command(&["CONFIG", "RESETSTAT"])),
    ];
    let groups = futures::future::join_all([2, 3].map(unused_group)).await;
    for group in &groups {
        for (number, event) in events.iter().cycle().take(5).enumerate() {
            event(group);
            assert!(
                grants_at_once(group[0].url()).await,
                "{} servers, event {number}",
                group.len()
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_pauses_locks_without_the_client_list_permission() {
    let group = unused_group(2).await;
    group[0].command(&[
        "ACL",
        "SETUSER",
        "default",
        "-client",
        "+client|setname",
        "+client|tracking",
    ]);
    group[0].download_snapshot();

    assert!(!grants_at_once(group[0].url()).await);
    let _guard =
        client(confirmed(group[0].url())).await.acquire("k").await.expect("after the delay");
}

/// The replica's snapshot has the first primary's replication ID, so its return is a partial
/// synchronisation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_restored_from_an_old_snapshot_starts_a_new_term() {
    let group = unused_group(3).await;
    let snapshot = tempfile::tempdir().expect("a directory");
    group[2].command(&["SAVE"]);
    group[2].back_up(snapshot.path());
    group[1].command(&["REPLICAOF", "NO", "ONE"]);
    group[2].follow(&group[1]);
    let _rival =
        client(confirmed(group[1].url())).await.acquire("k").await.expect("the successor's term");
    let syncs = || group[0].info("stats", "sync_full");
    let full_syncs = syncs();

    group[2].kill9();
    let primary = group[0].port().to_string();
    let directory = snapshot.path().to_str().expect("a plain path");
    let _restored = harness::Server::builder()
        .just_started()
        .args(["--dir", directory, "--replicaof", "127.0.0.1", &primary])
        .start();
    group[0].until_replicas(1);

    assert_eq!(syncs(), full_syncs, "the synchronisation was a partial one");
    assert!(!grants_at_once(group[0].url()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_behind_a_proxy_sends_no_password_to_a_replica() {
    let group = unused_group(2).await;
    let proxy = Proxy::start(&group[0]);
    reconnect_replicas(&group);
    assert!(grants_at_once(proxy.url()).await, "without a password, it asks the replica");

    group.iter().for_each(|server| drop(server.command(&["ACL", "SETUSER", "default", ">Zebra"])));
    reconnect_replicas(&group);
    assert!(grants_at_once(group[0].url_with(None, Some("Zebra"), 0)).await, "and without a proxy");

    reconnect_replicas(&group);
    let connections = group[1].total_connections_received();
    assert!(!grants_at_once(group[0].url_at(proxy.port(), None, Some("Zebra"), 0)).await);
    assert_eq!(group[1].total_connections_received(), connections);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_clients_first_attempt_succeeds_after_a_backup() {
    let group = unused_group(2).await;
    let idle = builder(confirmed(group[0].url()))
        .probe_interval(TIMEOUT)
        .build()
        .await
        .expect("connected");
    tokio::time::sleep(2 * super::TTL).await;

    group[0].download_snapshot();

    let _guard =
        idle.try_acquire("k").await.expect("the confirmation's further round trips are awaited");
}
