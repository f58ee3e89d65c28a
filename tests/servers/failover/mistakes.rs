//! Wrong addresses and permissions fail at the start, with an error that says what to change.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::thread;

use clients::SOON;
use harness::{Group, PREFIX, Port, Proxy, Server, eventually};
use redquorum::{BuildError, InvalidRequest, Redlock};

use super::{builder, confirmed, endpoint};

/// The message of the error, which must come long before the connect timeout.
async fn topology_error(urls: impl IntoIterator<Item = String>) -> String {
    let building = Redlock::builder().nodes(urls).prefix(PREFIX).connect_timeout(10 * SOON).build();
    match tokio::time::timeout(SOON, building).await.expect("a prompt error") {
        Err(error @ BuildError::Topology { .. }) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

async fn until_replicas_have_loaded(group: &Group) {
    let is_synced = |replica: &Server| {
        replica.info("replication", "master_link_status").as_deref() == Some("up")
    };
    eventually(SOON, "the replicas have loaded the data", || group[1..].iter().all(is_synced))
        .await;
}

/// The address that an error suggests.
fn suggested(error: &str) -> &str {
    let word =
        error.split(' ').find(|word| word.starts_with("redis") && word.contains("127.0.0.1"));
    word.unwrap_or_else(|| panic!("no address in: {error}")).trim_end_matches(',')
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_or_replicas_as_nodes_get_a_working_address_suggestion() {
    let group = Group::start(3, 3);
    for (nodes, cause) in
        [(group.sentinels(), "are Sentinels"), (&group[..], "replicas do not vote")]
    {
        let error = topology_error(nodes.iter().map(Server::url)).await;
        assert!(error.contains(cause), "{error}");

        let redlock =
            builder(suggested(&error)).without_restart_delay().build().await.expect(&error);
        redlock.try_acquire("k").await.expect(&error).release().await.expect("released");
        assert_eq!(super::group_of(&redlock).confirm, Some(1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suggestion_includes_a_member_that_connects_late() {
    let group = Group::stable(3, 3);
    for members in [&group[..], group.sentinels()] {
        for late in 0..members.len() {
            let proxies: Vec<_> = members.iter().map(Proxy::start).collect();
            proxies[late].black_hole();
            let connect_last = async {
                let has_replied =
                    |index: usize| index == late || proxies[index].traffic().replies.forwarded > 0;
                eventually(SOON, "the others have replied", || (0..proxies.len()).all(has_replied))
                    .await;
                proxies[late].pass();
            };

            let (error, ()) =
                tokio::join!(topology_error(proxies.iter().map(Proxy::url)), connect_last);

            assert!(error.contains("n1, n2, n3"), "{late}: {error}");
            assert!(suggested(&error).contains(&proxies[0].port().to_string()), "{late}: {error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_primary_does_not_hold_up_the_suggestion() {
    let group = Group::stable(3, 0);
    until_replicas_have_loaded(&group).await;
    group[0].freeze();

    let error = topology_error(group.iter().map(Server::url)).await;

    assert!(error.contains("redis://PRIMARY?confirm=1"), "{error}");

    let error = topology_error(group.iter().map(|it| it.url_with(None, None, 3))).await;
    assert!(error.contains("redis://PRIMARY/3?confirm=1"), "{error}");
}

/// A lower `confirm` would let two halves of the group grant the same lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suggested_confirm_counts_every_listed_replica() {
    let group = Group::stable(4, 0);
    until_replicas_have_loaded(&group).await;

    let error = topology_error(group[1..].iter().map(Server::url)).await;
    assert!(error.contains("redis://PRIMARY?confirm=2"), "{error}");

    // Only the primary knows of the third replica.
    let error = topology_error(group[1..3].iter().map(Server::url)).await;
    assert!(error.contains("If the primary has further replicas, set confirm"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suggested_sentinel_address_keeps_the_database() {
    let group = Group::start(2, 2);
    let error = topology_error(group.sentinels().iter().map(|it| it.url_with(None, None, 2))).await;

    let redlock = builder(suggested(&error)).without_restart_delay().build().await.expect(&error);
    let _guard = redlock.acquire("k").await.expect(&error);
    assert!(group[0].info("keyspace", "db2").is_some(), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_group_name_port_or_acl_is_reported() {
    let group = Group::start(2, 1);
    let error = topology_error([group.url().replace(Group::NAME, "mymaster")]).await;
    assert!(error.contains("no group named mymaster, only locks"), "{error}");

    let error = topology_error([format!("redis+sentinel://{}/locks", endpoint(&group[0]))]).await;
    assert!(error.contains("not a Sentinel"), "{error}");

    let error = builder(confirmed(group[1].url())).build().await.expect_err("a replica");
    assert!(format!("{error:#}").contains("must lead to the group's primary"), "{error:#}");

    for (rule, cause) in
        [("-wait", "ACL +wait"), ("-info", "ACL +info"), ("-hincrby", "ACL +hincrby")]
    {
        group[0].command(&["ACL", "SETUSER", "default", "+@all", rule]);
        let error = topology_error([group.url()]).await;
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn dead_seeds_are_listed() {
    let ports = [(); 2].map(|()| Port::reserve().expect("a port"));
    let [first, second] = ports.each_ref().map(|port| format!("127.0.0.1:{}", port.number()));
    let error = builder(format!("redis+sentinel://{first}/locks?addr={second}"))
        .startup_timeout(clients::FAIL_FAST)
        .build()
        .await
        .expect_err("dead");
    let text = format!("{error:#}");
    assert!(
        text.contains("no Sentinel named a primary")
            && text.contains(&format!("{second}: Connection refused")),
        "{text}"
    );
}

#[tokio::test]
async fn a_redirect_loop_ends() {
    // Two nodes of one cluster, each of which redirects to the other.
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let addresses = listeners.each_ref().map(|listener| listener.local_addr().expect("bound"));
    for (listener, other) in listeners.into_iter().zip(addresses.into_iter().rev()) {
        let serve = move |mut stream: TcpStream| {
            let mut parser = redis::Parser::new();
            while let Ok(command) = parser.parse_value(&mut stream) {
                let words: Vec<String> = redis::from_redis_value(command).expect("a command");
                let reply = match words[0].as_str() {
                    "HELLO" => "+OK\r\n".to_owned(),
                    "PING" if words.len() > 1 => format!("${}\r\n{}\r\n", words[1].len(), words[1]),
                    "CLUSTER" if words[1] == "MYID" => "$2\r\nid\r\n".to_owned(),
                    "CLUSTER" => "$10\r\nid myself\n\r\n".to_owned(),
                    _ => format!("-MOVED 1 {other}\r\n"),
                };
                let _ = stream.write_all(reply.as_bytes());
            }
        };
        thread::spawn(move || {
            listener.incoming().flatten().for_each(|it| drop(thread::spawn(move || serve(it))))
        });
    }
    let own = addresses[0];
    let error = builder(format!("redis+cluster://{own}"))
        .prefix("{a}")
        .startup_timeout(clients::FAIL_FAST)
        .build()
        .await
        .expect_err("no owner");
    assert!(format!("{error:#}").contains("redirect loop"), "{error:#}");
}

#[tokio::test]
async fn a_cluster_needs_a_hash_tag() {
    let server = Server::start();
    let url = format!("redis+cluster://{}", endpoint(&server));
    for prefix in ["", "locks:", "{}:", "{locks:"] {
        let built = builder(&url).prefix(prefix).build().await;
        assert!(
            matches!(built, Err(BuildError::Invalid(InvalidRequest::PrefixWithoutHashTag))),
            "{built:?}"
        );
    }
    let redlock = builder(server.url()).build().await.expect("connected");
    let error = redlock.change_nodes([server.url()], [url]).await.expect_err("no tag");
    assert!(error.to_string().contains("hash tag"), "{error}");
}
