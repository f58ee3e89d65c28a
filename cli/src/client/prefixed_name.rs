//! The note on a lock's name that already begins with the prefix.
//!
//! Errors and logs show names with their prefix, so a pasted one gets it twice. Such a name can
//! also be legitimate, so it is used as it is.

use crate::config::Config;
use crate::output::json::Event;
use crate::output::{Output, Verbosity};

/// The rest of the name, if it begins with the prefix.
pub fn without_prefix<'a>(config: &Config, name: &'a str) -> Option<&'a str> {
    if config.prefix.is_empty() {
        return None;
    }
    name.strip_prefix(&config.prefix).filter(|rest| !rest.is_empty())
}

/// Prints the note if it applies. `--quiet` hides it, since cron would mail it after each run.
pub fn note_prefixed_name(config: &Config, name: &str, output: &Output) {
    let Some(rest) = without_prefix(config, name) else { return };
    if output.verbosity == Verbosity::Quiet && !output.json {
        return;
    }

    let prefix = &config.prefix;
    let text = format!(
        "note: \"{name}\" already begins with the prefix \"{prefix}\", so its key is \
         \"{prefix}{name}\". If you copied it from an error or a log, write \"{rest}\""
    );
    output.remark(&Event::WARNING, Some(name), &text);
}
