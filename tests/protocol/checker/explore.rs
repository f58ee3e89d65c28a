//! Every state of a scope, the nearest first: so what is found is found by the shortest way.

use std::time::{Duration, Instant};

use super::state::{Event, State};
use super::state_invariants::Violation;
use super::trace::joined;
use super::world::World;

/// No state.
const NONE: u32 = u32::MAX;

/// The states that were reached, each once, in the order of their distance from the first.
#[derive(Debug)]
struct Reached {
    states: Vec<State>,
    /// From where each was reached first, and by what.
    ways: Vec<(u32, Event)>,
    /// Where to look for a state, by its hash: open addressing, at most half full.
    places: Vec<u32>,
}

impl Reached {
    fn new() -> Self {
        Self { states: Vec::new(), ways: Vec::new(), places: vec![NONE; 1 << 16] }
    }

    /// Adds a state, if it is new.
    fn add(&mut self, state: State, way: (u32, Event)) {
        if 2 * self.states.len() >= self.places.len() {
            self.grow();
        }
        let place = self.place_of(&state);
        if self.places[place] == NONE {
            self.places[place] = self.states.len() as u32;
            self.states.push(state);
            self.ways.push(way);
        }
    }

    /// Where a state is, or belongs.
    fn place_of(&self, state: &State) -> usize {
        let last = self.places.len() - 1;
        let mut place = state.hash() as usize & last;
        while self.places[place] != NONE && self.states[self.places[place] as usize] != *state {
            place = (place + 1) & last;
        }
        place
    }

    /// What happened from the first state to this one, and last.
    fn way(&self, mut at: u32, last: Event) -> Vec<Event> {
        let mut way = vec![last];
        while self.ways[at as usize].0 != NONE {
            way.push(self.ways[at as usize].1);
            at = self.ways[at as usize].0;
        }
        way.reverse();
        way
    }

    fn grow(&mut self) {
        self.places = vec![NONE; 2 * self.places.len()];
        for number in 0..self.states.len() {
            let place = self.place_of(&self.states[number]);
            self.places[place] = number as u32;
        }
    }
}

/// What a search found.
#[derive(Debug)]
pub struct Search {
    pub states: usize,
    pub events: u64,
    /// The longest of all shortest ways.
    pub depth: u32,
    /// Whether there was nothing left to look at.
    pub exhausted: bool,
    pub took: Duration,
    pub violation: Option<Violation>,
    /// After how many events.
    pub length: usize,
    /// All states, the nearest first.
    pub reached: Vec<State>,
    /// What happened up to the violation.
    pub story: Vec<String>,
}

/// Searches the whole world, or its nearest `most` states.
pub fn search(world: &mut World, most: usize) -> Search {
    let began = Instant::now();
    let mut reached = Reached::new();
    let first = world.first();
    let first = world.fold(&first).0;
    reached.add(first, (NONE, Event::Step));
    let (mut next, mut count, mut depth, mut layer) = (0, 0, 0, 1);
    let mut events = Vec::new();
    let mut found = None;
    'search: while next < reached.states.len() && next < most {
        if next == layer {
            (depth, layer) = (depth + 1, reached.states.len());
        }
        let state = reached.states[next];
        world.events(&state, &mut events);
        for event in &events {
            count += 1;
            match world.happen(&state, *event) {
                Ok(after) => reached.add(world.fold(&after).0, (next as u32, *event)),
                Err(violation) => {
                    found = Some((violation, *event));
                    break 'search;
                }
            }
        }
        next += 1;
    }
    let took = began.elapsed();
    let exhausted = next == reached.states.len();
    let (violation, story, length) = match found {
        Some((violation, last)) => {
            let way = reached.way(next as u32, last);
            let length = way.len();
            (Some(violation), tell(world, way), length)
        }
        None => (None, Vec::new(), 0),
    };
    let states = reached.states.len();
    let reached = reached.states;
    Search { states, events: count, depth, exhausted, took, violation, length, reached, story }
}

/// What happened on the way to a violation, told.
fn tell(world: &mut World, way: Vec<Event>) -> Vec<String> {
    world.works.story = Some(Vec::new());
    let mut state = world.first();
    for event in way {
        // The way leads over states that stand for others: told is one history, with one name for each.
        let (_, turn) = world.fold(&state);
        let event = world.turn_back(event, turn);
        match world.happen(&state, event) {
            Ok(after) => state = after,
            Err((invariant, detail)) => world.works.tell(|| format!("{invariant:?} is broken: {detail}")),
        }
    }
    joined(world.works.story.take().unwrap_or_default())
}
