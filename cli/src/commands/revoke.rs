//! `redquorum revoke`: ends the lock of a holder that hangs.

use std::time::Duration;

use redquorum::{Redlock, RevokeError};

use crate::client::lock_view::{LockView, State};
use crate::client::nodes::{connect_observer, try_all_nodes};
use crate::client::permits::Permits;
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::endpoint::pasteable;
use crate::exit::{self, Failure};
use crate::output::format::{escape_controls, millis, shell_quote, time};
use crate::output::{Output, json};

/// Stops a lock's holder from extending it.
///
/// The lock is free when its current TTL ends, or when that holder releases it. No key is deleted or shortened, so there is never a second holder. A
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
    let config = Config::find(global)?;
    let redlock = connect_observer(&config).await?;
    try_all_nodes(&redlock).await;
    let (key, found) = choose(&redlock, args, output).await?;
    // If the lock has no holder, pass an empty value. It matches nothing, and the library's error then explains the
    // lock's state.
    let holder = args.holder.as_deref().or(found.value()).unwrap_or_default();
    let revoked = redlock.revoke(&key, holder).await;
    redlock.close(Duration::ZERO).await;
    let deletion = Deletion::of(&config, &key, &found, holder);
    let free_in = match revoked {
        Ok(revoked) => revoked.free_in,
        Err(error @ RevokeError::NotRevocable { .. }) if found.details().readers.is_some() => {
            if output.json {
                return Err(Failure::from(error).next(format!(
                    "{} {}",
                    deletion.risk,
                    deletion.commands.join("; ")
                )));
            }
            deletion.show(output)?;
            return Err(Failure::from(error)
                .next("stop the readers' processes, and the lock is free within their TTL"));
        }
        Err(error) => return Err(error.into()),
    };
    if output.json {
        output.value(&json::Revoke {
            key,
            holder: holder.to_owned(),
            free_in_ms: millis(free_in),
            delete_commands: deletion.commands,
        })?;
    } else {
        let who = found.who().unwrap_or_else(|| holder.to_owned());
        let text = format!("lock \"{key}\" is free in {}: revoked from {who}", time(free_in));
        output.line(escape_controls(&text) + "\n")?;
        deletion.show(output)?;
    }
    Ok(exit::OK)
}

/// Selects the lock to revoke: the named one, or the semaphore's permit whose value is `--holder`.
async fn choose(redlock: &Redlock, args: &Args, output: &Output) -> Result<(String, LockView), Failure> {
    let (lock, permits) =
        tokio::try_join!(LockView::fetch(redlock, &args.key), Permits::fetch(redlock, &args.key))?;
    if let Some(permit) = permits.held.iter().find(|permit| permit.lock.value() == args.holder.as_deref()) {
        return Ok((permit.name.clone(), permit.lock.clone()));
    }
    let is_undecided = lock.value().is_none() && (permits.is_empty() || args.holder.is_some());
    let unknown = permits
        .unknown
        .first()
        .map(|permit| format!("permit \"{}\": {}", permit.name, permit.lock.summary()));
    // Report unreadable permits only if the plain lock could be read. Otherwise the attempt to revoke it gives a more
    // specific error.
    let unread = permits
        .error
        .as_ref()
        .filter(|_| lock.state() == State::Free)
        .map(|error| format!("its permits are not known: {error:#}"));
    if let Some(what) = unknown.or(unread).filter(|_| is_undecided) {
        return Err(
            Failure::new(exit::NO_QUORUM, "unknown", what).next("`redquorum doctor` checks each node")
        );
    }
    let Some(first) = permits.held.first().filter(|_| lock.value().is_none()) else {
        return Ok((args.key.clone(), lock));
    };
    if !output.json {
        output.show_records(&permits.table())?;
    }
    let what = format!("\"{}\" is a semaphore with {}", args.key, permits.summary());
    let failure = match args.holder {
        Some(_) => Failure::new(exit::HELD, "holder_changed", format!("{what}; that holder has no permit")),
        None => Failure::new(exit::USAGE, "not_revocable", what),
    };
    Err(failure.next(format!("revoke one permit, such as: redquorum revoke {}", shell_quote(&first.name))))
}

/// Commands that free a lock immediately. They are only printed, because only an operator can know that the
/// holder has stopped.
struct Deletion {
    risk: &'static str,
    /// One command per node. None of them deletes the key of a later exclusive holder.
    commands: Vec<String>,
}

impl Deletion {
    fn of(config: &Config, name: &str, found: &LockView, holder: &str) -> Self {
        let owner = holder.trim_matches('"').trim_start_matches("revoked:");
        let is_owner = owner.len() == 32 && owner.bytes().all(|byte| byte.is_ascii_hexdigit());
        let (risk, value) = match found.details().readers {
            Some(_) => (
                "These commands free the lock at once. A writer can then start beside any reader that is still running:",
                "redquorum:readers".to_owned(),
            ),
            None => (
                "If the holder is dead, these commands free the lock at once. If it is not, there can be two holders:",
                format!("revoked:{}", if is_owner { owner } else { "" }),
            ),
        };
        let key = format!("{}{name}", config.prefix);
        let nodes = config.all_nodes().filter_map(|node| config.endpoint(node));
        Self { risk, commands: nodes.map(|node| node.delete_if(key.as_bytes(), &value)).collect() }
    }

    fn show(&self, output: &Output) -> Result<(), Failure> {
        output.line(self.risk)?;
        pasteable(&self.commands).iter().try_for_each(|command| output.line(format!("  {command}")))
    }
}
