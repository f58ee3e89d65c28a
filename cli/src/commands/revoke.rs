//! `redquorum revoke`: ends the lock of a holder that hangs.

use std::time::Duration;

use redquorum::protocol::lock::message::{HolderValue, Owner, READERS, TOMBSTONE};
use redquorum::{LedgerRemoval, Redlock, RevokeError};

use crate::client::lock_view::{Expiry, LockView, State};
use crate::client::nodes::{connect_observer, try_all_nodes};
use crate::client::permits::Permits;
use crate::client::prefixed_name::note_prefixed_name;
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::endpoint::{Endpoint, pasteable};
use crate::exit::{self, Failure, Kind};
use crate::output::format::{escape_controls, millis, shell_quote, time};
use crate::output::{Output, json};

/// Stops a lock's holder from extending it.
///
/// The lock is free when its current TTL ends, or when that holder releases it. A `redquorum run`
/// that holds the lock stops its command at its next extension. Another program's work may go on
/// beside the next holder, so stop that program yourself.
///
/// It also prints redis-cli commands that delete the lock at once. Run those only if the holder is
/// dead, or the lock gets a second holder.
///
/// A value that redquorum did not write is refused with exit code 64, because another library's
/// lock looks just like your application's data, such as a session token. To revoke such a lock,
/// read its value with GET, and give it as --holder. `revoke` then overwrites it, and prints
/// commands that restore it. No output repeats such a value, since it may be a secret.
///
/// For a read lock, it only prints commands that delete it, and exits with 64.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Exit codes: 0 revoked   75 another holder   76 not held   69 unconfirmed   64 \
                  no revocable lock"
)]
pub struct Args {
    /// Revokes only this holder, as `status --json` shows it [default: the current one]
    ///
    /// If the lock has another holder by then, the exit code is 75.
    #[arg(long, value_name = "VALUE")]
    pub holder: Option<String>,

    /// The lock's name
    pub key: String,
}

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let config = Config::find_for_names(global)?;
    note_prefixed_name(&config, &args.key, output);
    let redlock = connect_observer(&config).await?;
    try_all_nodes(&redlock).await;

    let (key, found) = choose(&redlock, args, output).await?;
    let stored_key = format!("{}{key}", config.prefix);
    let holder = holder_to_revoke(args, &stored_key, &found)?;
    let revoked = redlock.revoke(&key, &holder).await;
    let has_ledger = redlock.nodes().iter().any(|node| node.has_ledger);
    let endpoints: Vec<_> = config.primaries(&redlock).into_iter().flatten().collect();
    redlock.close(Duration::ZERO).await;

    let owner = owner_named(&holder, &found);
    // Another library's lock has no entry in the ledger.
    let is_recorded = has_ledger && (owner.is_some() || found.details().readers.is_some());
    let entries = is_recorded
        .then(|| LedgerRemoval::new(config.prefix.as_bytes(), stored_key.as_bytes(), owner));
    let deletion = Deletion::of(&endpoints, &stored_key, &found, owner, entries.as_ref());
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

    // The user may have typed an application's secret, so no output repeats a foreign value.
    let is_own = owner.is_some();
    let shown = if is_own { &holder } else { found.shown_value().unwrap_or("a foreign value") };
    let mut restore_commands = Vec::new();
    if !is_own {
        restore_commands
            .extend(endpoints.iter().map(|node| node.restore_revoked(stored_key.as_bytes())));
    }

    if output.json {
        output.value(&json::Revoke {
            key,
            holder: shown.to_owned(),
            free_in_ms: millis(free_in),
            delete_commands: deletion.commands,
            restore_commands,
        })?;
    } else {
        let who = found.who().unwrap_or_else(|| shown.to_owned());
        let text = format!("lock \"{key}\" is free in {}: revoked from {who}", time(free_in));
        output.line(escape_controls(&text) + "\n")?;
        deletion.show(output)?;
        if !restore_commands.is_empty() {
            let advice = "\nThe value is not redquorum's. If it is an application's data and no lock, \
                          these commands restore it:";
            show_commands(output, advice, &restore_commands)?;
        }
    }
    Ok(exit::OK)
}

