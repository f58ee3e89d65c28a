//! Shares the [places](crate::protocol::waiting::places) of a client's callers that wait with the
//! same request.
//!
//! A place is a [`Running`] request. The caller that has it *borrows* it for each step, so no
//! request code runs under the mutex, and a caller whose future is not polled lets its turn pass as
//! any silent waiter does. Each place has a waker of its own, which wakes whoever has the place by
//! then. A caller that leaves thus wakes only the few whose new place has a timer or news, however
//! many move up.

use std::collections::{BTreeSet, HashMap};
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use super::running::Running;
use crate::metrics;
use crate::protocol::lock::Instant;
use crate::protocol::lock::wait::Wait;
use crate::protocol::request::Spec;
use crate::protocol::waiting::places::{Id, Places, Removed, cede_timeout};
use crate::runtime::epoch::Epoch;
use crate::runtime::epoch::timer::Timer;
use crate::sync::Mutex;

/// All groups of one epoch.
#[derive(Default)]
pub(crate) struct SharedPlaces {
    groups: Mutex<HashMap<Arc<GroupKey>, Arc<Group>>>,
    /// The number of groups, readable without the mutex.
    count: AtomicUsize,
}

/// What requests must have in common to share places: everything but their wait.
#[derive(PartialEq, Eq, Hash)]
struct GroupKey {
    spec: Spec,
    metrics_kind: metrics::Kind,
}

impl GroupKey {
    fn of(running: &Running) -> Self {
        let spec = Spec { wait: Wait::Unlimited, ..running.request.spec().clone() };
        Self { spec, metrics_kind: running.host.metrics_kind() }
    }
}

struct Group {
    key: Arc<GroupKey>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// A caller is its task's waker, while it waits.
    places: Places<Option<Waker>, Place>,
    /// The places that a new caller must look at: those that are borrowed, or have news or a timer.
    active: BTreeSet<Id>,
}

struct Place {
    /// `None` while it is borrowed.
    running: Option<Box<Running>>,
    /// The caller whose wait the request has.
    caller: Id,
    has_news: bool,
    /// Set while the request has won, and is ceded to an earlier caller.
    ceded_until: Option<Instant>,
    waker: Waker,
}

struct Borrowed {
    id: Id,
    running: Box<Running>,
    waker: Waker,
    /// Whether it was ceded to the borrower.
    is_ceded: bool,
}

struct PlaceWaker {
    group: Weak<Group>,
    place: Id,
}

impl Wake for PlaceWaker {
    fn wake(self: Arc<Self>) {
        let Some(group) = self.group.upgrade() else { return };
        let caller = group.state.lock().notify(self.place);
        caller.into_iter().for_each(Waker::wake);
    }
}

impl State {
    /// Records news for a place. Returns its caller's waker, to be woken after unlocking.
    fn notify(&mut self, place: Id) -> Option<Waker> {
        let pair = self.places.of_place(place)?;
        pair.place.has_news = true;
        self.active.insert(place);
        pair.caller.take()
    }
}

impl SharedPlaces {
    /// Whether others wait with the same request.
    pub(super) fn has_callers_like(&self, running: &Running) -> bool {
        self.count.load(Ordering::Relaxed) > 0
            && self.groups.lock().contains_key(&GroupKey::of(running))
    }

