//! `redquorum release`: releases the lock in a parts file.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use redquorum::{ReleaseError, ResumeError};

use crate::client::nodes::straggler_grace;
use crate::client::parts_file::{
    CLOSE_TIMEOUT, lost_error, print_result, read_parts, resume_error, unconfirmed_error,
};
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::exit::{self, Failure};
use crate::output::Output;

/// Releases a lock taken with `acquire`, and removes its file.
///
/// A revoked lock is freed too, and the exit code is then 76. To end a lock without its file, use
/// `revoke`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "\
Exit codes: 0 released   69 no quorum confirmed it: try again   76 the lock was already lost, \
    so it did not cover all of the work")]
pub struct Args {
    /// The file that `acquire` wrote
    #[arg(short, long, value_name = "FILE")]
    pub parts: PathBuf,
}

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let saved = read_parts(&args.parts)?;
    let ttl = Duration::from_millis(saved.ttl_ms);
    let redlock = Config::find(global)?.releasing_client(ttl).await?;

    let began = Instant::now();
    let released = match redlock.resume(saved.parts.clone()).ttl(ttl).without_keep_alive().await {
        Ok(guard) => match guard.release().await {
            Ok(()) => Ok(true),
            Err(error @ (ReleaseError::Expired { .. } | ReleaseError::TakenOver { .. })) => {
                Err(lost_error(&saved.key, &error.to_string()))
            }
            // The release is unconfirmed so far, but the client keeps retrying it on the nodes that
            // did not reply.
            Err(_) => Ok(false),
        },
        Err(ResumeError::Lost { .. }) if redlock.release_revoked(&saved.parts).await => Err(
            lost_error(&saved.key, "it was revoked or forgotten, and this release has freed it")
                .next("find out who revoked it, or why nodes lost data"),
        ),
        Err(error) => Err(resume_error(&saved.key, error)),
    };

    // If a quorum has confirmed the release, wait only briefly for the other nodes, since a key
    // left there blocks nobody.
    let limit = if matches!(released, Ok(true)) { straggler_grace(began) } else { CLOSE_TIMEOUT };
    let is_settled = redlock.close(limit).await;
    let released = released.and_then(|is_confirmed| match is_confirmed || is_settled {
        true => Ok(()),
        false => Err(unconfirmed_error(&saved.key)),
    });

    // Remove the file if the lock was released or lost. After an unconfirmed release, keep it for a
    // retry.
    if released.as_ref().err().is_none_or(|failure| failure.code == exit::LOST) {
        fs::remove_file(&args.parts)?;
    }

    released?;
    print_result(output, "released", &saved.key, Duration::ZERO, None);
    Ok(exit::OK)
}
