//! Places in a key's queue belong to the client, not to its callers.
//!
//! On a hot key the first waiter of a fair queue is the one that is about to give up, so the key
//! would pass from one leaving waiter to the next. Instead, a client's callers with the same
//! request share their places: the oldest caller has the oldest place, and so on. A caller that
//! leaves gives up the *newest* place, and the others move up.
//!
//! Each place still gets one turn, so no other client waits for more turns than there were places
//! before its own.
//!
//! Requests do not always win in order: an entry may be delayed or refused, and a newcomer may find
//! the key free meanwhile. So a caller that has won *cedes* its place to the caller that began
//! first, and goes on waiting if that one takes it. That is cheaper than sending every request
//! through the queue.
//!
//! Suppose that callers A and B have places 1 and 9, and A gives up. B then moves to place 1, and
//! the client gives up place 9. B arrived later, so it still has time to use the turn. If the
//! client has no other caller, `waiter/donation.rs` passes the turn on instead.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::protocol::lock::{Instant, Ttl};

/// A caller keeps what it has won if the other does not take it in this time. That one's future may
/// no longer be polled.
pub fn cede_timeout(ttl: Ttl) -> Duration {
    (ttl.duration() / 50).min(Duration::from_millis(100))
}

/// Identifies a caller, and the place that it brought. Later ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Id(u64);

/// The callers that wait with one request, and as many places.
#[derive(Debug)]
pub struct Places<C, P> {
    callers: VecDeque<(Id, Caller<C>)>,
    places: VecDeque<(Id, P)>,
    /// The callers to whom nothing is ceded, by the start of their wait. One that ignores a ceded
    /// place thus gets no second.
    by_start: BTreeSet<(Instant, Id)>,
    next: u64,
}

#[derive(Debug)]
struct Caller<C> {
    value: C,
    started: Instant,
    ceded: Option<Id>,
}

/// What is left of a caller that has gone.
#[derive(Debug)]
pub struct Removed<C, P> {
    pub caller: C,
    pub id: Id,
    pub place: P,
    /// The places that now have other callers than before.
    pub shifted: Option<RangeInclusive<Id>>,
    /// A place that was ceded to the caller, and should be ceded to the next.
    pub ceded: Option<Id>,
}

impl<C, P> Default for Places<C, P> {
    fn default() -> Self {
        Self {
            callers: VecDeque::with_capacity(1),
            places: VecDeque::with_capacity(1),
            by_start: BTreeSet::new(),
            next: 0,
        }
    }
}

impl<C, P> Places<C, P> {
    /// Adds a caller whose wait began at `started`, with its place, behind all others.
    pub fn join(&mut self, caller: C, started: Instant, place: impl FnOnce(Id) -> P) -> Id {
        let id = Id(self.next);
        self.next += 1;
        self.callers.push_back((id, Caller { value: caller, started, ceded: None }));
        self.by_start.insert((started, id));
        self.places.push_back((id, place(id)));
        id
    }

    pub fn is_empty(&self) -> bool {
        self.callers.is_empty()
    }

