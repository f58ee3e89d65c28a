//! `redquorum revoke`: ends the lock of a holder that hangs.

use std::time::Duration;

use crate::client::lock_view::LockView;
use crate::client::nodes::{connect_observer, try_all_nodes};
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::exit::{self, Failure};
use crate::output::format::{escape_controls, millis, time};
use crate::output::{Output, json};

/// Stops a lock's holder from extending it.
///
/// The lock is free when its current TTL ends. No key is deleted or shortened, so there is never a second holder. A
/// `redquorum run` that holds the lock stops its command at its next extension.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Exit codes: 0 revoked   75 another holder   76 not held   69 unconfirmed")]
pub struct Args {
    /// Revokes only this holder, as `status --json` shows it [default: the current one]
    #[arg(long, value_name = "VALUE")]
    pub holder: Option<String>,

    /// The lock's name
    pub key: String,
}

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let redlock = connect_observer(&Config::find(global)?).await?;
    try_all_nodes(&redlock).await;
    let found = LockView::fetch(&redlock, &args.key).await?;
    // No holder has the empty value, so the library tells why there is none.
    let holder = args.holder.as_deref().or(found.value()).unwrap_or_default();
    let free_in = redlock.revoke(&args.key, holder).await?.free_in;
    redlock.close(Duration::ZERO).await;
    if output.json {
        output.value(&json::Revoke {
            key: args.key.clone(),
            holder: holder.to_owned(),
            free_in_ms: millis(free_in),
        })?;
    } else {
        let who = found.who().unwrap_or_else(|| holder.to_owned());
        output.line(escape_controls(&format!(
            "lock \"{}\" is free in {}: revoked from {who}",
            args.key,
            time(free_in)
        )))?;
    }
    Ok(exit::OK)
}
