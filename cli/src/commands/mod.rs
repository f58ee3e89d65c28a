//! The commands. Each module has its `Args` and its `run`, and imports no other command.

mod acquire;
mod bench;
mod completions;
mod config;
mod demo;
mod doctor;
mod extend;
mod list;
mod man;
mod nodes;
mod release;
mod revoke;
pub mod run;
mod status;
mod watch;

use std::path::PathBuf;

use clap::{CommandFactory, Parser, Subcommand};

use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::exit::{self, Failure};
use crate::output::log::{DIFFERENCES, IGNORED_OPTIONS, SAFETY};
use crate::output::{Output, json};
use crate::runtime::{multi_threaded, single_threaded};

/// A distributed lock on one Redis or Valkey server, or on a majority of several.
///
/// A client holds a lock if it has it on a majority of the nodes. `run` runs a command under a
/// lock, `doctor` finds what is wrong with your nodes, `bench` measures them, and `watch` shows
/// them live.
#[derive(Debug, Parser)]
#[command(
    name = "redquorum",
    version,
    max_term_width = 100,
    after_help = EXAMPLES,
    after_long_help = long_help_trailer()
)]
pub struct Cli {
    #[command(flatten)]
    pub global: GlobalArgs,
    #[command(subcommand)]
    pub command: Command,
}

const EXAMPLES: &str = "\
Examples:
  export REDQUORUM_NODES=redis://a,redis://b,redis://c
  export REDQUORUM_PREFIX=locks:billing:
  redquorum run nightly-report -- ./report.sh
  redquorum status nightly-report
  redquorum doctor

`redquorum --help` has the exit codes, `redquorum help COMMAND` more on each command.";

const MORE_EXAMPLES: &str = "\
Examples:
  export REDQUORUM_NODES=redis://a,redis://b,redis://c
  export REDQUORUM_PREFIX=locks:billing:
  redquorum run report -- ./report.sh    wait for the lock, then run the script
  redquorum run --wait 0 job -- ./job    do not wait
  redquorum status report                who has the lock, and who waits
  redquorum nodes --json | jq .voting    count the voting nodes
  redquorum doctor || exit               is anything wrong with them?
  redquorum bench --html bench.html      measure them, with plots
  redquorum watch report                 see it live

Exit codes:
";

/// The trailer of `--help`: examples and exit codes.
fn long_help_trailer() -> String {
    let codes = crate::exit::CODES.iter().map(|(code, meaning)| format!("  {code:<6} {meaning}"));
    format!("{MORE_EXAMPLES}{}", codes.collect::<Vec<_>>().join("\n"))
}

#[derive(Debug, Subcommand)]
pub enum Command {
    Run(Box<run::Args>),
    Acquire(acquire::Args),
    Extend(extend::Args),
    Release(release::Args),
    Status(status::Args),
    List(list::Args),
    Revoke(revoke::Args),
    Nodes(nodes::Args),
    Doctor(doctor::Args),
    Bench(bench::Args),
    Watch(watch::Args),
    /// Gives a tour of locks, failures and primitives, on in-memory nodes
    Demo {
        /// Uses your nodes. Local proxies inject the faults, so other clients are not affected
        ///
        /// It needs at least three nodes, without TLS. Its keys begin with `redquorum-demo:`, and
        /// are deleted at the end.
        #[arg(long)]
        real: bool,
    },
    /// Shows each setting and its source
    Config,
    /// Prints the JSON Schema of the output of --json
    Schema,
    /// Prints the completions for a shell
    #[command(after_help = "Example:\n  redquorum completions bash > \
                            ~/.local/share/bash-completion/completions/redquorum")]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Prints a manual page
    #[command(after_help = "Examples:\n  redquorum man > redquorum.1 && man ./redquorum.1\n  \
                            redquorum man --all ~/.local/share/man/man1")]
    Man {
        /// Writes the pages of all commands into this folder
        #[arg(long, value_name = "FOLDER")]
        all: Option<PathBuf>,

        /// The command that the page is about [default: redquorum itself]
        command: Option<String>,
    },
}

impl Command {
    /// The library's warnings that are shown even without `--verbose`, identified by the names of
    /// their tracing fields.
    pub fn shown_warnings(&self) -> &'static [&'static str] {
        match self {
            Self::Run(run) if run.quiet => &[],
            Self::Nodes(nodes) if nodes.check => &[],
            // These commands omit the safety warnings. Most create several clients, which would
            // each repeat them, and they would corrupt the screen of `watch`.
            Self::Nodes(_)
            | Self::Doctor(_)
            | Self::Bench(_)
            | Self::Watch(_)
            | Self::Demo { .. } => &[IGNORED_OPTIONS, DIFFERENCES],
            _ => &[SAFETY, IGNORED_OPTIONS, DIFFERENCES],
        }
    }

    pub fn takes_locks(&self) -> bool {
        !matches!(self, Self::Status(_) | Self::List(_) | Self::Revoke(_))
    }

    /// The key of a command that operates on one lock.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Run(run) => Some(&run.key),
            Self::Acquire(acquire) => Some(&acquire.key),
            Self::Status(status) => Some(&status.key),
            Self::Revoke(revoke) => Some(&revoke.key),
            _ => None,
        }
    }
}

pub fn dispatch(cli: &Cli, output: &Output) -> Result<u8, Failure> {
    let global = &cli.global;
    match &cli.command {
        #[cfg(unix)]
        Command::Run(args) => run::run(global, args, output),
        #[cfg(not(unix))]
        Command::Run(_) => {
            Err(Failure::system("`run` needs process groups, which this system does not have"))
        }
        Command::Acquire(args) => single_threaded(acquire::run(global, args, output)),
        Command::Extend(args) => single_threaded(extend::run(global, args, output)),
        Command::Release(args) => single_threaded(release::run(global, args, output)),
        Command::Status(args) => single_threaded(status::run(global, args, output)),
        Command::List(args) => single_threaded(list::run(global, args, output)),
        Command::Revoke(args) => single_threaded(revoke::run(global, args, output)),
        Command::Nodes(args) => single_threaded(nodes::run(global, args, output)),
        Command::Doctor(args) => single_threaded(doctor::run(global, args, output)),
        Command::Bench(args) => multi_threaded(bench::run(global, args, output)),
        Command::Watch(args) => single_threaded(watch::run(global, args, output)),
        Command::Demo { real } => {
            let config = real.then(|| Config::find(global)).transpose()?;
            let nodes: Vec<_> = config
                .iter()
                .flat_map(|config| {
                    let with_endpoint = |node: &redquorum::NodeAddress| {
                        Some((node.clone(), config.endpoint(node)?))
                    };
                    config.nodes.iter().filter_map(with_endpoint)
                })
                .collect();
            multi_threaded(async { Ok(demo::play(&nodes).await) })
        }
        Command::Schema => output.value(&json::schema()).map(|()| exit::OK),
        Command::Config => config::run(global, output).map(|()| exit::OK),
        Command::Completions { shell } => {
            output.raw(&completions::script(Cli::command(), *shell)).map(|()| exit::OK)
        }
        Command::Man { all: Some(folder), .. } => {
            man::write_all(Cli::command(), folder).map(|()| exit::OK)
        }
        Command::Man { command, .. } => {
            output.raw(&man::page(Cli::command(), command.as_deref())?).map(|()| exit::OK)
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn clap_definition_is_consistent() {
        Cli::command().debug_assert();
    }
}
