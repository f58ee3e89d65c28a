//! What the client's own thread costs, compared with running on the caller's runtime.

use std::cell::RefCell;
use std::time::Duration;

use harness::{Mode, Proxy};
use redquorum::Redlock;
use redquorum_bench::measure::{Entrant, compare};
use redquorum_bench::nodes::N;
use redquorum_bench::ours::Ours;
use redquorum_bench::results::{OURS, ratio};
use redquorum_bench::settings::Settings;
use redquorum_bench::table;

const LINK_DELAY: Duration = Duration::from_millis(1);

pub fn run(settings: &Settings) -> crate::Outcome {
    let links = RefCell::new(Vec::new());
    let rows = compare(&[1, 64], settings, async |nodes| {
        let proxies: Vec<_> = nodes.healthy()[..N].iter().map(Proxy::start).collect();
        proxies.iter().for_each(|proxy| proxy.replies(Mode::Delay(LINK_DELAY)));
        let mut entrants = Vec::new();
        for (place, urls) in
            [("loopback", nodes.urls(N)), ("1 ms away", proxies.iter().map(Proxy::url).collect())]
        {
            let builder = Redlock::builder().nodes(urls);
            for (mode, builder) in
                [("caller's runtime", builder.clone().on_current_runtime()), ("own thread", builder)]
            {
                entrants.push(Entrant::new(
                    OURS,
                    &format!("{mode}, {place}"),
                    N,
                    Ours::from(builder.build().await?),
                ));
            }
        }
        links.borrow_mut().extend(proxies);
        Ok(entrants)
    })?;
    println!("{}", table::cycles(&rows));
    for [on_runtime, on_thread] in rows.as_chunks().0 {
        let rate = ratio(on_thread, on_runtime, |round| round.rate);
        let cpu = ratio(on_thread, on_runtime, |round| round.cpu);
        println!(
            "{}, {} tasks, {}: {rate:.2} times the rate and {cpu:.2} times the CPU of the caller's runtime",
            on_thread.runtime, on_thread.tasks, on_thread.situation
        );
    }
    Ok(())
}
