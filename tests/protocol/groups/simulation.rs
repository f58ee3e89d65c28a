//! Random histories with arbitrary times and topologies, for one group or a quorum of them.

use std::time::Duration;

use super::servers::Change;
use super::world::{Action, Bug, Route, Setup, TTL, World};
use crate::simulation::draw::Draw;

const CLIENTS: usize = 3;
const STEPS: usize = 300;

/// Runs one history, and returns it if it has two holders. Panics unless a lock can be acquired after the faults end.
pub fn run(seed: u64, nodes: usize, bug: Option<Bug>) -> Option<Vec<Action>> {
    let mut draw = Draw::new(seed);
    let setup = Setup {
        keeps_dead_links: draw.chance(500),
        has_permissions: draw.chance(700),
        released_client: draw.chance(300).then_some(0),
        ..draw.pick(&[Setup::THREE, Setup::THREE, Setup::FIVE])
    };
    let mut world = World::new(setup, nodes, CLIENTS, bug);
    for server in world.groups.iter_mut().flat_map(|group| &mut group.servers) {
        server.clock_ahead = Duration::from_millis(draw.pick(&[0, 0, 0, 500, 5_000]));
    }
    let (fault_rate, delay_rate) = (draw.pick(&[20, 60, 150]), draw.pick(&[0, 100, 400]));
    let mut history = Vec::new();
    for _ in 0..STEPS {
        let route =
            Route { client: draw.below(CLIENTS as u64) as usize, node: draw.below(nodes as u64) as usize };
        let actions = match draw.chance(fault_rate) {
            true => fault(&mut draw, setup, route),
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

fn fault(draw: &mut Draw, setup: Setup, route: Route) -> Vec<Action> {
    let [server, primary] = [(); 2].map(|()| draw.below(setup.servers as u64) as usize);
    let change = |change| Action::Change(route.node, change);
    let follow = change(Change::Follow(server, primary));
    match draw.below(15) {
        0 => vec![change(Change::Promote(primary))],
        1 => vec![change(Change::Cut(server))],
        2..=4 => vec![follow],
        5 => vec![Action::Connect(route, server)],
        6 => vec![change(Change::Restore(server)), change(Change::Follow(server, 0))],
        7 => vec![change(Change::Prune(server))],
        8 => vec![change(Change::Backup(server))],
        9 => vec![change(Change::Join(server, primary))],
        10 => (0..setup.servers).map(|server| change(Change::Synchronise(server))).collect(),
        // A failover that one client follows at once. Its steps would rarely be drawn together.
        _ => {
            let followers = (0..usize::from(setup.confirm)).map(|offset| (server + offset) % setup.servers);
            let mut actions = vec![change(Change::Promote(primary))];
            actions.extend(followers.map(|server| change(Change::Follow(server, primary))));
            actions.extend([Action::Connect(route, primary), Action::Confirm(route)]);
            actions
        }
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
        let servers = &world.groups[node].servers;
        let primary = servers.iter().position(|server| server.is_primary).expect("a primary");
        for server in (0..servers.len()).filter(|server| *server != primary) {
            world.apply(Action::Change(node, Change::Follow(server, primary)));
        }
        world.apply(Action::Change(node, Change::Prune(primary)));
        world.apply(Action::Connect(route, primary));
        world.apply(Action::Confirm(route));
    }
    // Long enough for a key that was replicated from a clock 5 s ahead, too.
    world.apply(Action::Wait(TTL + Duration::from_secs(5)));
    routes.iter().for_each(|route| world.apply(Action::Confirm(*route)));
    world.apply_at_once(0, Action::Acquire(0));
    world.holds(0)
}
