//! Key TTLs: no command shortens the TTL of a key that its holder relies on, and no script confirms
//! a TTL that the key did not get.
//!
//! The first part runs on real servers, as users with fewer and fewer ACL permissions. The second
//! part runs the library's scripts with a mock `redis` table, so that a key can expire between two
//! commands of a script, as on servers whose clock advances while a script runs.

use std::time::Duration;

use clients::{SOON, builder, client, connected, ms};
use harness::{Server, ServerSet, eventually};
use redis::Value;
use redquorum::protocol::lock::Ttl;
use redquorum::protocol::lock::fencing::{Carry, Fence, FencingToken, Retention};
use redquorum::protocol::lock::message::{ClientId, Key, Operation, Owner, Reply, Unknown};
use redquorum::testing::hooks::RawNode;

const KEY: &str = "k";
const COUNTER: &str = "{k}:redquorum:fence";

/// The TTL that an older or weaker command requests, and the TTL that the holder relies on. They
/// differ by more than a test takes.
const SHORT: Duration = Duration::from_secs(15);
const LONG: Duration = Duration::from_secs(90);

/// A remaining TTL above this must come from the long one.
const MOSTLY: Duration = Duration::from_secs(60);

const OWNER: [u8; 16] = [0xAB; 16];
const CLIENT: [u8; 16] = [0xCD; 16];

fn owner() -> Owner {
    Owner::from_bytes(OWNER)
}

fn owner_text() -> String {
    String::from_utf8_lossy(&owner().to_hex()).into_owned()
}

/// Every operation that sets the TTL of its owner's key, each with the operations that share its
/// batch.
fn lengthening(ttl: Duration) -> Vec<Vec<Operation>> {
    let (key, owner, client, ttl) = (
        Key::new(KEY.as_bytes().to_vec()),
        owner(),
        ClientId::from_bytes(CLIENT),
        Ttl::unchecked(ttl),
    );
    let retention = Retention::new(LONG);
    let carry = Carry { token: FencingToken::new(4_711), retention };
    let extend =
        |key: &str, carry| Operation::Extend { key: Key::new(key.as_bytes()), owner, ttl, carry };
    let batch = |carry| vec![extend(KEY, carry), extend("another", None), extend("absent", None)];
    let claim = |fence| vec![Operation::Claim { key: key.clone(), owner, ttl, fence }];
    let (polls, rename_from, score) = (true, None, None);
    vec![
        vec![extend(KEY, None)],
        vec![extend(KEY, Some(carry))],
        batch(None),
        batch(Some(carry)),
        claim(None),
        claim(Some(Fence::Advance { candidate: 4_712, retention })),
        claim(Some(Fence::Carry(carry))),
        vec![Operation::Queue {
            key: key.clone(),
            owner,
            client,
            polls,
            rename_from,
            yields: false,
            score,
            hand_over: ttl,
        }],
    ]
}

/// Gives a user of a server all ACL permissions but these.
fn user_without(server: &Server, name: &str, rights: &[&str]) -> String {
    let denied: Vec<_> = rights.iter().map(|right| format!("-{right}")).collect();
    let rules = ["ACL", "SETUSER", name, "reset", "on", ">secret", "~*", "&*", "+@all"];
    server.command(&rules.into_iter().chain(denied.iter().map(String::as_str)).collect::<Vec<_>>());
    server.url_with(Some(name), Some("secret"), 0)
}

/// Whether the server compares TTLs by itself: `PEXPIRE key ttl GT`.
fn compares(server: &Server) -> bool {
    server.version().at_least((7, 0), (7, 2))
}

/// Whether the server can extend without a script, by `SET key owner IFEQ owner PX ttl`. The client
/// uses it if the user may not run what scripts need.
fn sets(server: &Server) -> bool {
    server.version().locks_without_scripts()
}

