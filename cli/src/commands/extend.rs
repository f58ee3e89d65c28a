//! `redquorum extend`: extends the lock in a parts file.

use std::path::PathBuf;
use std::time::Duration;

use crate::client::parts_file::{
    CLOSE_TIMEOUT, print_result, read_parts, resume_error, save_parts,
};
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::duration::{Wait, parse_duration};
use crate::exit::{self, Failure};
use crate::output::Output;
use crate::output::advice::RAISE_TTL;
use crate::output::file::{AtomicFile, MODE_PRIVATE};
use crate::output::format::time;

/// Extends a lock taken with `acquire`.
///
/// The TTL counts from now.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Exit codes: 0 extended   69 no quorum confirmed it: try again   76 the \
                        lock was lost")]
pub struct Args {
    /// The file that `acquire` wrote
    #[arg(short, long, value_name = "FILE")]
    pub parts: PathBuf,

    /// How long the lock is held from now on [default, and the most: the TTL of `acquire`]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub ttl: Option<Duration>,
}

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let saved = read_parts(&args.parts)?;
    let acquired_ttl = Duration::from_millis(saved.ttl_ms);
    let ttl = args.ttl.unwrap_or(acquired_ttl);
    if ttl.as_millis() > acquired_ttl.as_millis() {
        let what = format!(
            "--ttl is longer than the {} of `acquire`. If the nodes restart empty, the next \
             `acquire` waits only that long, so both could hold the lock",
            time(acquired_ttl)
        );
        return Err(Failure::usage(what)
            .next(format!("give `acquire` the longest TTL that a step needs; {RAISE_TTL}")));
    }

    let draft = AtomicFile::new(&args.parts, MODE_PRIVATE)?;
    let redlock = Config::find(global)?.client(ttl, Wait::No).await?;
    let extended =
        match redlock.resume(saved.parts).ttl(ttl).without_keep_alive().keep_metadata().await {
            // If saving fails, the old parts file is unchanged and still usable, so the lock is not
            // released.
            Ok(guard) => save_parts(guard, draft, &saved.key, acquired_ttl)
                .await
                .map_err(|(failure, _)| failure),
            Err(error) => Err(resume_error(&saved.key, error)),
        };
    redlock.close(CLOSE_TIMEOUT).await;
    print_result(output, "extended", &saved.key, extended?, None);
    Ok(exit::OK)
}