    /// Waits with the others of its kind, for a request that
    /// [has a place](crate::protocol::request::Request::has_place) or has won. Returns the request
    /// that the caller must finish alone: one that has won or has left its queue, or, at the end of
    /// the caller's wait, the one with the newest place.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future gives up the newest place.
    pub(super) async fn wait(
        &self,
        running: Box<Running>,
        epoch: &Epoch,
        metadata: Option<&str>,
    ) -> Box<Running> {
        let wait = running.request.wait();
        let mut caller = self.join(running);
        let mut is_due = false;
        loop {
            let mut place =
                poll_fn(|cx| caller.poll_borrow(cx, |request| request.request.change_caller(wait)))
                    .await;

            // Read first, so that a wait which is over by this time has had its restart delay
            // added.
            let now = epoch.clock.now();
            let Running { request, host } = &mut *place.running;
            request.allow_for_delay(host);
            let had_won = request.has_won();
            let wait_end = request.wait_end();
            if now >= wait_end && !had_won {
                // Any news that it had are left for its next caller.
                place.waker.wake_by_ref();
                caller.give_back(place);
                let mut newest = poll_fn(|cx| caller.poll_leave(cx)).await;
                newest.request.change_caller(wait);
                newest.recheck_grant(epoch);
                return newest;
            }

            let timer = if place.step(is_due) {
                Some(place.running.prepare_to_wait(metadata))
            } else {
                caller.cede(&place, now).map(|until| Timer::new(Some(until), true))
            };
            let Some(timer) =
                timer.filter(|_| now < wait_end && !epoch.stop_waiting.is_cancelled())
            else {
                let mut running = caller.finish(place);
                if had_won {
                    running.recheck_grant(epoch);
                }
                return running;
            };

            // The caller may move to a dormant place without being woken, so its timer must cover
            // its own wait.
            let timer = timer.at_most(wait_end);
            caller.give_back(place);
            is_due = tokio::select! {
                biased;
                () = epoch.waits_must_end() => false,
                () = poll_fn(|cx| caller.poll_news(cx)) => false,
                () = timer.wait(&epoch.clock) => true,
            };
        }
    }

    fn join(&self, running: Box<Running>) -> Caller<'_> {
        let key = Arc::new(GroupKey::of(&running));
        let (_, started) = running.request.wait();
        let mut groups = self.groups.lock();
        let new_group = || Arc::new(Group { key: key.clone(), state: Mutex::default() });
        let group = groups.entry(key.clone()).or_insert_with(new_group).clone();
        self.count.store(groups.len(), Ordering::Relaxed);
        let mut state = group.state.lock();
        let id = state.places.join(None, started, |id| Place {
            running: Some(running),
            caller: id,
            has_news: false,
            ceded_until: None,
            waker: Arc::new(PlaceWaker { group: Arc::downgrade(&group), place: id }).into(),
        });
        // Until its first step it has no waker, and it may pass to another caller before that.
        state.active.insert(id);
        drop(state);
        Caller { places: self, group, id }
    }
}

impl Borrowed {
    /// Feeds the request what has arrived, and then its timeouts if they are due. Returns whether
    /// it still has its place.
    fn step(&mut self, mut is_due: bool) -> bool {
        let Running { request, host } = &mut *self.running;
        while request.has_place() && host.stopped.is_none() {
            if host.poll_input(request, &mut Context::from_waker(&self.waker)).is_ready() {
                continue;
            }
            if !std::mem::take(&mut is_due) {
                return true;
            }
            host.handle_timeouts(request);
        }
        false
    }
}

/// A member of a group. Dropping it gives up the newest place, unless it has left already.
struct Caller<'a> {
    places: &'a SharedPlaces,
    group: Arc<Group>,
    id: Id,
}

