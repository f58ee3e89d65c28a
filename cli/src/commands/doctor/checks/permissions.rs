//! Checks of the commands, keys and channels that a server lets the address's user use.
//!
//! No finding has a command. How to save a rule depends on where the user is defined, so the steps
//! stand once, in the manual.

use redquorum::{Denial, NodeFault, ServerMessage, lost_features};

use super::each::{each_node, each_server};
use crate::commands::doctor::fix::{Fix, Note};
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::{ServerInfo, is_denial, is_unknown, stops_writes};
use crate::commands::doctor::survey::Survey;
use crate::config::endpoint::Endpoint;

/// The commands without which no lock can be acquired or released.
const LOCK_COMMANDS: [&str; 7] = ["SET", "GET", "DEL", "PEXPIRE", "PTTL", "EVAL", "EVALSHA"];

/// Those of [`LOCK_COMMANDS`] that are needed only by scripts.
const SCRIPT_COMMANDS: [&str; 6] = ["GET", "DEL", "PEXPIRE", "PTTL", "EVAL", "EVALSHA"];

/// A command, and the error with which the server has refused it.
type Refusal = (&'static str, ServerMessage);

/// The rejected commands, except for transient errors and `CONFIG GET`, which locks do not need.
fn refused(server: &ServerInfo) -> Vec<&Refusal> {
    let all = server.refused.iter();
    all.filter(|(name, why)| *name != "CONFIG GET" && !stops_writes(why)).collect()
}

fn uses_native_commands(survey: &Survey, index: usize) -> bool {
    survey.probes.get(index).is_some_and(|node| node.uses_native_commands)
}

/// Whether the server rejects a command that locks need. Commands used only by scripts do not count
/// if native commands replace the scripts.
fn refuses_locks(survey: &Survey, index: usize, server: &ServerInfo) -> bool {
    let replaced = uses_native_commands(survey, index);
    let needed = |name: &str| {
        LOCK_COMMANDS.contains(&name) && !(replaced && SCRIPT_COMMANDS.contains(&name))
    };
    refused(server).iter().any(|(name, _)| needed(name))
}

fn renamed_command_fix() -> Fix {
    Fix::advise(
        "if a rename-command line of the server's configuration hides it, remove that line, and \
         restart the server. Every client that its ACL allows can then use the command",
    )
    .note(Note::Restart)
}

/// Names the ACL rules that the address's user lacks, and where the manual has the steps.
fn add_rules(endpoint: &Endpoint, rules: &[String]) -> String {
    format!(
        "add {} to the ACL rule of {}. \"Change a rule\" in docs/acl.md has the steps",
        rules.join(" "),
        endpoint.shown_user()
    )
}

/// Escapes the characters by which an ACL pattern would match more than `text`.
fn escape_glob(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if "*?[]\\".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Describes commands that do not exist or that an ACL denies. `None` if there are none.
fn describe(prefix: &str, endpoint: &Endpoint, refused: &[&Refusal]) -> Option<Finding> {
    let (_, first_error) = refused.first()?;
    if is_unknown(first_error) {
        let names: Vec<_> = refused.iter().map(|(name, _)| *name).collect();
        let what = format!("refuses {}: {first_error}", names.join(", "));
        return Some(Finding::new(what, renamed_command_fix()));
    }

    // If the error is about a key or a channel, the command itself is permitted.
    let mut denies_keys = false;
    let mut channel_commands = Vec::new();
    let mut commands = Vec::new();
    for (name, why) in refused {
        match why.fault() {
            NodeFault::Denied(Denial::Key) => denies_keys = true,
            NodeFault::Denied(Denial::Channel) => channel_commands.push(*name),
            _ => commands.push(*name),
        }
    }

    let to_rule = |name: &&str| format!("+{}", name.to_lowercase().replace(' ', "|"));
    let mut rules: Vec<_> = commands.iter().map(to_rule).collect();
    if !channel_commands.is_empty() {
        rules.push(format!("&{}redquorum:wake:*", escape_glob(prefix)));
    }
    if denies_keys {
        return Some(denied_keys(prefix, endpoint, rules));
    }

    let mut denied: Vec<_> = commands.into_iter().map(str::to_owned).collect();
    if !channel_commands.is_empty() {
        let names = channel_commands.join(" and ");
        denied.push(format!("{names} on the channels {prefix}redquorum:wake:*"));
    }
    let what = format!("refuses {} to {}", denied.join(", "), endpoint.shown_user());
    Some(Finding::new(what, Fix::advise(add_rules(endpoint, &rules))))
}

/// The usual cause is a forgotten or mistyped `--prefix`. `other_rules` are what else the user
/// lacks.
fn denied_keys(prefix: &str, endpoint: &Endpoint, other_rules: Vec<String>) -> Finding {
    const WHY: &str = "a lock's key begins with the prefix, and an ACL rule usually allows only \
                       that prefix";
    let user = endpoint.shown_user();

    if prefix.is_empty() {
        let what = format!("denies {user} access to keys, and doctor has no --prefix");
        let advice = "run doctor again with your service's --prefix. If the locks have none, this \
                      user needs ~redquorum:* beside the locks' own keys. The rule ~* has those, \
                      but opens every key on the server to it";
        return Finding::new(what, Fix::advise(advice)).because(WHY);
    }

    let rules = [vec![format!("~{}*", escape_glob(prefix))], other_rules].concat();
    let fix = Fix::advise(format!(
        "check that --prefix is your service's prefix. Only if it is, {}",
        add_rules(endpoint, &rules)
    ));
    let what = format!("denies {user} access to keys under the prefix \"{prefix}\"");
    Finding::new(what, fix).because(WHY)
}

/// Reports all rejected commands in one finding, since a single missing permission may explain
/// them.
pub fn lock_command_refused(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |index, endpoint, server| {
        // A replica always rejects `WAIT`, but checks the ACL permission first, so a permission
        // error is meaningful there too.
        let wait = server
            .wait_error
            .clone()
            .filter(|why| is_denial(why) && survey.confirm(index) > Some(0));
        let wait = wait.map(|why| ("WAIT", why));

        let mut all =
            if refuses_locks(survey, index, server) { refused(server) } else { Vec::new() };
        all.extend(&wait);
        describe(&survey.prefix, endpoint, &all)
    })
}

pub fn queue_command_refused(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |index, endpoint, server| {
        if refuses_locks(survey, index, server) {
            return None;
        }
        let mut others = refused(server);
        others.retain(|(name, _)| !LOCK_COMMANDS.contains(name));

        let finding = describe(&survey.prefix, endpoint, &others)?;
        let names: Vec<_> = others.iter().map(|(name, _)| *name).collect();
        Some(finding.because(format!("without that, clients lose {}", lost_features(&names))))
    })
}