/// Whatever a user's permissions, no operation shortens the TTL of a key with its owner's value.
/// The exception is an extension without scripts, which sets exactly the requested TTL. A lease
/// never requests less than its remaining validity.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_operation_shortens_a_keys_ttl() {
    let server = Server::start();
    for (name, denied) in [
        ("all", &[][..]),
        ("blind", &["pttl"]),
        ("mute", &["pexpire"]),
        ("none", &["pttl", "pexpire"]),
    ] {
        let url = user_without(&server, name, denied);
        let node =
            RawNode::connect(&url, ClientId::from_bytes(CLIENT)).await.expect("a connection");
        for operations in lengthening(SHORT) {
            for key in [KEY, "another"] {
                server.command(&["SET", key, &owner_text(), "PX", &LONG.as_millis().to_string()]);
            }

            let (operation, reply) =
                (&operations[0], node.execute_together(&operations).await.remove(0));

            let left = server.pttl(KEY).expect("it is there");
            let least =
                if sets(&server) && denied.contains(&"pexpire") { SHORT - SOON } else { MOSTLY };
            assert!(
                left > least,
                "as {name}, {operation:?} leaves {left:?}, and answers {reply:?}"
            );
            assert_eq!(server.get(KEY), Some(owner_text()));
        }
    }
}

/// A confirmed key has the requested TTL. Only a vote may expire sooner, since no client relies on
/// it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmed_key_has_the_requested_ttl() {
    let server = Server::start();
    for (name, denied, able) in [
        ("all", &[][..], true),
        ("blind", &["pttl"], compares(&server)),
        ("mute", &["pexpire"], false),
        ("none", &["pttl", "pexpire"], false),
    ] {
        let url = user_without(&server, name, denied);
        let node =
            RawNode::connect(&url, ClientId::from_bytes(CLIENT)).await.expect("a connection");
        for operations in lengthening(LONG) {
            // An administrator may also have removed the key's TTL.
            for before in [Some(SHORT), None] {
                for key in [KEY, "another"] {
                    server.command(&["SET", key, &owner_text()]);
                    if let Some(before) = before {
                        server.command(&["PEXPIRE", key, &before.as_millis().to_string()]);
                    }
                }

                let (operation, reply) =
                    (&operations[0], node.execute_together(&operations).await.remove(0));

                let left = server.pttl(KEY).expect("it is there");
                // Without the permission, scripts are not used. A server with native commands
                // confirms with those.
                let replaced = !able && server.version().locks_without_scripts();
                if matches!(operation, Operation::Queue { .. }) {
                    let refused = !able && matches!(reply, Reply::Forbidden(_));
                    assert!(reply == Reply::Reserved || refused, "as {name}: {reply:?}");
                    continue;
                }
                let confirmed = reply.is_granted() || reply == Reply::Reserved;
                assert!(confirmed == able || replaced, "as {name}, {operation:?}: {reply:?}");
                assert!(
                    !confirmed || (left > MOSTLY && left <= LONG),
                    "as {name}, {operation:?} leaves {left:?}"
                );
                let told = matches!(
                    reply,
                    Reply::Unknown(Unknown::Error(_)) | Reply::Refused(_) | Reply::Forbidden(_)
                );
                assert!(confirmed || told, "as {name}: {reply:?}");
            }
        }
    }
}