impl Caller<'_> {
    /// Borrows the place that is ceded to the caller, or else its own, and calls `adopt` if another
    /// caller had it last. If another thread still uses it, tries again at once: a step is short,
    /// and the caller has no timer yet.
    fn poll_borrow(
        &mut self,
        cx: &mut Context<'_>,
        adopt: impl FnOnce(&mut Running),
    ) -> Poll<Borrowed> {
        let mut state = self.group.state.lock();
        let ceded =
            state.places.ceded_to(self.id).filter(|place| state.places.of_place(*place).is_some());
        let pair = match ceded {
            Some(place) => state.places.of_place(place),
            None => state.places.of_caller(self.id),
        };
        let Some(pair) = pair else { return Poll::Pending };
        let Some(mut running) = pair.place.running.take() else {
            drop(state);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        };

        if std::mem::replace(&mut pair.place.caller, self.id) != self.id {
            adopt(&mut running);
        }
        pair.place.has_news = false;
        let borrowed = Borrowed {
            id: pair.place_id,
            running,
            waker: pair.place.waker.clone(),
            is_ceded: ceded.is_some(),
        };
        state.places.clear_ceded(self.id);
        state.active.insert(borrowed.id);
        Poll::Ready(borrowed)
    }

    /// Cedes a place that has won to an earlier caller. Returns until when that caller may take it,
    /// or `None` if this caller keeps the place.
    fn cede(&self, place: &Borrowed, now: Instant) -> Option<Instant> {
        if !place.running.request.has_won() || place.is_ceded {
            return None;
        }
        let mut state = self.group.state.lock();
        if let Some(until) = state.places.of_place(place.id)?.place.ceded_until {
            return (now < until).then_some(until);
        }
        let until = now.after(cede_timeout(self.group.key.spec.params.ttl));
        state.places.of_place(place.id)?.place.ceded_until = Some(until);
        let earlier = state.places.cede(self.id, place.id)?.take();
        drop(state);
        earlier.into_iter().for_each(Waker::wake);
        Some(until)
    }

    /// Ends a borrow. Meanwhile the place may have passed to another caller, or have been given up.
    fn give_back(&mut self, Borrowed { id, running, .. }: Borrowed) {
        let mut state = self.group.state.lock();
        let Some(pair) = state.places.of_place(id) else {
            drop(state);
            return drop(running);
        };
        let is_dormant = running.request.is_dormant() && !pair.place.has_news;
        pair.place.running = Some(running);
        if pair.caller_id != self.id {
            let new_caller = state.notify(id);
            drop(state);
            new_caller.into_iter().for_each(Waker::wake);
        } else if is_dormant {
            state.active.remove(&id);
        }
    }

    /// Ready if the caller's present place has news, or another is ceded to it.
    fn poll_news(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.group.state.lock();
        let has_ceded_place = state.places.ceded_to(self.id).is_some();
        let Some(pair) = state.places.of_caller(self.id) else { return Poll::Pending };
        if pair.place.has_news || has_ceded_place {
            return Poll::Ready(());
        }
        let earlier = pair.caller.replace(cx.waker().clone());
        // Unlock first: dropping a waker may drop a task with another caller.
        drop(state);
        drop(earlier);
        Poll::Pending
    }

    /// Leaves with the newest place. If another thread has borrowed that, tries again at once,
    /// since a step is short.
    fn poll_leave(&mut self, cx: &mut Context<'_>) -> Poll<Box<Running>> {
        let is_at_hand = |place: &Place| place.running.is_some();
        let newest = self.remove(|places| {
            if places.newest().is_some_and(is_at_hand) { places.leave(self.id) } else { None }
        });
        if newest.is_none() {
            cx.waker().wake_by_ref();
        }
        newest.map_or(Poll::Pending, Poll::Ready)
    }

    /// Leaves with the borrowed place.
    fn finish(&mut self, place: Borrowed) -> Box<Running> {
        drop(self.remove(|places| places.finish(self.id, place.id)));
        place.running
    }

    /// Takes the caller and a place out of the group. Returns that place's request, unless it is
    /// borrowed.
    fn remove(
        &self,
        remove: impl FnOnce(&mut Places<Option<Waker>, Place>) -> Option<Removed<Option<Waker>, Place>>,
    ) -> Option<Box<Running>> {
        let mut state = self.group.state.lock();
        let removed = remove(&mut state.places)?;
        state.active.remove(&removed.id);

        let mut changed = Vec::new();
        if let Some(shifted) = removed.shifted {
            changed.extend(state.active.range(shifted));
        }
        if let Some(declined) = removed.ceded.and_then(|place| state.places.of_place(place)) {
            declined.place.ceded_until = None;
            changed.push(declined.place_id);
        }
        let new_callers: Vec<_> =
            changed.into_iter().filter_map(|place| state.notify(place)).collect();
        let is_empty = state.places.is_empty();
        drop(state);

        if is_empty {
            let mut groups = self.places.groups.lock();
            let is_current =
                groups.get(&self.group.key).is_some_and(|group| Arc::ptr_eq(group, &self.group));
            if is_current && self.group.state.lock().places.is_empty() {
                groups.remove(&self.group.key);
                self.places.count.store(groups.len(), Ordering::Relaxed);
            }
        }
        new_callers.into_iter().for_each(Waker::wake);
        removed.place.running
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        drop(self.remove(|places| places.leave(self.id)));
    }
}
