//! The run's clients on Sentinel groups that fail over again and again.
//!
//! Two clients ask the Sentinels. The others have plain addresses: one behind a proxy that leads to
//! the old primary until the fault is over, and one behind a proxy that switches at once.
//! `REDQUORUM_TORTURE_CONFIRM=0` turns confirmation off, and the checker should then find two
//! holders.

use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use harness::{Group, Proxy};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::checker::{Lives, check};
use super::run::CLIENTS;
use super::{TTL, history, ms, seconds, settings};

/// Long enough for a new term to grant locks while the old primary is still in use.
const LONGEST_FAULT: u64 = 12_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Partition,
    ForcedFailover,
    Freeze,
    Crash,
    ReplicaRestart,
}

const FAULTS: [Fault; 5] =
    [Fault::Partition, Fault::ForcedFailover, Fault::Freeze, Fault::Crash, Fault::ReplicaRestart];

#[test]
#[ignore = "ten minutes"]
fn invariants_hold_on_one_sentinel_group() {
    torture(1, seconds(600));
}

#[test]
#[ignore = "ten minutes"]
fn invariants_hold_on_a_quorum_of_sentinel_groups() {
    torture(3, seconds(600));
}

/// A client process, which is killed if the test fails.
struct Client(Child);

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn torture(nodes: usize, length: Duration) {
    settings::validate(&["CONFIRM"]);
    let seed = settings::seed();
    let confirm = settings::text("CONFIRM").unwrap_or_else(|| "1".to_owned());
    let folder = tempfile::tempdir().expect("a folder");
    let groups: Vec<_> = (0..nodes).map(|_| Group::start(3, 3)).collect();
    let proxies: Vec<_> =
        groups.iter().map(|group| [(); 2].map(|()| Proxy::start(&group[0]))).collect();
    let plain = |kind: usize| {
        proxies.iter().map(|pair| format!("{}?confirm={confirm}", pair[kind].url())).collect()
    };
    let urls: [Vec<_>; 3] = [
        groups.iter().map(|group| format!("{}&confirm={confirm}", group.url())).collect(),
        plain(0),
        plain(1),
    ];
    let start = |place: usize| {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command
            .args(["--exact", "child_process_runs_a_torture_client", "--ignored", "--nocapture"])
            .stdout(Stdio::null());
        command
            .env("REDQUORUM_CHILD_NODES", urls[place % 3].join(","))
            .env("REDQUORUM_CHILD_FOLDER", folder.path());
        Client(command.spawn().expect("a client"))
    };
    let mut clients: Vec<_> = (0..CLIENTS).map(start).collect();

    // The groups fail independently, so at times a majority of them does.
    let until = Instant::now() + length;
    let faults: usize = thread::scope(|scope| {
        let tortures = groups.iter().zip(&proxies).zip(0_u64..).map(|((group, proxies), index)| {
            scope.spawn(move || {
                fail_repeatedly(
                    group,
                    proxies,
                    StdRng::seed_from_u64(u64::wrapping_add(seed, index)),
                    until,
                )
            })
        });
        tortures
            .collect::<Vec<_>>()
            .into_iter()
            .map(|torture| torture.join().expect("no panic"))
            .sum()
    });
    let calm_from = super::time::Time::of(folder.path()).now();
    thread::sleep(5 * TTL);
    File::create(folder.path().join("over")).expect("a file");
    let failed = clients
        .iter_mut()
        .filter_map(|client| client.0.wait().ok().filter(|status| status.success()))
        .count()
        < CLIENTS;

    let requests = history::read(folder.path());
    // Queue order and availability are not promised across failovers, so only exclusion and tokens
    // are judged.
    let findings = check(&requests, &[], &Lives(Vec::new()), &[&(0..nodes).collect::<Vec<_>>()]);
    let has_recovered =
        requests.iter().any(|request| request.hold().is_some_and(|hold| hold.granted > calm_from));
    println!(
        "seed {seed}, {nodes} groups: {faults} faults, {} acquisitions, {} overlaps, {} falling tokens",
        findings.acquisitions,
        findings.overlaps.len(),
        findings.inversions.len()
    );
    if let Some(violation) = findings.overlaps.first().or(findings.inversions.first()) {
        panic!("seed {seed}, histories in {}: {violation}", folder.keep().display());
    }
    assert!(!failed, "a client failed");
    assert!(faults > 0, "the run was too short for a fault");
    assert!(has_recovered, "no lock was granted after the last fault");
}

/// Returns the number of faults.
fn fail_repeatedly(
    group: &Group,
    [lagging, prompt]: &[Proxy; 2],
    mut random: StdRng,
    until: Instant,
) -> usize {
    for (count, fault) in FAULTS.into_iter().cycle().enumerate() {
        thread::sleep(ms(random.random_range(1_000..LONGEST_FAULT)));
        if Instant::now() >= until {
            return count;
        }
        let primary = group.primary();
        let replica = (primary + random.random_range(1..3)) % 3;
        match fault {
            Fault::Partition => group.isolate(primary),
            Fault::ForcedFailover => group.fail_over(),
            Fault::Freeze => group[primary].freeze(),
            Fault::Crash => group[primary].kill9(),
            Fault::ReplicaRestart => group[replica].kill9(),
        }
        // The first fault is a long partition. Later, a client without confirmation takes returning
        // primaries for a load balancer and stops voting, which would hide the overlaps that
        // `confirm=0` is meant to show.
        let length =
            if count == 0 { LONGEST_FAULT } else { random.random_range(200..LONGEST_FAULT) };
        let (end, mut named) = (Instant::now() + ms(length), primary);
        while Instant::now() < end {
            if std::mem::replace(&mut named, group.primary()) != named {
                prompt.leads_to(&group[named]);
                prompt.reset();
            }
            thread::sleep(ms(100));
        }
        match fault {
            Fault::Partition => group.reconnect(primary),
            Fault::ForcedFailover => {}
            Fault::Freeze => group[primary].thaw(),
            Fault::Crash => group[primary].restart(),
            Fault::ReplicaRestart => group[replica].restart(),
        }
        let primary = &group[group.reunite()];
        lagging.leads_to(primary);
        prompt.leads_to(primary);
    }
    unreachable!("the faults repeat for ever")
}
