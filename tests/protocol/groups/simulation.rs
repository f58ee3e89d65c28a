//! Random histories with arbitrary times and topologies, for one group or a quorum of them.

use std::time::Duration;

use super::world::{Action, Bug, Route, SERVERS, TTL, World};
use crate::simulation::draw::Draw;

const CLIENTS: usize = 3;
const STEPS: usize = 300;

/// Runs one history, and returns it if it has two holders. Panics unless a lock can be acquired after the faults end.
pub fn run(seed: u64, nodes: usize, bug: Option<Bug>) -> Option<Vec<Action>> {
    let (mut draw, mut world) = (Draw::new(seed), World::new(nodes, CLIENTS, bug));
    for server in world.groups.iter_mut().flatten() {
        server.clock_ahead = Duration::from_millis(draw.pick(&[0, 0, 0, 500, 5_000]));
    }
    let (fault_rate, delay_rate) = (draw.pick(&[20, 60, 150]), draw.pick(&[0, 100, 400]));
    let mut history = Vec::new();
    for _ in 0..STEPS {
        let route =
            Route { client: draw.below(CLIENTS as u64) as usize, node: draw.below(nodes as u64) as usize };
        let actions = match draw.chance(fault_rate) {
            true => fault(&mut draw, route),
            false => work(&mut draw, &world, route, delay_rate),
        };
        for action in actions {
            if world.allows(action) {
                world.apply(action);
                history.push(action);
            }
            if world.has_two_holders() {
                return Some(history);
            }
        }
    }
    assert!(bug.is_some() || recovers(world), "seed {seed}: no lock after the faults ended");
    None
}

fn fault(draw: &mut Draw, route: Route) -> Vec<Action> {
    let (node, [server, primary]) = (route.node, [(); 2].map(|()| draw.below(SERVERS as u64) as usize));
    let (promote, follow) =
        (Action::Promote { node, server: primary }, Action::Follow { node, server, primary });
    match draw.below(10) {
        0 => vec![promote],
        1 => vec![Action::Cut { node, server }],
        2..=4 => vec![follow],
        5 => vec![Action::Connect(route, server)],
        // A failover that one client follows at once. Its steps would rarely be drawn together.
        _ => vec![promote, follow, Action::Connect(route, primary), Action::Confirm(route)],
    }
}

/// One step of a client. With `delay_rate`, a confirmation or a call is left in flight for a later step.
fn work(draw: &mut Draw, world: &World, route: Route, delay_rate: u64) -> Vec<Action> {
    let client = route.client;
    match draw.below(20) {
        0..=4 => return vec![Action::Wait(Duration::from_millis(draw.between(1, 2_000)))],
        5 if draw.chance(200) => return vec![Action::Release(client)],
        5..=7 => return vec![Action::StepConfirmation(route); if draw.chance(delay_rate) { 2 } else { 3 }],
        _ => {}
    }
    let routes = (0..world.groups.len()).map(|node| Route { client, node });
    let mut actions: Vec<_> = routes.clone().filter(|_| draw.chance(700)).map(Action::Confirm).collect();
    actions.push(if world.holds(client) { Action::Extend(client) } else { Action::Acquire(client) });
    for route in routes {
        let phases = if draw.chance(delay_rate) { draw.below(2) as usize } else { 2 };
        actions.extend(vec![Action::StepCall(route); phases]);
    }
    actions
}

/// Reunites each group under one primary. After one confirmation and the wait for a new term, the first attempt must succeed.
fn recovers(mut world: World) -> bool {
    let routes: Vec<_> = (0..world.groups.len()).map(|node| Route { client: 0, node }).collect();
    for route @ Route { node, .. } in routes.iter().copied() {
        let primary =
            world.groups[node].iter().position(|server| server.follows.is_none()).expect("a primary");
        for server in (0..SERVERS).filter(|server| *server != primary) {
            world.apply(Action::Follow { node, server, primary });
        }
        world.apply(Action::Connect(route, primary));
        world.apply(Action::Confirm(route));
    }
    // Long enough for a key that was replicated from a clock 5 s ahead, too.
    world.apply(Action::Wait(TTL + Duration::from_secs(5)));
    routes.iter().for_each(|route| world.apply(Action::Confirm(*route)));
    world.apply_at_once(0, Action::Acquire(0));
    world.holds(0)
}
