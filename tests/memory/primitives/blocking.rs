//! The blocking forms.

use redquorum::Once;
use redquorum::blocking::OnceStart;
use redquorum::testing::ManualClock;

use super::*;

#[test]
fn every_primitive_works_without_async() {
    let redlock =
        MemoryCluster::with_clock(3, ManualClock::new()).builder().build_blocking().unwrap();

    let mut both = redlock.lock_all(["a", "b"]).fenced().metadata("me").acquire().unwrap();
    both.extend(TTL).unwrap();
    assert!(both.fencing_token("b").is_some() && both.lost(Duration::ZERO).is_none());
    let listed = redlock.list("b", 10).unwrap().locks.remove(0);
    assert_eq!(listed.holder_info().unwrap().metadata, "me");
    assert_eq!(redlock.revoke("b", listed.value().unwrap()).unwrap().free_in, TTL);
    assert!(both.extend(TTL).is_err() && !both.is_valid());

    let pool = redlock.semaphore("s", 1);
    assert_eq!(pool.request().hold_at_least(TTL / 2).with(|permit| permit.slot()).unwrap(), 0);
    assert!(pool.try_acquire().unwrap_err().is_contention());

    let lock = redlock.rw_lock("rw");
    assert!(
        lock.read()
            .with(|_| lock.try_read().acquire().is_ok() && lock.try_write().acquire().is_err())
            .unwrap()
    );

    let election = redlock.election("e");
    let leadership = election.campaign("me").acquire().unwrap();
    assert_eq!(election.observe(TTL).next().unwrap().unwrap().unwrap().term, leadership.term());
    leadership.resign().unwrap();
    assert_eq!(election.leader().unwrap(), None);

    let run = |result: anyhow::Result<()>| redlock.lock("job").once_per("1", TTL).run(|_| result);
    assert_eq!(run(Err(anyhow::anyhow!("failed"))).unwrap_err().to_string(), "failed");
    assert!(matches!(run(Ok(())), Ok(Once::Ran { recorded: true, .. })));
    assert_eq!(run(Ok(())).unwrap(), Once::AlreadyDone);

    let Ok(OnceStart::Due(guard)) = redlock.lock("job").once_per("2", TTL).begin() else {
        panic!("not due")
    };
    assert!(guard.attempt() == 1 && guard.mark_done() && guard.release().is_ok());
    let job = redlock.lock("job").once_per("2", TTL).attempts(1);
    assert_eq!(job.success().unwrap().as_ref(), redlock.history("job").unwrap().first());
    let repeated = job.again().run(|guard| Ok::<_, redquorum::Error>(guard.attempt()));
    assert!(matches!(repeated, Ok(Once::Ran { output: 2, recorded: true, .. })));

    let job = redlock.lock("job").once_per("3", TTL).wait(TTL).metadata("me");
    assert!(job.run_reporting(|_| Err::<(), _>(std::io::Error::other("disk full"))).is_err());
    assert_eq!(redlock.history("job").unwrap()[0].to_string(), "attempt 1 by me failed: disk full");
}