/// A lock with a short TTL is extended to a long one. After that, renewals never leave a key with a
/// shorter TTL than the holder's validity, even if the client may not run `PTTL`. No other client
/// gets the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewal_never_shortens_a_keys_ttl() {
    let cluster = ServerSet::start(3);
    let rival = client(cluster.urls()).await;
    for denied in [&[][..], &["pttl"]] {
        if !denied.is_empty() && !compares(&cluster[0]) {
            continue;
        }
        let urls: Vec<_> =
            cluster.iter().map(|server| user_without(server, "app", denied)).collect();
        let redlock = connected(builder(urls).ttl(ms(3_000)).max_ttl(LONG)).await;
        let before = clients::scripts(&cluster[0]);
        let mut guard = redlock.lock(KEY).without_waiting().await.expect("free");

        guard.extend(LONG).await.expect("extended");

        let has_renewed = || clients::scripts(&cluster[0]) >= before + 6;
        eventually(2 * SOON, "the renewal task extends", has_renewed).await;
        assert!(guard.remaining() > MOSTLY, "{:?}", guard.remaining());
        for server in cluster.iter() {
            // Read the key's TTL first, since it only decreases.
            let left = server.pttl(harness::prefixed(KEY)).expect("it is there");
            assert!(left + ms(50) > guard.remaining(), "{left:?} on a node, without {denied:?}");
        }
        tokio::time::sleep(ms(3_100)).await;
        assert!(rival.try_acquire(KEY).await.is_err(), "without {denied:?}");
        assert!(guard.is_valid());
        guard.release().await.expect("a quorum confirms");
    }
}

/// An extension never requests less than the remaining validity, so a server that overwrites TTLs
/// does no harm. The test reads the requested TTL from the server's slow log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extensions_request_at_least_the_remaining_validity() {
    let cluster = ServerSet::start(1);
    let redlock = builder(cluster.urls()).max_ttl(LONG).build().await.expect("a node");
    let mut guard = redlock.acquire(KEY).await.expect("free");
    guard.extend(LONG).await.expect("extended");
    cluster[0].command(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    cluster[0].command(&["SLOWLOG", "RESET"]);

    let left = guard.remaining();
    guard.extend(ms(1_000)).await.expect("extended");

    let log = cluster[0].command(&["SLOWLOG", "GET", "100"]);
    let asked = slow_commands(&log)
        .into_iter()
        .find(|words| {
            words[0].to_lowercase().starts_with("eval") && words.contains(&owner_in(&cluster[0]))
        })
        .expect("an extension");
    let asked = Duration::from_millis(asked.last().expect("a TTL").parse().expect("a number"));
    assert!(asked >= left && asked <= LONG, "asked for {asked:?}, {left:?} were left");
    guard.release().await.expect("a quorum confirms");
}

fn owner_in(server: &Server) -> String {
    server.get(&harness::prefixed(KEY)).expect("held")
}

/// The commands in a reply to SLOWLOG GET.
fn slow_commands(log: &Value) -> Vec<Vec<String>> {
    let list = |value: &Value| match value {
        Value::Array(items) => items.clone(),
        _ => Vec::new(),
    };
    let text = |value: &Value| match value {
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    };
    let words =
        |entry: &Value| list(entry).get(3).map(|words| list(words).iter().map(text).collect());
    list(log).iter().filter_map(words).collect()
}

// Keys that expire while a script runs.

/// The library's text of a script, put together as the client does.
fn script(name: &str) -> String {
    let folder = harness::top().join("src/node");
    let parts = std::fs::read_to_string(folder.join("redis/command/scripts.rs"))
        .expect("the list of scripts");
    let start = format!("static {name}: ");
    let parts = parts.split(';').find(|item| item.contains(&start)).expect("a script of this name");
    let parts = parts.split('"').skip(1).step_by(2);
    let read = |part: &str| std::fs::read_to_string(folder.join(format!("scripts/{part}.lua")));
    parts.map(|part| read(part).expect("a part")).collect()
}

/// The behaviour of the server for one run of a script.
#[derive(Clone, Copy, Debug)]
struct Nature {
    /// The index of the command before which keys with a short TTL expire.
    ends_before: usize,
    /// The user may not run `PTTL`.
    blind: bool,
    /// `PEXPIRE` takes no condition, as before Redis 7.0.
    old: bool,
}

