//! The commands that a pipeline writes, and what it makes of each reply.

use redis::Value;

use super::*;
use crate::node::redis::command::NativeDelete;
use crate::node::redis::query::command;
use crate::node::redis::tests::Received;
use crate::protocol::fixtures::{owner, ttl};
use crate::protocol::nodes::restart::Eligibility;

/// A pipeline whose replies the test supplies.
struct Run<'a> {
    pipeline: Pipeline<'a>,
    node: &'a Node,
    inbox: &'a mut Inbox,
    mailbox: &'a Arc<Mailbox>,
    address: &'a Address,
    received: Received,
}

impl<'a> Run<'a> {
    async fn new(fixture: &'a mut Fixture, capabilities: Capabilities) -> Self {
        fixture.settings.connection.free_sets_before_batching = 1;
        let Fixture { node, inbox, history, settings, mailbox, .. } = fixture;
        inbox.open(NodeName::of(b"name"), false);
        let (connection, received) = connected(|_| "+OK").await;
        let pipeline = Pipeline::new(settings, connection, capabilities, &mut history.late);
        Self { pipeline, node, inbox, mailbox, address: &settings.address, received }
    }

    async fn push(&mut self, operation: Operation) {
        self.pipeline.push(accept(self.node, self.inbox, self.mailbox, operation).await);
    }

    /// Writes these operations together, and returns the commands that were written since the last
    /// call.
    async fn send(&mut self, operations: impl IntoIterator<Item = Operation>) -> Vec<String> {
        for operation in operations {
            self.push(operation).await;
        }
        self.pipeline.flush();
        self.written().await
    }

    async fn written(&self) -> Vec<String> {
        round_trip().await;
        std::mem::take(&mut self.received.lock().unwrap())
    }

    fn is_in_sync_after(&mut self, replies: &[&str]) -> bool {
        let parse =
            |text: &&str| redis::parse_redis_value(format!("{text}\r\n").as_bytes()).unwrap();
        let replies: Vec<Value> = replies.iter().map(parse).collect();
        self.pipeline.handle_replies(replies, self.address).is_ok()
    }

    /// Supplies replies, and returns the results of the calls that they complete.
    fn reply(&mut self, replies: &[&str]) -> Vec<Reply> {
        assert!(self.is_in_sync_after(replies), "{replies:?}");
        self.mailbox.take().iter().map(|answer| answer.reply.clone()).collect()
    }
}

fn names(commands: &[String]) -> Vec<&str> {
    commands.iter().filter_map(|command| command.split(' ').next()).collect()
}

fn key(name: char) -> Key {
    Key::new(format!("key-{name}").into_bytes())
}

fn set(name: char) -> Operation {
    Operation::Set { key: key(name), owner: owner(1), ttl: ttl(1_000) }
}

fn release(name: char) -> Operation {
    Operation::Release { key: key(name), owner: owner(1), asks: false }
}

fn extension(name: char) -> Operation {
    Operation::Extend { key: key(name), owner: owner(1), ttl: ttl(1_000), carry: None }
}

fn batching() -> Capabilities {
    Capabilities { batches: true, ..Capabilities::default() }
}

#[tokio::test]
async fn sets_share_a_command_once_it_is_tested_and_are_repeated_singly_if_it_sets_nothing() {
    let mut fixture = Fixture::new();
    let mut run =
        Run::new(&mut fixture, Capabilities { multi_set: true, ..Capabilities::default() }).await;
    assert_eq!(names(&run.send([set('a')]).await), ["SET"]);
    run.reply(&["+OK"]);
    assert_eq!(names(&run.written().await), ["MSETEX"]);
    assert_eq!(run.reply(&[":0"]), []);

    assert_eq!(names(&run.send(['a', 'b', 'c'].map(set)).await), ["MSETEX"]);
    assert_eq!(run.reply(&[":1"]), vec![Reply::Granted; 3]);

    run.send(['d', 'e', 'f'].map(set)).await;
    assert_eq!(run.reply(&[":0"]), []);
    assert_eq!(names(&run.written().await), ["SET"; 3]);
}

