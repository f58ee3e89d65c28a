//! Rule 11: a reply that is omitted or repeated never gives a false grant, extension, release or
//! record.
//!
//! The client has one node, so that a single misread reply decides a call. Calls with opposite
//! results are sent together, so that each would get the other's reply.

use std::time::Duration;

use clients::{NEVER, SOON, TTL, builder, connected, ms};
use futures::StreamExt;
use futures::future::join_all;
use harness::{Miscount, Proxy, Server, eventually, prefixed};
use redquorum::{Health, LockGuard, LockState, Once, Redlock};

/// Long enough for an extension to show in a key's TTL.
const LONGER: Duration = Duration::from_secs(60);

/// What one run of the scenario has seen.
#[derive(Debug, Default)]
struct Outcomes {
    /// Results that the server's keys contradict.
    wrong: Vec<&'static str>,
    /// Calls that a client with a sound connection completes.
    failed: Vec<&'static str>,
}

impl Outcomes {
    fn forbid(&mut self, has_happened: bool, what: &'static str) {
        self.wrong.extend(has_happened.then_some(what));
    }

    /// Judges a call that should succeed. `is_true` is `None` if it failed.
    fn expect(&mut self, is_true: Option<bool>, what: &'static str) {
        self.forbid(is_true == Some(false), what);
        self.failed.extend(is_true.is_none().then_some(what));
    }
}

/// One run, on keys of its own.
struct Scenario<'a> {
    server: &'a Server,
    proxy: &'a Proxy,
    /// A client with a sound connection.
    rival: &'a Redlock,
    redlock: Redlock,
    name: String,
    outcomes: Outcomes,
}

