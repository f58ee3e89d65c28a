//! Which calls share a command, depending on the server's capabilities and errors.

use std::sync::Mutex;

use super::*;
use crate::protocol::fixtures::{ms, owner, ttl};
use crate::protocol::lock::fencing::Retention;

const KEYS: [&str; 3] = ["key-a", "key-b", "key-c"];

fn capable() -> Capabilities {
    Capabilities { batches: true, conditional_expire: true, ..Capabilities::default() }
}

fn release(key: Key) -> Operation {
    Operation::Release { key, owner: owner(1), asks: false }
}

fn extension(key: Key) -> Operation {
    Operation::Extend { key, owner: owner(1), ttl: ttl(1_000), carry: None }
}

fn fenced_set(key: Key) -> Operation {
    let retention = Retention::new(ms(60_000));
    Operation::SetFenced { key, owner: owner(1), ttl: ttl(1_000), candidate: 1, retention }
}

/// Sends the operation for three keys at once, in two rounds. Returns the commands that covered all
/// keys. The server answers those with `error`, and grants everything else.
async fn batches(
    capabilities: Capabilities,
    operation: fn(Key) -> Operation,
    error: &'static str,
) -> Vec<String> {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut Fixture::new();
    let (mut link, server) = link().await;
    link.negotiated.capabilities = capabilities;

    let received = Arc::new(Mutex::new(Vec::new()));
    let log = received.clone();
    tokio::spawn(serve(server, move |command| {
        if KEYS.iter().all(|key| command.contains(key)) {
            log.lock().unwrap().push(command.to_owned());
            format!("-{error}\r\n")
        } else if command.starts_with("SET") {
            "+OK\r\n".to_owned()
        } else {
            ":1\r\n".to_owned()
        }
    }));

    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    for _ in 0..2 {
        for key in KEYS.map(|key| Key::new(key.as_bytes())) {
            send(node, mailbox, operation(key));
        }
        tokio::select! {
            _ = &mut running => panic!("the connection was given up"),
            () = tokio::time::sleep(ms(5)) => {}
        }
    }
    received.lock().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn releases_and_counters_are_batched_only_if_the_batch_scripts_may_run() {
    for operation in [release, fenced_set] {
        assert_eq!(batches(capable(), operation, "BUSY a script").await.len(), 2);
        let forbidden = Capabilities { batches: false, ..capable() };
        assert_eq!(batches(forbidden, operation, "BUSY a script").await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn extensions_use_mget_only_with_permission_and_conditional_expiry() {
    for (capabilities, expected) in [
        (capable(), true),
        (Capabilities { batches: false, ..capable() }, false),
        (Capabilities { conditional_expire: false, ..capable() }, false),
    ] {
        let sent = batches(capabilities, extension, "BUSY a script").await;
        assert_eq!(sent[0].contains("MGET"), expected, "{capabilities:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_script_is_given_up_only_after_a_lasting_error() {
    let without_mget = Capabilities { batches: false, ..capable() };
    for (capabilities, operation, error, expected) in [
        (capable(), release as fn(Key) -> Operation, "NOSCRIPT flushed", 2),
        (capable(), release, "NOPERM mget", 1),
        (capable(), release, "ERR unknown command", 1),
        (without_mget, extension, "NOSCRIPT flushed", 2),
        (without_mget, extension, "CROSSSLOT keys", 1),
    ] {
        assert_eq!(batches(capabilities, operation, error).await.len(), expected, "{error}");
    }
}

#[test]
fn a_write_waits_for_one_yield_on_an_applications_runtime_and_for_none_with_one_caller() {
    for (has_own_thread, calls, expected) in [(true, 4, 8), (false, 4, 1), (true, 3, 0)] {
        let Fixture { node, mut inbox, mailbox, .. } = Fixture::new();
        inbox.open(NodeName::of(b"name"), false);
        (0..calls).for_each(|_| send(&node, &mailbox, release(Key::new(*b"k"))));
        let mut coalescing = Coalescing::new(has_own_thread);

        for _write in 0..2 {
            let yields = (0..99).take_while(|_| coalescing.should_yield(&inbox)).count();
            assert_eq!(yields, expected, "{has_own_thread}, {calls}");
        }
    }
}