/// Rule 2.
#[tokio::test]
async fn a_call_overtakes_a_batch_only_if_it_is_for_another_key() {
    for (name, expected) in [('a', ["EVAL", "SET"]), ('d', ["SET", "EVAL"])] {
        let mut fixture = Fixture::new();
        let mut run = Run::new(&mut fixture, batching()).await;
        assert_eq!(
            names(&run.send([release('a'), release('b'), release('c'), set(name)]).await),
            expected
        );
    }
}

/// The script is told only how many keys to check for waiters.
#[tokio::test]
async fn releases_that_check_for_waiters_come_first_in_their_batch() {
    let mut fixture = Fixture::new();
    let mut run = Run::new(&mut fixture, batching()).await;
    let asking = |name| Operation::Release { key: key(name), owner: owner(1), asks: true };

    let batch = run.send([release('a'), asking('b'), asking('c')]).await.remove(0);

    let keys: Vec<_> = batch.split(' ').filter(|word| word.starts_with("key-")).collect();
    assert_eq!(keys, ["key-b", "key-c", "key-a"]);
    assert_eq!(run.reply(&[":1"]), vec![Reply::Granted; 3]);
}

#[tokio::test]
async fn batches_that_read_whole_values_end_after_a_long_value() {
    for (operation, length, expected) in
        [(release as fn(char) -> Operation, 63, true), (release, 64, false), (extension, 64, true)]
    {
        let mut fixture = Fixture::new();
        let mut run = Run::new(&mut fixture, batching()).await;
        run.send(['a', 'b', 'c'].map(operation)).await;
        run.reply(&[&format!("*3\r\n:1\r\n:1\r\n*2\r\n{}\r\n:-1", bulk(&"x".repeat(length)))]);
        assert_eq!(run.pipeline.capabilities.batches, expected, "{length}");
    }
}

#[tokio::test]
async fn a_failed_check_removes_its_capability_and_discards_the_replies_that_relied_on_it() {
    let delete = Some(NativeDelete::Delex);
    for (checks, works) in [(["$1\r\nx", "-BUSY a script"], true), (["$-1", "-NOPERM no"], false)] {
        let mut fixture = Fixture::new();
        let mut run =
            Run::new(&mut fixture, Capabilities { set_get: true, delete, ..batching() }).await;
        run.pipeline.push_checks();
        run.send([set('a')]).await;
        run.reply(&checks);

        assert_eq!(run.reply(&["$-1"]), Vec::from_iter(works.then_some(Reply::Granted)));
        assert_eq!(names(&run.written().await), Vec::from_iter((!works).then_some("EVALSHA")));
        let Capabilities { set_get, delete, .. } = run.pipeline.capabilities;
        assert_eq!((set_get, delete.is_some()), (works, works));
    }
}