/// Wraps a script with a mock `redis` table that behaves like such a server. A TTL below 5 s counts
/// as short.
fn within(nature: Nature, code: &str) -> String {
    let Nature { ends_before, blind, old } = nature;
    format!(
        r#"
local server, count = redis, 0
local function nature(name, arguments)
    count = count + 1
    if count == {ends_before} then
        for _, key in ipairs(KEYS) do
            local left = server.call('PTTL', key)
            if left >= 0 and left < 5000 then server.call('DEL', key) end
        end
    end
    if {blind} and name == 'PTTL' then return {{ err = 'NOPERM no PTTL' }} end
    if {old} and name == 'PEXPIRE' and #arguments > 2 then return {{ err = 'ERR wrong number of arguments' }} end
end
local redis = {{ error_reply = server.error_reply }}
function redis.pcall(name, ...) return nature(name, {{ ... }}) or server.pcall(name, ...) end
function redis.call(name, ...)
    local refused = nature(name, {{ ... }})
    if refused then error(refused.err) end
    return server.call(name, ...)
end
{code}"#
    )
}

/// Runs a script, and returns its reply.
fn run(server: &Server, code: &str, keys: &[&str], arguments: &[&str]) -> Result<Value, String> {
    let count = keys.len().to_string();
    let command: Vec<_> = ["EVAL", code, &count]
        .iter()
        .chain(keys)
        .chain(arguments)
        .map(|word| (*word).to_owned())
        .collect();
    server.try_command(&command).and_then(Value::extract_error).map_err(|error| error.to_string())
}

/// Every behaviour that can be tried on this server.
fn natures(server: &Server) -> impl Iterator<Item = Nature> {
    let is_old = !compares(server);
    let moments = (1..=12).flat_map(|ends_before| [false, true].map(|blind| (ends_before, blind)));
    let natures = moments.flat_map(|(ends_before, blind)| {
        [false, true].map(|old| Nature { ends_before, blind, old })
    });
    natures.filter(move |nature| nature.old || !is_old)
}

/// The key may expire at any point of a script. A confirmation still means that the key has the
/// owner's value and the requested TTL. An unconfirmed extension reports that the key is absent, or
/// that the result is unknown.
#[test]
fn a_key_that_expires_during_a_script_is_not_confirmed() {
    let server = Server::start();
    let (owner, client, life) = (owner_text(), "CD".repeat(16), LONG.as_millis().to_string());
    let (line, lives) = ("{k}:redquorum:line", "{k}:redquorum:lives");
    let scripts: [(&str, &[&str], Vec<&str>); 7] = [
        ("EXTEND", &[KEY], vec![&owner, &life]),
        ("EXTEND", &[KEY, COUNTER], vec![&owner, &life, "1", "4711", &life]),
        ("CLAIM", &[KEY], vec![&owner, &life]),
        ("FENCED_CLAIM", &[KEY, COUNTER], vec![&owner, &life, &life, "4711"]),
        ("FENCED_CLAIM", &[KEY, COUNTER], vec![&owner, &life, &life, "", "4711"]),
        (
            "QUEUE",
            &[KEY, line, lives],
            vec![&owner, &client, "1", "", "", &life, "100", "wake:", "50"],
        ),
        (
            "QUEUE",
            &[KEY, line, lives],
            vec![&owner, &client, "1", &owner, "", &life, "100", "wake:", "50"],
        ),
    ];
    let mut absent = 0;
    for (name, keys, arguments) in &scripts {
        let code = script(name);
        for nature in natures(&server) {
            server.command(&["FLUSHALL"]);
            server.command(&["SET", KEY, &owner, "PX", "4000"]);

            let answer = run(&server, &within(nature, &code), keys, arguments);

            let what = format!("{name} {arguments:?} under {nature:?} answers {answer:?}");
            let held = server.get(KEY).as_deref() == Some(&owner);
            let left = server.pttl(KEY);
            match answer {
                Ok(Value::Int(0)) => {
                    assert!(*name == "EXTEND" && left.is_none(), "{what}, {left:?} are left");
                    absent += 1;
                }
                // No client relies on a vote before it has claimed the key.
                Ok(Value::Int(1)) if *name == "QUEUE" && nature.blind && nature.old => {}
                Ok(Value::Int(_)) => {
                    assert!(
                        held && left > Some(MOSTLY) && left <= Some(LONG),
                        "{what}, {left:?} are left"
                    );
                }
                Err(error) => assert!(nature.blind && nature.old, "{what}: {error}"),
                Ok(_) => panic!("{what}"),
            }
        }
    }
    assert!(absent >= 8, "{absent} extensions found the key gone");
}