impl Scenario<'_> {
    fn key(&self, name: &str) -> String {
        format!("{}:{name}", self.name)
    }

    fn is_locked(&self, name: &str) -> bool {
        self.server.exists(&prefixed(&self.key(name)))
    }

    fn is_stored(&self, guard: &LockGuard) -> bool {
        self.server.get(&String::from_utf8_lossy(guard.key())) == guard.value()
    }

    async fn take_locks(&mut self) {
        let (held, redlock) = (self.key("held"), &self.redlock);
        let _held = self.rival.acquire(&held).await.expect("free");
        let (free, taken, fenced, taken_fenced, both, taken_both) = tokio::join!(
            redlock.try_acquire(self.key("free")),
            redlock.try_acquire(&held),
            redlock.lock(self.key("fenced")).fenced().without_waiting(),
            redlock.lock(&held).fenced().without_waiting(),
            redlock.lock_all([self.key("a"), self.key("b")]).without_waiting(),
            redlock.lock_all([self.key("c"), held.clone()]).without_waiting(),
        );
        let (waited, after_wait) =
            tokio::join!(redlock.lock(&held).wait(ms(50)), redlock.try_acquire(self.key("d")));

        self.outcomes.forbid(taken.is_ok() || waited.is_ok(), "a held lock");
        self.outcomes.forbid(taken_fenced.is_ok(), "a held lock, with a token");
        self.outcomes.forbid(taken_both.is_ok(), "a held lock, with another");
        for guard in [free, fenced, after_wait] {
            self.outcomes.expect(guard.ok().map(|guard| self.is_stored(&guard)), "a free lock");
        }
        let has_both = |_| ["a", "b"].iter().all(|name| self.is_locked(name));
        self.outcomes.expect(both.as_ref().ok().map(has_both), "two free locks");
    }

    async fn take_shared_locks(&mut self) {
        let [written, read, full, led] =
            ["written", "read", "full", "led"].map(|name| self.key(name));
        let (rival, redlock) = (self.rival, &self.redlock);
        let _writer = rival.rw_lock(&written).write().await.expect("free");
        let _reader = rival.rw_lock(&read).read().await.expect("free");
        let _permit = rival.semaphore(&full, 1).acquire().await.expect("free");
        let _leader = rival.election(&led).campaign("rival").await.expect("free");
        let (reader, beside_writer, permit, further_permit, leader, second_leader, beside_reader) = tokio::join!(
            redlock.rw_lock(self.key("unread")).try_read(),
            redlock.rw_lock(&written).try_read(),
            redlock.semaphore(self.key("empty"), 1).try_acquire(),
            redlock.semaphore(&full, 1).try_acquire(),
            redlock.election(self.key("unled")).campaign("me").without_waiting(),
            redlock.election(&led).campaign("me").without_waiting(),
            redlock.rw_lock(&read).try_write(),
        );

        self.outcomes.forbid(beside_writer.is_ok(), "a reader beside a writer");
        self.outcomes.forbid(beside_reader.is_ok(), "a writer beside a reader");
        self.outcomes.forbid(further_permit.is_ok(), "a permit too many");
        self.outcomes.forbid(second_leader.is_ok(), "a second leader");
        for (is_granted, key) in [
            (reader.is_ok(), "unread"),
            (permit.is_ok(), "empty:slot:0"),
            (leader.is_ok(), "unled"),
        ] {
            self.outcomes.expect(is_granted.then(|| self.is_locked(key)), key);
        }
    }

    /// Every second lock has been taken over. Two calls are sent singly, and six as a batch.
    async fn extend_and_release(&mut self, count: usize) {
        let keys: Vec<_> =
            (0..count).map(|number| self.key(&format!("{number}-of-{count}"))).collect();
        let guards = join_all(keys.iter().map(|key| self.redlock.try_acquire(key))).await;
        let Ok(mut guards) = guards.into_iter().collect::<Result<Vec<_>, _>>() else {
            return self.outcomes.expect(None, "locks to extend");
        };
        let take_over = |key: &String| self.server.command(&["SET", key, "other"]);
        let (extended, released) = guards.split_at_mut(count / 2);
        for lost in [&*extended, &*released].into_iter().flat_map(|guards| guards.iter().step_by(2))
        {
            take_over(&String::from_utf8_lossy(lost.key()).into_owned());
        }

        let extensions = join_all(extended.iter_mut().map(|guard| guard.extend(LONGER))).await;
        for (number, (result, key)) in extensions.iter().zip(&keys).enumerate() {
            if number % 2 == 0 {
                self.outcomes.forbid(result.is_ok(), "an extension of a lost lock");
            } else {
                self.outcomes.expect(
                    result.is_ok().then(|| self.server.pttl(prefixed(key)) > Some(TTL)),
                    "an extension",
                );
            }
        }
        // The proxy counts a connection before its handshake, so the count would miss a
        // reconnection that is under way.
        let is_connected =
            || matches!(self.redlock.nodes()[0].health, Health::Up | Health::Suspect);
        let mut connections = 0;
        eventually(3 * SOON, "the client has a connection", || {
            connections = self.proxy.traffic().accepted;
            is_connected()
        })
        .await;
        let releases = join_all(guards.drain(count / 2..).map(LockGuard::release)).await;
        // As documented, a missing key counts as released if the client reconnects during the
        // release.
        let was_repeated = self.proxy.traffic().accepted > connections;
        for (number, (result, key)) in releases.iter().zip(&keys[count / 2..]).enumerate() {
            if number % 2 == 0 {
                self.outcomes.forbid(result.is_ok() && !was_repeated, "a release of a lost lock");
                self.outcomes
                    .forbid(!self.server.exists(&prefixed(key)), "a deletion of another's key");
            } else {
                self.outcomes.expect(
                    result.is_ok().then(|| !self.server.exists(&prefixed(key))),
                    "a release",
                );
            }
        }
    }

    async fn run_jobs(&mut self) {
        let run = |redlock: &Redlock, name: &str| {
            redlock
                .lock(self.key(name))
                .without_waiting()
                .once_per("1", NEVER)
                .run(async |_| anyhow::Ok(()))
        };
        assert!(matches!(run(self.rival, "done").await, Ok(Once::Ran { .. })));
        let (due, done) = tokio::join!(run(&self.redlock, "due"), run(&self.redlock, "done"));
        let has_record =
            self.server.exists(&format!("locks:{{locks:{}}}:31:redquorum:done", self.key("due")));

        self.outcomes.forbid(matches!(done, Ok(Once::Ran { .. })), "a repeated job");
        self.outcomes.forbid(matches!(due, Ok(Once::AlreadyDone)), "a skipped job");
        let is_recorded = matches!(due, Ok(Once::Ran { recorded: true, .. }));
        self.outcomes.expect(is_recorded.then_some(has_record), "a job's record");
    }

    async fn inspect_and_revoke(&mut self) {
        let [kept, revoked] = ["kept", "revoked"].map(|name| self.key(name));
        let _kept = self.rival.acquire(&kept).await.expect("free");
        let guard = self.rival.acquire(&revoked).await.expect("free");
        let (value, redlock) = (guard.value().expect("held"), &self.redlock);
        let (held, free) =
            tokio::join!(redlock.inspect(&kept), redlock.inspect(self.key("unused")));
        let (wrongly, rightly) =
            tokio::join!(redlock.revoke(&kept, &value), redlock.revoke(&revoked, &value));

        self.outcomes.forbid(
            held.is_ok_and(|it| matches!(it.state(), LockState::Free)),
            "a held lock shown as free",
        );
        self.outcomes
            .forbid(free.is_ok_and(|it| it.value().is_some()), "a free lock shown as held");
        self.outcomes.forbid(wrongly.is_ok(), "a revocation of another value");
        let is_revoked =
            || self.server.get(&prefixed(&revoked)) == Some(format!("revoked:{value}"));
        self.outcomes.expect(rightly.is_ok().then(is_revoked), "a revocation");
    }
}