/// The value to revoke, as the library shows it. Fails if the user named none, and redquorum
/// did not write the key.
fn holder_to_revoke(args: &Args, stored_key: &str, found: &LockView) -> Result<String, Failure> {
    if let Some(named) = &args.holder {
        // The library puts quotes around a foreign value, which the user need not repeat.
        let quoted = format!("\"{named}\"");
        return Ok(if found.value() == Some(&quoted) { quoted } else { named.clone() });
    }

    // The library itself refuses a read lock, and a key without an expiry or of another type.
    if matches!(found.stored(), Some(HolderValue::Foreign(_)))
        && found.details().readers.is_none()
        && found.remaining() != Some(Expiry::Never)
    {
        let what = format!(
            "\"{stored_key}\" was left alone: redquorum did not write its value, so it may be an \
             application's data"
        );
        return Err(Failure::new(Kind::NotRevocable, what).next(
            "check --prefix and the name; if it is another library's lock, read its value with \
             GET, and give that as --holder",
        ));
    }

    // An empty value matches nothing, and the library's error then explains the lock's state.
    Ok(found.value().unwrap_or_default().to_owned())
}

/// The owner that `holder` names, by its own value or by that of its tombstone. `None` for a value
/// that redquorum did not write.
fn owner_named(holder: &str, found: &LockView) -> Option<Owner> {
    let stored = found.nodes().iter().filter_map(|node| node.state.as_ref().ok()?.stored.as_ref());
    let tombstone = { stored }.find(|value| value.whole() == holder).and_then(HolderValue::revoked);
    match tombstone.unwrap_or_else(|| HolderValue::read(holder.as_bytes())) {
        HolderValue::Owner(owner) => Some(owner),
        _ => None,
    }
}

fn show_commands(output: &Output, advice: &str, commands: &[String]) -> Result<(), Failure> {
    output.line(advice)?;
    pasteable(commands).iter().try_for_each(|command| output.line(format!("  {command}")))
}

/// Selects the lock to revoke: the named one, or the semaphore's permit whose value is `--holder`.
async fn choose(
    redlock: &Redlock,
    args: &Args,
    output: &Output,
) -> Result<(String, LockView), Failure> {
    let (lock, permits) =
        tokio::try_join!(LockView::fetch(redlock, &args.key), Permits::fetch(redlock, &args.key))?;
    if let Some(permit) =
        permits.held.iter().find(|permit| permit.lock.value() == args.holder.as_deref())
    {
        return Ok((permit.name.clone(), permit.lock.clone()));
    }

    let is_undecided = lock.value().is_none() && (permits.is_empty() || args.holder.is_some());
    let unknown = permits
        .unknown
        .first()
        .map(|permit| format!("permit \"{}\": {}", permit.name, permit.lock.summary()));
    // Report unreadable permits only if the plain lock could be read. Otherwise the attempt to
    // revoke it gives a more specific error.
    let unread = permits
        .error
        .as_ref()
        .filter(|_| lock.state() == State::Free)
        .map(|error| format!("its permits are not known: {error:#}"));
    if let Some(what) = unknown.or(unread).filter(|_| is_undecided) {
        return Err(Failure::new(Kind::Unknown, what).next("`redquorum doctor` checks each node"));
    }

    let Some(first) = permits.held.first().filter(|_| lock.value().is_none()) else {
        return Ok((args.key.clone(), lock));
    };

    if !output.json {
        output.show_records(&permits.table())?;
    }
    let what = format!("\"{}\" is a semaphore with {}", args.key, permits.summary());
    let failure = match args.holder {
        Some(_) => Failure::new(Kind::HolderChanged, format!("{what}; that holder has no permit")),
        None => Failure::new(Kind::NotRevocable, what),
    };
    Err(failure
        .next(format!("revoke one permit, such as: redquorum revoke {}", shell_quote(&first.name))))
}

/// Commands that free a lock immediately. They are only printed, because only an operator can know
/// that the holder has stopped.
struct Deletion {
    risk: &'static str,
    /// One command per node. None of them deletes the key of a later exclusive holder.
    commands: Vec<String>,
}

impl Deletion {
    fn of(
        endpoints: &[Endpoint],
        key: &str,
        found: &LockView,
        owner: Option<Owner>,
        entries: Option<&LedgerRemoval>,
    ) -> Self {
        let (risk, value) = match found.details().readers {
            Some(_) => (
                "These commands free the lock at once. A writer can then start beside any reader \
                 that is still running:",
                String::from_utf8_lossy(READERS).into_owned(),
            ),
            None => (
                "If the holder is dead, these commands free the lock at once. If it is not, there \
                 can be two holders:",
                String::from_utf8_lossy(TOMBSTONE).into_owned()
                    + &owner.map(Owner::whole).unwrap_or_default(),
            ),
        };
        Self {
            risk,
            commands: endpoints
                .iter()
                .map(|node| node.delete_if(key.as_bytes(), &value, entries))
                .collect(),
        }
    }

    fn show(&self, output: &Output) -> Result<(), Failure> {
        show_commands(output, self.risk, &self.commands)
    }
}
