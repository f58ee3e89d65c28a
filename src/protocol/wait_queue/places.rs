//! Places in a key's queue belong to the client, not to its callers.
//!
//! On a hot key the first waiter of a fair queue is the one that is about to give up, so the key would pass from one leaving
//! waiter to the next. Instead, a client's callers with the same request share their places: the oldest caller has the
//! oldest place, and so on. A caller that leaves gives up the *newest* place, and the others move up.
//!
//! Each place still gets one turn, so no other client waits for more turns than there were places before its own. No
//! caller ever moves back.

use std::collections::VecDeque;

/// Identifies a caller, and the place that it brought. Later ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Id(u64);

/// The callers that wait with one request, and as many places.
#[derive(Debug)]
pub struct Places<C, P> {
    callers: VecDeque<(Id, C)>,
    places: VecDeque<(Id, P)>,
    next: u64,
}

/// What is left of a caller that has gone.
#[derive(Debug)]
pub struct Removed<C, P> {
    pub caller: C,
    pub id: Id,
    pub place: P,
    /// Whether other callers now have other places than before.
    pub has_shifted: bool,
}

impl<C, P> Default for Places<C, P> {
    fn default() -> Self {
        Self { callers: VecDeque::with_capacity(1), places: VecDeque::with_capacity(1), next: 0 }
    }
}

impl<C, P> Places<C, P> {
    /// Adds a caller with its place, behind all others.
    pub fn join(&mut self, caller: C, place: impl FnOnce(Id) -> P) -> Id {
        let id = Id(self.next);
        self.next += 1;
        self.callers.push_back((id, caller));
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

    /// The place that the next caller to leave gives up.
    pub fn newest(&self) -> Option<&P> {
        self.places.back().map(|(_, place)| place)
    }

    /// Removes a caller that gives up, and the newest place.
    pub fn leave(&mut self, caller: Id) -> Option<Removed<C, P>> {
        self.remove(caller, self.places.len().checked_sub(1)?)
    }

    /// Removes a caller with a place whose turn is over. If that place has been given up meanwhile, the newest goes.
    pub fn finish(&mut self, caller: Id, place: Id) -> Option<Removed<C, P>> {
        match index_of(&self.places, place) {
            Some(index) => self.remove(caller, index),
            None => self.leave(caller),
        }
    }

    fn remove(&mut self, caller: Id, place_index: usize) -> Option<Removed<C, P>> {
        let caller_index = index_of(&self.callers, caller)?;
        let (_, caller) = self.callers.remove(caller_index)?;
        let (id, place) = self.places.remove(place_index)?;
        Some(Removed { caller, id, place, has_shifted: caller_index != place_index })
    }

    fn pair(&mut self, index: usize) -> Option<Pair<'_, C, P>> {
        let (caller_id, caller) = self.callers.get_mut(index)?;
        let (place_id, place) = self.places.get_mut(index)?;
        Some(Pair { caller_id: *caller_id, caller, place_id: *place_id, place })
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

    #[test]
    fn a_caller_that_leaves_gives_up_the_newest_place_and_the_others_move_up() {
        let mut places = Places::default();
        let [a, b, c, d] =
            [('a', 1), ('b', 2), ('c', 3), ('d', 4)].map(|(caller, place)| places.join(caller, |_| place));

        let left = places.leave(b).unwrap();
        assert_eq!((left.caller, left.place, left.has_shifted), ('b', 4, true));
        assert_eq!([a, c, d].map(|caller| *places.of_caller(caller).unwrap().place), [1, 2, 3]);
        assert_eq!(*places.of_place(b).unwrap().caller, 'c');

        let served = places.finish(a, a).unwrap();
        assert_eq!((served.place, served.has_shifted), (1, false));
        assert_eq!(places.finish(c, d).unwrap().place, 3, "its place was given up meanwhile");
        assert!(!places.leave(d).unwrap().has_shifted && places.is_empty());
    }
}
