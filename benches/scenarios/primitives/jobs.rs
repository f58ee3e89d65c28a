//! Elections, run-once, listing and revocation.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use redquorum_bench::settings::Settings;
use tokio::time::sleep;

use super::{
    Fallible, SHORT_TTL, connect, distant, in_round_trips, ms, percentile, report, until_one_waits, worker,
};

/// The longest of twenty runs, each on a key of its own. They overlap, to save time.
async fn longest(settings: &Settings, run: impl AsyncFn(u64) -> Fallible<Duration>) -> Fallible<String> {
    let runs = (0..if settings.quick { 3 } else { 20 }).map(async |number| {
        sleep(ms(100 * number)).await;
        run(number).await
    });
    Ok(format!("{} ms", percentile(try_join_all(runs).await?, 100).as_millis()))
}

pub fn election(settings: &Settings) -> crate::Outcome {
    report(async |cluster| {
        let redlock = connect(cluster.urls()).await?;
        let after_kill = longest(settings, async |number| {
            let (mut child, election) =
                (worker::spawn(cluster, "leader", number)?, redlock.election(number.to_string()));
            while !matches!(election.leader().await, Ok(Some(_))) {
                if child.try_wait()?.is_some() {
                    return Err("the leader ended by itself".into());
                }
                sleep(ms(5)).await;
            }
            let next = tokio::spawn(election.campaign("next").into_future());
            // The runs cover one renewal interval.
            sleep(ms(50 * number)).await;
            child.start_kill()?;
            let killed = Instant::now();
            let _leadership = next.await??;
            Ok(killed.elapsed())
        })
        .await?;

        let ((first, _proxies), (second, _more)) =
            (distant(cluster, ms(10)).await?, distant(cluster, ms(10)).await?);
        let after_resign = in_round_trips(&first, 4 * settings.rounds, async || {
            let leadership = first.election("e").campaign("first").await?;
            let next = tokio::spawn(second.election("e").campaign("second").into_future());
            until_one_waits(&first, "e").await?;
            let began = Instant::now();
            leadership.resign().await?;
            let _leadership = next.await??;
            Ok(began.elapsed())
        })
        .await?;
        Ok(vec![
            ("longest time without a leader after kill -9, TTL 3 s", after_kill, "≤ 3200 ms"),
            ("after resign, p50 in round trips of 10 ms", after_resign, "≤ 3"),
        ])
    })
}

pub fn once(settings: &Settings) -> crate::Outcome {
    report(async |cluster| {
        cluster[0].kill9();
        let periods = if settings.quick { 10 } else { 100 };
        let mut ran = worker::gather(cluster, 5, "once", periods).await?;
        let runs = ran.len();
        ran.dedup();
        let result = format!("{periods}, {}, {runs}", ran.len());
        Ok(vec![("5 processes, one node down: periods, periods that ran, runs", result, "equal")])
    })
}

pub fn revoke(settings: &Settings) -> crate::Outcome {
    report(async |cluster| {
        let (holder, operator) = (connect(cluster.urls()).await?, connect(cluster.urls()).await?);
        let took = longest(settings, async |number| {
            let key = number.to_string();
            let hung = holder.lock(&key).ttl(SHORT_TTL).keep_alive().await?;
            sleep(ms(50 * number)).await;
            let began = Instant::now();
            operator.revoke(&key, &hung.value().ok_or("no value")?).await?;
            let valid_until = Instant::now() + hung.remaining();
            let _next = operator.acquire(&key).await?;
            if hung.is_valid() || Instant::now() < valid_until {
                return Err("two holders overlap".into());
            }
            Ok(began.elapsed())
        })
        .await?;
        Ok(vec![("longest time to the next holder, TTL 3 s, no overlap", took, "≤ 3200 ms")])
    })
}

pub fn list(settings: &Settings) -> crate::Outcome {
    const FILL: &str = "for i = 1, tonumber(ARGV[1]) do
        redis.call('SET', 'lock:' .. i, string.format('%032X', i), 'EX', 3600)
        for j = 1, 10 do redis.call('SET', 'cache:' .. i .. ':' .. j, 'some value', 'EX', 3600) end
    end";
    report(async |cluster| {
        let locks = if settings.quick { 1_000 } else { 10_000 };
        cluster.iter().for_each(|server| drop(server.command(&["EVAL", FILL, "0", &locks.to_string()])));
        let redlock = connect(cluster.urls()).await?;
        let (mut listed, mut bare) = (Vec::new(), Vec::new());
        for _ in 0..settings.rounds {
            let began = Instant::now();
            if redlock.list("*").await?.locks.len() != locks {
                return Err("the listing is incomplete".into());
            }
            listed.push(began.elapsed());
            let began = Instant::now();
            try_join_all(cluster.urls().into_iter().map(scan)).await?;
            bare.push(began.elapsed());
        }
        let (listed, bare) = (percentile(listed, 50), percentile(bare, 50));
        let result = format!("{:.2} ({listed:.0?} for {locks})", listed.div_duration_f64(bare));
        Ok(vec![("locks among ten times as many other keys, to a concurrent bare SCAN", result, "≤ 5")])
    })
}

async fn scan(url: String) -> Fallible<()> {
    let mut connection = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    let mut cursor = 0;
    loop {
        let page: (u64, redis::Value) =
            redis::cmd("SCAN").arg(cursor).arg("COUNT").arg(1_000).query_async(&mut connection).await?;
        match page.0 {
            0 => return Ok(()),
            next => cursor = next,
        }
    }
}