#[tokio::test]
async fn a_reply_of_the_wrong_type_shows_that_the_connection_is_out_of_sync() {
    let housekeeping: fn(&mut Pipeline<'_>) =
        |pipeline| pipeline.push_housekeeping(command!("EXPIRE"));
    for (push, right, wrong) in
        [(housekeeping, ":1", "+OK"), (|pipeline| pipeline.push_read_lists(0), "*0", ":1")]
    {
        let mut fixture = Fixture::new();
        let mut run = Run::new(&mut fixture, Capabilities::default()).await;
        for (reply, expected) in [(right, true), ("-NOPERM no", true), (wrong, false)] {
            push(&mut run.pipeline);
            run.pipeline.flush();
            assert_eq!(run.is_in_sync_after(&[reply]), expected, "{reply}");
        }
    }
}

#[tokio::test]
async fn at_exit_unanswered_releases_are_repeated_with_one_text_of_their_script() {
    let mut fixture = Fixture::new();
    let mut run = Run::new(&mut fixture, Capabilities::default()).await;
    run.send([release('a'), extension('b'), release('c')]).await;
    assert_eq!(run.pipeline.unanswered_releases(), 2);

    run.pipeline.repeat_releases_as_text();
    run.pipeline.quit();

    assert_eq!(names(&run.written().await), ["EVAL", "EVALSHA", "QUIT"]);
}

#[tokio::test]
async fn a_superseded_extension_is_dropped_only_if_it_could_shorten_the_ttl() {
    for (capabilities, expected) in [(Capabilities::default(), 1), (without_scripts(), 0)] {
        let mut fixture = Fixture::new();
        let mut run = Run::new(&mut fixture, capabilities).await;
        run.mailbox.end();
        assert_eq!(run.send([extension('a')]).await.len(), expected);
    }
}

#[tokio::test]
async fn a_write_is_sent_as_soon_as_it_is_full() {
    let mut fixture = Fixture::new();
    let mut run = Run::new(&mut fixture, Capabilities::default()).await;
    for pushed in 1..=64 {
        run.push(set('a')).await;
        assert_eq!(run.pipeline.waiting_since().is_some(), pushed == 64);
    }
}

#[tokio::test]
async fn a_lost_script_is_sent_once_unless_the_server_does_not_keep_it() {
    let mut fixture = Fixture::new();
    let mut run = Run::new(&mut fixture, Capabilities::default()).await;
    run.send(['a', 'b'].map(release)).await;
    run.reply(&["-NOSCRIPT flushed"; 2]);
    assert_eq!(names(&run.written().await), ["EVAL", "EVALSHA"]);
    run.reply(&[":1", "-NOSCRIPT flushed"]);
    assert_eq!(names(&run.written().await), ["EVAL"]);
    run.reply(&[":1"]);

    run.send(['a', 'b'].map(release)).await;
    run.reply(&["-ERR unknown command 'EVALSHA'"; 2]);
    assert_eq!(names(&run.written().await), ["EVAL"; 2]);
}

#[tokio::test]
async fn a_heal_that_finds_its_own_key_overwrites_it_with_a_whole_ttl() {
    let mut fixture = Fixture::new();
    let mut run = Run::new(&mut fixture, without_scripts()).await;
    let heal = Outgoing {
        operation: Operation::Claim {
            key: key('a'),
            owner: owner(1),
            ttl: ttl(2_000),
            fence: None,
        },
        overwrite_ttl: Some(ttl(9_000)),
        cleanup: None,
        mailbox: run.mailbox.clone(),
        call: CallId(0),
    };
    run.node.send(heal).unwrap();
    run.pipeline.push(run.inbox.call().await.unwrap());
    assert!(run.send([]).await[0].ends_with("NX GET PX 2000"));

    let value = String::from_utf8(owner(1).to_hex().to_vec()).unwrap();
    run.reply(&[&format!("${}\r\n{value}", value.len())]);

    assert_eq!(run.written().await, [format!("SET key-a {value} IFEQ {value} GET PX 9000")]);
}

/// The key did not exist, so no late extension can have this owner's value to compare with.
#[tokio::test]
async fn a_claim_that_creates_the_key_is_granted_despite_an_unanswered_extension() {
    let mut fixture = Fixture::new();
    let mut run = Run::new(&mut fixture, without_scripts()).await;
    run.pipeline.late.add_unanswered(&extension('a'));
    run.send([Operation::Claim { key: key('a'), owner: owner(1), ttl: ttl(9_000), fence: None }])
        .await;
    assert_eq!(run.reply(&["$-1"]), [Reply::Granted]);
}

#[tokio::test]
async fn a_reply_that_suggests_a_change_of_role_or_a_full_server_asks_for_a_probe() {
    for (eligibility, reply, expected) in [
        (Eligibility::COUNTS, "+OK", false),
        (Eligibility::COUNTS, "-NOPERM this key", false),
        (Eligibility::COUNTS, "-OOM no memory", true),
        (Eligibility::COUNTS, "-READONLY a replica", true),
        (Eligibility::Replica, "+OK", true),
    ] {
        let mut fixture = Fixture::new();
        fixture.settings.node_table.publish(NodeId::new(0), eligibility.into());
        let mut run = Run::new(&mut fixture, Capabilities::default()).await;
        run.send([set('a')]).await;
        run.reply(&[reply]);
        assert_eq!(run.pipeline.wants_probe, expected, "{eligibility:?} {reply}");
    }
}

#[tokio::test]
async fn only_a_set_with_get_fetches_the_holder() {
    for set_get in [false, true] {
        let mut fixture = Fixture::new();
        let mut run =
            Run::new(&mut fixture, Capabilities { set_get, ..Capabilities::default() }).await;
        run.send([set('a')]).await;
        assert_eq!(run.pipeline.fetches_holder(), set_get);
    }
}
