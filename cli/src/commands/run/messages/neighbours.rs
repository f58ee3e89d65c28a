//! Messages of `run` about other users of the same key.

use futures::future::join_all;
use redquorum::Redlock;

use crate::client::lock_view::{LockView, State};
use crate::client::nodes::remaining_restart_delay;
use crate::client::permits::{Permits, namesake_warning};
use crate::client::waiters::Waiters;
use crate::commands::run::job::Job;
use crate::output::format::time;
use crate::output::json::Event;

impl Job<'_> {
    /// Reports who holds the lock that this run is waiting for.
    pub async fn announce_wait(&self, redlock: &Redlock) {
        let obstacle = obstacle(redlock);
        if self.args.permits.is_some() {
            let Ok(permits) = Permits::fetch(redlock, &self.args.key).await else { return };
            let first = permits.held.first().map(|permit| &permit.lock);
            let state = first.map_or(State::Unknown, LockView::state).name();
            let holder = first.and_then(LockView::shown_value).map(str::to_owned);
            let text = format!(
                "waiting for a permit of \"{}\": {}{obstacle}",
                self.args.key,
                permits.summary()
            );
            return self.event(waiting_event(state, holder, permits.waiters()), &text);
        }

        let views = join_all(self.args.keys().map(|key| LockView::fetch(redlock, key))).await;
        // With several keys, this process may already hold some of them. The key that it is waiting
        // for is the one with a non-empty queue.
        let views = self.args.keys().zip(views).filter_map(|(key, view)| Some((key, view.ok()?)));
        let Some((key, found)) =
            views.max_by_key(|(_, view)| (view.waiters().seen > 0, view.state() != State::Free))
        else {
            return;
        };

        let state = found.state().name();
        let holder = found.shown_value().map(str::to_owned);
        let text = match found.details().metadata == Some(self.args.identity()) {
            true if self.period.is_some() => {
                format!(
                    "job \"{key}\" has the lock, and is waiting for its start to be recorded: a \
                     node or replica is slow or missing"
                )
            }
            _ => format!("waiting for lock \"{key}\": {}{obstacle}", found.situation()),
        };
        self.event(waiting_event(state, holder, found.waiters()), &text);
    }

    /// Warns the holder of a permit if its name is also held as a plain lock. The reverse check is
    /// left to `status`, because it would cost every run a cache miss for each possible slot.
    pub async fn warn_of_namesake(&self, redlock: &Redlock) {
        let key = &self.args.key;
        if self.args.permits.is_none() || (self.args.quiet && !self.output.json) {
            return;
        }
        if LockView::fetch(redlock, key).await.is_ok_and(|lock| lock.state() == State::Held) {
            self.event(Event::WARNING, &namesake_warning(key));
        }
    }
}

fn waiting_event(state: &'static str, holder: Option<String>, waiters: Waiters) -> Event {
    Event::Waiting { state, holder, waiting: waiters.seen, may_miss_waiters: waiters.may_be_more }
}

/// A clause on why running nodes grant nothing, which the lock's own state does not show. Empty if
/// there is no such cause.
fn obstacle(redlock: &Redlock) -> String {
    if redlock.has_quorum() {
        return String::new();
    }
    if let Some(left) = remaining_restart_delay(redlock) {
        let advice = redlock.test_mode_advice().map(|advice| format!(". {advice}"));
        return format!(
            "; the nodes grant locks within {}{}",
            time(left),
            advice.unwrap_or_default()
        );
    }
    for (index, node) in redlock.nodes().iter().enumerate() {
        if let Some(refusal) = &node.refusal {
            return format!("; n{} refuses locks: {refusal}", index + 1);
        }
    }
    String::new()
}