    /// The caller, and the place that it has now.
    pub fn of_caller(&mut self, caller: Id) -> Option<Pair<'_, C, P>> {
        self.pair(index_of(&self.callers, caller)?)
    }

    /// The place, and the caller that has it now.
    pub fn of_place(&mut self, place: Id) -> Option<Pair<'_, C, P>> {
        self.pair(index_of(&self.places, place)?)
    }

    /// Cedes a place that has won to the caller that began first, if that was before `winner`.
    /// Returns that caller.
    pub fn cede(&mut self, winner: Id, place: Id) -> Option<&mut C> {
        let (_, winner) = self.callers.get(index_of(&self.callers, winner)?)?;
        self.by_start.first().filter(|(started, _)| *started < winner.started)?;
        let (_, first) = self.by_start.pop_first()?;
        let (_, first) = self.callers.get_mut(index_of(&self.callers, first)?)?;
        first.ceded = Some(place);
        Some(&mut first.value)
    }

    /// The place that was ceded to the caller. It may have gone since.
    pub fn ceded_to(&self, caller: Id) -> Option<Id> {
        self.callers.get(index_of(&self.callers, caller)?)?.1.ceded
    }

    /// Records that the caller has seen what was ceded to it, so that it can get another.
    pub fn clear_ceded(&mut self, id: Id) {
        if let Some((_, caller)) =
            index_of(&self.callers, id).and_then(|index| self.callers.get_mut(index))
            && caller.ceded.take().is_some()
        {
            self.by_start.insert((caller.started, id));
        }
    }

    /// The place that the next caller to leave gives up.
    pub fn newest(&self) -> Option<&P> {
        self.places.back().map(|(_, place)| place)
    }

    /// Removes a caller that gives up, and the newest place.
    pub fn leave(&mut self, caller: Id) -> Option<Removed<C, P>> {
        self.remove(caller, self.places.len().checked_sub(1)?)
    }

    /// Removes a caller with a place whose turn is over. If that place has been given up meanwhile,
    /// the newest goes.
    pub fn finish(&mut self, caller: Id, place: Id) -> Option<Removed<C, P>> {
        match index_of(&self.places, place) {
            Some(index) => self.remove(caller, index),
            None => self.leave(caller),
        }
    }

    fn remove(&mut self, caller: Id, place_index: usize) -> Option<Removed<C, P>> {
        let caller_index = index_of(&self.callers, caller)?;
        let (own_place, _) = *self.places.get(caller_index)?;
        let (caller_id, caller) = self.callers.remove(caller_index)?;
        self.by_start.remove(&(caller.started, caller_id));
        let (id, place) = self.places.remove(place_index)?;
        let shifted = (id != own_place).then(|| id.min(own_place)..=id.max(own_place));
        Some(Removed { caller: caller.value, id, place, shifted, ceded: caller.ceded })
    }

    fn pair(&mut self, index: usize) -> Option<Pair<'_, C, P>> {
        let (caller_id, caller) = self.callers.get_mut(index)?;
        let (place_id, place) = self.places.get_mut(index)?;
        Some(Pair { caller_id: *caller_id, caller: &mut caller.value, place_id: *place_id, place })
    }
}

/// A caller and its present place.
#[derive(Debug)]
pub struct Pair<'a, C, P> {
    pub caller_id: Id,
    pub caller: &'a mut C,
    pub place_id: Id,
    pub place: &'a mut P,
}

fn index_of<T>(entries: &VecDeque<(Id, T)>, id: Id) -> Option<usize> {
    entries.binary_search_by_key(&id, |(id, _)| *id).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    #[test]
    fn a_caller_that_leaves_gives_up_the_newest_place_and_the_others_move_up() {
        let mut places = Places::default();
        let [a, b, c, d] = [('a', 1), ('b', 2), ('c', 3), ('d', 4)]
            .map(|(caller, place)| places.join(caller, at(0), |_| place));

        let left = places.leave(b).unwrap();
        assert_eq!((left.caller, left.place, left.shifted), ('b', 4, Some(b..=d)));
        assert_eq!([a, c, d].map(|caller| *places.of_caller(caller).unwrap().place), [1, 2, 3]);
        assert_eq!(*places.of_place(b).unwrap().caller, 'c');

        let served = places.finish(a, a).unwrap();
        assert_eq!((served.place, served.shifted), (1, None));
        assert_eq!(places.finish(c, d).unwrap().place, 3, "its place was given up meanwhile");
        assert!(places.leave(d).unwrap().shifted.is_none() && places.is_empty());
    }

    #[test]
    fn a_place_is_offered_to_the_earliest_caller_that_has_no_offer() {
        let mut places = Places::default();
        let [a, b, c] = [('a', 2), ('b', 1), ('c', 3)]
            .map(|(caller, start)| places.join(caller, at(start), |_| ()));

        assert_eq!(places.cede(b, b), None);
        assert_eq!([(); 3].map(|()| places.cede(c, c).copied()), [Some('b'), Some('a'), None]);
        places.clear_ceded(b);
        assert_eq!((places.ceded_to(b), places.cede(c, c)), (None, Some(&mut 'b')));
        assert_eq!(places.finish(a, a).unwrap().ceded, Some(c));
    }
}
