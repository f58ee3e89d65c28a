//! Contended locks while the node that has their queue is slow, hung or dead.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use harness::{Mode, Proxy, ServerSet};
use redquorum::{Guard, LockRequest, Redlock};
use redquorum_bench::goal::Goal;
use redquorum_bench::nodes::N;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{Table, count, time};
use tokio::time::sleep;

use super::{Fallible, connect, ms, until_one_waits};

const CLIENTS: usize = 8;
const HOLD: Duration = ms(5);
const SLOW_ROUND_TRIP: Duration = ms(100);
/// Each client must measure the slow node before the queue moves, and has few replies to do so meanwhile.
const SLOW_NODE_ADAPTATION: Duration = ms(10_000);
const KEYS: [&str; 2] = ["first", "second"];

/// The rate with a slow queue node, over that with another slow node.
const GOAL: Goal = Goal::AtLeast(0.8);

#[derive(Clone, Copy)]
enum Primitive {
    Lock,
    TwoKeys,
    /// Half of the clients read, and half write.
    ReadWrite,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    OtherSlow,
    Slow,
    Hung,
    Dead,
}

const PRIMITIVES: [(&str, Primitive); 3] =
    [("lock", Primitive::Lock), ("lock_all", Primitive::TwoKeys), ("rw_lock", Primitive::ReadWrite)];

/// The fault that the others are compared with comes first.
const FAULTS: [(&str, Fault); 5] = [
    ("another node slow", Fault::OtherSlow),
    ("queue node slow", Fault::Slow),
    ("queue node hung", Fault::Hung),
    ("queue node dead", Fault::Dead),
    ("none", Fault::None),
];

struct Figures {
    /// Grants a second, once the clients have had time to adapt.
    rate: f64,
    /// The longest time without a grant, from the moment of the fault.
    longest_pause: Duration,
}

#[tokio::main(worker_threads = 2)]
pub async fn queue_faults(settings: &Settings) -> crate::Outcome {
    println!("{CLIENTS} clients hold the lock for {HOLD:?}; a slow node is {SLOW_ROUND_TRIP:?} away");
    let mut table = Table::new(["primitive", "fault", "locks/s", "longest pause", "rate ratio", "goal"]);
    for (name, primitive) in PRIMITIVES {
        let mut reference = None;
        for (situation, fault) in FAULTS {
            let Figures { rate, longest_pause } = measure(primitive, fault, settings).await?;
            let ratio = rate / *reference.get_or_insert(rate);
            // A quick run ends before the clients have measured the slow node.
            let is_judged = fault == Fault::Slow && !settings.quick;
            table.push([
                name.to_owned(),
                situation.to_owned(),
                count(rate),
                time(longest_pause.as_secs_f64() * 1e6),
                format!("{ratio:.2}"),
                if is_judged { GOAL.judge(&[ratio]) } else { String::new() },
            ]);
        }
    }
    println!("{table}");
    Ok(())
}

/// Injects the fault while the clients contend. They get time to adapt, and are then measured.
async fn measure(primitive: Primitive, fault: Fault, settings: &Settings) -> Fallible<Figures> {
    let length = settings.contention;
    let adaptation = if fault == Fault::Slow && !settings.quick { SLOW_NODE_ADAPTATION } else { length / 2 };
    let servers = ServerSet::start(N);
    let proxies = servers.proxies();
    let clients =
        try_join_all((0..CLIENTS).map(|_| connect(proxies.iter().map(Proxy::url).collect()))).await?;
    let queue = queue_node(&servers, &clients, KEYS[0]).await?;
    let second_queue = queue_node(&servers, &clients, KEYS[1]).await?;
    let other = (0..N).find(|node| ![queue, second_queue].contains(node)).ok_or("too few nodes")?;

    let struck = Instant::now() + length / 10;
    let measured = struck + adaptation..struck + adaptation + length;
    let grants = RefCell::new(Vec::new());
    let contend = async |(number, client): (usize, &Redlock)| -> Fallible<()> {
        loop {
            match primitive {
                Primitive::Lock => take_turn(client.lock(KEYS[0]), &grants).await?,
                Primitive::TwoKeys => take_turn(client.lock_all(KEYS), &grants).await?,
                Primitive::ReadWrite if number < CLIENTS / 2 => {
                    take_turn(client.rw_lock(KEYS[0]).read(), &grants).await?
                }
                Primitive::ReadWrite => take_turn(client.rw_lock(KEYS[0]).write(), &grants).await?,
            }
        }
    };
    let schedule = async {
        tokio::time::sleep_until(struck.into()).await;
        inject(fault, &proxies[if fault == Fault::OtherSlow { other } else { queue }]);
        tokio::time::sleep_until(measured.end.into()).await;
    };
    tokio::select! {
        failed = try_join_all(clients.iter().enumerate().map(contend)) => drop(failed?),
        () = schedule => {}
    }

    let mut grants = grants.into_inner();
    grants.retain(|at| (struck..measured.end).contains(at));
    let rate = grants.iter().filter(|at| measured.contains(*at)).count() as f64 / length.as_secs_f64();
    let events = [&[struck], &grants[..], &[measured.end]].concat();
    let longest_pause = events.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    Ok(Figures { rate, longest_pause })
}

async fn take_turn(request: LockRequest<impl Guard>, grants: &RefCell<Vec<Instant>>) -> Fallible<()> {
    let guard = request.wait_forever().await?;
    grants.borrow_mut().push(Instant::now());
    sleep(HOLD).await;
    // A release may be unconfirmed if the failed node was part of a bare quorum. Its cost shows in the figures.
    let _ = guard.release().await;
    Ok(())
}

fn inject(fault: Fault, proxy: &Proxy) {
    match fault {
        Fault::None => {}
        Fault::OtherSlow | Fault::Slow => {
            proxy.requests(Mode::Delay(SLOW_ROUND_TRIP / 2));
            proxy.replies(Mode::Delay(SLOW_ROUND_TRIP / 2));
        }
        Fault::Hung => proxy.black_hole(),
        Fault::Dead => {
            proxy.refuse();
            proxy.reset();
        }
    }
}

/// The index of the server on which a waiter for `key` queues.
async fn queue_node(servers: &ServerSet, clients: &[Redlock], key: &str) -> Fallible<usize> {
    let guard = clients[0].lock(key).await?;
    servers.key_on_all(key, Duration::from_secs(10)).await;
    let find = async {
        until_one_waits(&clients[0], key).await?;
        let queue = format!("{{{key}}}:redquorum:line");
        let found = servers.iter().position(|server| server.exists(&queue));
        guard.release().await?;
        Fallible::Ok(found.ok_or("no server has the queue")?)
    };
    let wait = async { Ok(clients[1].lock(key).await?.release().await?) };
    Ok(tokio::try_join!(find, wait)?.0)
}