/// A fencing counter may expire at any point of a script. After a confirmed claim, raise or
/// extension, there is a counter at the token or above, for its whole retention.
#[test]
fn a_counter_that_expires_during_a_script_is_set_again() {
    let server = Server::start();
    let (owner, life) = (owner_text(), LONG.as_millis().to_string());
    let keys = [KEY, COUNTER];
    for token in ["4711", "100"] {
        for (name, arguments) in [
            ("EXTEND", vec![owner.as_str(), &life, "1", token, &life]),
            ("RAISE", vec![&owner, token, &life]),
            ("FENCED_CLAIM", vec![&owner, &life, &life, "", token]),
        ] {
            let code = script(name);
            for nature in natures(&server) {
                server.command(&["FLUSHALL"]);
                server.command(&["SET", KEY, &owner, "PX", "30000"]);
                server.set_fencing_counter(COUNTER, 4711);
                server.command(&["PEXPIRE", COUNTER, "4000"]);

                let answer = run(&server, &within(nature, &code), &keys, &arguments);

                let what = format!("{name} to {token} under {nature:?} answers {answer:?}");
                match answer {
                    Ok(Value::Int(1..)) => {
                        let number = server.fencing_counter(COUNTER);
                        let number = number.unwrap_or_else(|| panic!("{what}: no counter"));
                        assert!(number >= token.parse().expect("a number"), "{what}: {number}");
                        assert!(
                            server.pttl(COUNTER) > Some(MOSTLY),
                            "{what}: {:?}",
                            server.pttl(COUNTER)
                        );
                    }
                    Err(error) => {
                        assert!(nature.blind && nature.old && name != "RAISE", "{what}: {error}")
                    }
                    Ok(_) => panic!("{what}"),
                }
            }
        }
    }
}

/// A queue may expire at any point of a script. A waiter that gets a position is still in the
/// queue, and each of the queue's keys has a TTL.
#[test]
fn a_queue_that_expires_during_a_script_is_rejoined() {
    let server = Server::start();
    let (owner, client) = (owner_text(), "CD".repeat(16));
    let (line, lives) = ("{k}:redquorum:line", "{k}:redquorum:lives");
    let member = format!("{owner}{client}");
    let code = script("QUEUE");
    for nature in natures(&server) {
        server.command(&["FLUSHALL"]);
        server.command(&["SET", KEY, "somebody's", "PX", "30000"]);
        server.command(&["ZADD", line, "7", &member]);
        server.command(&["HSET", lives, &client, "p00000000000011"]);
        [line, lives].iter().for_each(|key| drop(server.command(&["PEXPIRE", key, "4000"])));

        let arguments = [owner.as_str(), &client, "1", "", "", "500", "100", "wake:", "50"];
        let answer = run(&server, &within(nature, &code), &[KEY, line, lives], &arguments);

        let what = format!("under {nature:?}: {answer:?}");
        let Ok(Value::Array(place)) = &answer else { panic!("{what}") };
        assert!(
            matches!(place[..], [Value::Int(0), Value::Int(_), Value::Int(0 | 1), ..]),
            "{what}"
        );
        assert!(matches!(server.command(&["ZRANK", line, &member]), Value::Int(0)), "{what}");
        for key in [line, lives] {
            assert!(server.pttl(key) > Some(ms(50_000)), "{what}: {key} {:?}", server.pttl(key));
            assert!(server.pttl(key) < Some(Duration::MAX), "{what}: {key} has no end");
        }
    }
}
