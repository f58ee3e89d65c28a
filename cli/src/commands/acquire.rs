//! `redquorum acquire`: takes a lock and saves it in a parts file.

use std::path::PathBuf;
use std::time::Instant;

use crate::client::delay_wait::DelayWait;
use crate::client::errors::refusal;
use crate::client::identity::{identity, parse_reason};
use crate::client::nested::{Access, refuse_nested};
use crate::client::nodes::warn_about_rejected_connections;
use crate::client::parts_file::{CLOSE_TIMEOUT, check_overwrite, print_result, save_parts};
use crate::client::prefixed_name::note_prefixed_name;
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::duration::{WaitArgs, WrittenTtl, parse_ttl};
use crate::exit::{self, Failure};
use crate::output::Output;
use crate::output::file::{AtomicFile, MODE_PRIVATE};

/// Acquires a lock and saves it in a file, so that other processes can extend or release it.
///
/// Pass the file to the later steps of your pipeline. Whoever can read it controls the lock, so
/// only its owner has access.
///
/// The lock is not renewed automatically. The TTL must cover the time until the next `extend` or
/// `release`, and the restart delay of all clients must cover the TTL. If one process does all the
/// work, use `run`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "\
Example:
  parts=$(mktemp)
  redquorum acquire --prefix locks:billing: deploy --ttl 1m --parts \"$parts\"
  redquorum extend --parts \"$parts\"
  redquorum release --parts \"$parts\"

Exit codes: 0 held   75 held by another   69 no quorum")]
pub struct Args {
    /// The file to write, readable by its owner only
    #[arg(short, long, value_name = "FILE")]
    pub parts: PathBuf,

    /// How long the lock is held unless it is extended. It is required, unless the configuration
    /// has a `ttl`
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    pub ttl: Option<WrittenTtl>,

    #[command(flatten)]
    pub wait: WaitArgs,

    /// Asks for a fencing token, and prints it
    #[arg(short, long)]
    pub fenced: bool,

    /// Why the lock is held, for `status` and `list`: up to 400 bytes. They also show the host,
    /// process id and start time
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    pub reason: Option<String>,

    /// The lock's name
    pub key: String,
}

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let began = Instant::now();
    let config = Config::find_for_locks(global, args.ttl)?;
    note_prefixed_name(&config, &args.key, output);
    let ttl = config.ttl.ok_or_else(|| {
        Failure::usage("no TTL is given, and nothing renews the lock of `acquire`").next(
            "give a --ttl that lasts until the next `extend` or `release`, or use `redquorum run`",
        )
    })?;
    let wait = config.wait(args.wait);

    // Check that the file can be written before acquiring, since nobody could release the lock
    // without it.
    let draft = AtomicFile::new(&args.parts, MODE_PRIVATE)?;
    check_overwrite(&args.parts, &args.key)?;

    let redlock = config.client(ttl, wait).await?;
    warn_about_rejected_connections(&redlock);
    refuse_nested(&redlock, &args.key, Access::Exclusive).await?;

    let request = || {
        let request = wait
            .of(redlock.lock(&args.key), began)
            .without_keep_alive()
            .metadata(identity(None, args.reason.as_deref()));
        if args.fenced { request.fenced() } else { request }
    };
    let acquired = match request().await {
        Err(error) if DelayWait::new(args.wait).outlast(&error).await => request().await,
        result => result,
    };

    let taken = match acquired {
        Ok(guard) => {
            let token = guard.fencing_token().map(u64::from);
            let saved = save_parts(guard, draft, &args.key, ttl).await;
            if let Err((_, Some(parts))) = &saved
                && let Ok(guard) = redlock.resume(parts.clone()).await
            {
                // Without the parts file, no other process could release the lock, so release it
                // now.
                let _ = guard.release().await;
            }
            saved.map(|valid| (valid, token)).map_err(|(failure, _)| failure)
        }
        Err(error) => Err(refusal(&redlock, &config.prefix, error, began).await),
    };
    redlock.close(CLOSE_TIMEOUT).await;
    let (valid, token) = taken?;

    print_result(output, "acquired", &args.key, valid, token);
    Ok(exit::OK)
}
