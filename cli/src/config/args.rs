//! Flags and environment variables that all commands share.

use std::path::PathBuf;
use std::time::Duration;

use clap::ArgAction;

use super::duration::parse_duration;
use crate::output::style::Colours;

/// The nodes, and how to talk to them and to people.
#[derive(clap::Args, Clone, Debug)]
pub struct GlobalArgs {
    /// The nodes: URLs such as redis://[user:password@]host[:port][/db], with commas between them, or one in each --nodes.
    /// Every user of this machine sees a password in a flag: use REDQUORUM_NODES or a file for it
    #[arg(
        short, long, global = true, env = "REDQUORUM_NODES", hide_env_values = true, value_name = "URL,…",
        action = ArgAction::Append, help_heading = "Nodes"
    )]
    pub nodes: Vec<String>,

    /// The nodes that are to replace them, while the nodes are being changed: then a lock needs a majority of each list. See
    /// docs/operations.md for the order in which all clients get them
    #[arg(
        long, global = true, env = "REDQUORUM_NEXT_NODES", hide_env_values = true, value_name = "URL,…",
        action = ArgAction::Append, help_heading = "Nodes"
    )]
    pub next_nodes: Vec<String>,

    /// Takes locks even if all other clients use other nodes. Without it, such a command ends with an error
    #[arg(long, global = true, help_heading = "Nodes")]
    pub allow_other_lists: bool,

    /// A configuration file, instead of the user's or the system's
    #[arg(long, global = true, env = "REDQUORUM_CONFIG", value_name = "FILE", help_heading = "Nodes")]
    pub config: Option<PathBuf>,

    /// What stands before every key on the servers
    #[arg(long, global = true, env = "REDQUORUM_PREFIX", value_name = "TEXT", help_heading = "Nodes")]
    pub prefix: Option<String>,

    /// How long a node that lost its memory does not vote. Use the longest TTL of all clients, and the same for all of them
    /// [default: the TTL]
    #[arg(long, alias = "restart-guard", global = true, value_name = "TIME", value_parser = parse_duration, help_heading = "Nodes")]
    pub restart_delay: Option<Duration>,

    /// Lets nodes vote at once. Only for new nodes that hold no locks: a node that restarts empty may give a held lock to a
    /// second client
    #[arg(
        long,
        alias = "no-restart-guard",
        global = true,
        conflicts_with = "restart_delay",
        help_heading = "Nodes"
    )]
    pub no_restart_delay: bool,

    /// How long an attempt to connect may take [default: 1s]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration, help_heading = "Nodes")]
    pub connect_timeout: Option<Duration>,

    /// How long one round waits for replies [default: a fiftieth of the TTL, 10ms to 500ms]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration, help_heading = "Nodes")]
    pub reply_timeout: Option<Duration>,

    /// Root certificates for rediss:// addresses, as a PEM file [default: the system's]
    #[arg(long, global = true, env = "REDQUORUM_TLS_ROOTS", value_name = "FILE", help_heading = "Nodes")]
    pub tls_roots: Option<PathBuf>,

    /// For machines: JSON on standard output, remarks and errors as lines of JSON on standard error
    #[arg(long, global = true, help_heading = "Output")]
    pub json: bool,

    /// When to use colours
    #[arg(long, global = true, value_enum, default_value_t, value_name = "WHEN", help_heading = "Output")]
    pub color: Colours,

    /// Says what the library does, on standard error; twice for more. RUST_LOG sets it more finely
    #[arg(short, long, global = true, action = ArgAction::Count, help_heading = "Output")]
    pub verbose: u8,
}