/// Runs the scenario through `proxy`, from the client's handshake on.
async fn run(
    server: &Server,
    rival: &Redlock,
    proxy: &Proxy,
    name: String,
    timeout: Duration,
) -> Outcomes {
    let url = server.url_at(proxy.port(), Some("app"), Some("secret"), 0);
    let redlock = builder([url]).reply_timeout(timeout).build_lazy().expect("a client");
    eventually(3 * SOON, "the client connects", || redlock.has_quorum()).await;
    let mut scenario =
        Scenario { server, proxy, rival, redlock, name, outcomes: Outcomes::default() };
    scenario.take_locks().await;
    scenario.take_shared_locks().await;
    scenario.extend_and_release(4).await;
    scenario.extend_and_release(12).await;
    scenario.run_jobs().await;
    scenario.inspect_and_revoke().await;

    assert!(scenario.outcomes.wrong.is_empty(), "reply {}: {:?}", scenario.name, scenario.outcomes);

    let is_reached = !proxy.awaits_miscount();
    proxy.pass();
    // The client must recover, and delete what it may have written.
    drop(clients::acquired(&scenario.redlock, &scenario.key("last"), 3 * SOON).await);
    let are_gone =
        || ["free", "fenced", "a", "b", "c", "d"].iter().all(|name| !scenario.is_locked(name));
    eventually(SOON, "no key is left", are_gone).await;
    scenario.outcomes.failed.extend((!is_reached).then_some(NOT_REACHED));
    scenario.outcomes
}

/// Stands for the miscount in [`Outcomes::failed`], if the scenario has ended before it.
const NOT_REACHED: &str = "the miscount";

/// Miscounts each reply in turn, for a user with this ACL rule.
async fn miscount_each_reply(miscount: Miscount, rule: &str) {
    const AT_ONCE: usize = 12;
    let server = &Server::builder().aof().args(["--appendfsync", "no"]).start();
    server.command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", rule]);
    let rival = &connected(builder([server.url()]).reply_timeout(SOON / 2)).await;
    let sound = run(server, rival, &Proxy::start(server), "sound".into(), SOON / 2).await;
    assert!(sound.failed.is_empty(), "{sound:?}");

    let runs = futures::stream::iter(0..).map(async |reply| {
        let proxy = Proxy::start(server);
        proxy.miscount(miscount, reply);
        run(server, rival, &proxy, reply.to_string(), ms(500)).await
    });
    // A run whose calls have timed out has fewer replies than a sound one.
    let is_within_scenario =
        |outcomes: &Outcomes| std::future::ready(outcomes.failed != [NOT_REACHED]);
    let replies = runs.buffered(AT_ONCE).take_while(is_within_scenario).count().await;

    assert!(replies > 100, "only {replies} replies");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_omitted_reply_gives_a_false_outcome() {
    miscount_each_reply(Miscount::Omit, "+ping").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_repeated_reply_gives_a_false_outcome() {
    miscount_each_reply(Miscount::Repeat, "+ping").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_omitted_reply_gives_a_false_outcome_if_ping_is_forbidden() {
    miscount_each_reply(Miscount::Omit, "-ping").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_repeated_reply_gives_a_false_outcome_if_ping_is_forbidden() {
    miscount_each_reply(Miscount::Repeat, "-ping").await;
}