pub fn no_scripts(survey: &Survey) -> Vec<Finding> {
    each_node(survey, |index, endpoint, server| {
        if !uses_native_commands(survey, index) {
            return None;
        }
        let mut scripted = refused(server);
        scripted.retain(|(name, _)| SCRIPT_COMMANDS.contains(name));

        let finding = describe(&survey.prefix, endpoint, &scripted);
        Some(finding.unwrap_or_else(|| {
            let advice = format!("let {} run EVAL and EVALSHA", endpoint.shown_user());
            Finding::new("does not run Lua scripts", Fix::advise(advice))
        }))
    })
}

/// Skips RESP2-only servers, which `no-wake-up` reports.
pub fn no_tracking(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, endpoint, server| {
        let why = server.tracking_error.as_ref().filter(|_| server.speaks_resp3)?;
        if let Some(("Kvrocks", _)) = server.as_read_by_clients().product() {
            let advice = "Kvrocks has no such command, so pass --ignore no-tracking";
            return Some(Finding::new("is Kvrocks, without CLIENT TRACKING", Fix::advise(advice)));
        }

        let fix = if is_unknown(why) {
            renamed_command_fix()
        } else {
            let rules = ["+client|tracking", "+client|caching"].map(str::to_owned);
            Fix::advise(add_rules(endpoint, &rules))
        };
        Some(Finding::new(format!("refuses CLIENT TRACKING or CLIENT CACHING: {why}"), fix))
    })
}

pub fn reveals_password(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, endpoint, server| {
        // It is harmless that the default user can read `requirepass`, since that is its own
        // password.
        if !server.reveals_password || endpoint.user() == "default" {
            return None;
        }

        let user = endpoint.shown_user();
        let what =
            format!("lets {user} read the default user's password, with CONFIG GET requirepass");
        let advice = "take +config|get from this user, or replace requirepass by a rule for the \
                      default user. \"The default user\" in docs/acl.md has both ways";
        Some(Finding::new(what, Fix::advise(advice)))
    })
}
