//! Hides the variables with node addresses, which may contain passwords, from the command of `run`.
//!
//! A nested `redquorum` would then fall back to the configuration file, and could lock other nodes
//! than the same call does outside. So `run` leaves a digest of its nodes, which that call checks.

use std::hash::{DefaultHasher, Hash, Hasher};

use redquorum::NodeAddress;
use redquorum::shared_settings::HIDDEN_NODES;

use super::Config;
use super::args::GlobalArgs;
use super::sources::Source;
use crate::exit::Failure;

const VARIABLES: [&str; 2] = ["REDQUORUM_NODES", "REDQUORUM_NEXT_NODES"];

/// The changes to the command's environment. `None` removes a variable.
pub fn hide_nodes(config: &Config) -> Vec<(&'static str, Option<String>)> {
    let mut changes = VARIABLES.map(|name| (name, None)).to_vec();
    let is_set = |name: &&str| std::env::var(name).is_ok_and(|list| !list.trim().is_empty());
    if VARIABLES.iter().any(is_set) {
        changes.push((HIDDEN_NODES, Some(digest(config))));
    }
    changes
}

/// Fails if the file's nodes have taken the place of others that an enclosing `run` has hidden.
/// A call with `--config` has chosen that file itself.
pub fn refuse_fallback(config: &Config, global: &GlobalArgs) -> Result<(), Failure> {
    let Ok(hidden) = std::env::var(HIDDEN_NODES) else { return Ok(()) };
    let is_fallback = config.origins.of("nodes") == Source::File && global.config.is_none();
    if !is_fallback || hidden == digest(config) {
        return Ok(());
    }

    let what = format!(
        "the `redquorum run` around this call has hidden REDQUORUM_NODES, and {} has other nodes: \
         a lock there would not exclude the clients that use the variable",
        config.origins.describe("nodes")
    );
    Err(Failure::config(what)
        .next("give the outer `run` --pass-nodes; to use the file's nodes, name it with --config"))
}

/// Identifies both lists, whatever their order and their credentials.
fn digest(config: &Config) -> String {
    let mut hasher = DefaultHasher::new();
    for list in [&config.nodes, &config.next] {
        let mut names: Vec<_> = list.iter().map(NodeAddress::to_string).collect();
        names.sort();
        names.hash(&mut hasher);
    }
    format!("{:016x}", hasher.finish())
}
