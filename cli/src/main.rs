//! The `redquorum` CLI, built on the public API of the library.
//!
//! Imports point one way: `commands`, `client`, `config`, `output`, `exit`.

// Some exit codes and events belong to `run`, which needs Unix.
#![cfg_attr(not(unix), allow(dead_code))]

mod client;
mod commands;
mod config;
mod exit;
mod output;
mod peer_credentials;
mod proxy;
mod runtime;
#[cfg(unix)]
mod signals;
mod usage;

use std::process::ExitCode;
use std::time::Duration;

use crate::commands::{Command, dispatch};
use crate::exit::{Failure, Kind};
use crate::output::{Output, Verbosity, stderr};

// Only the slow suite uses these. Without it, cargo would report them as unused.
#[cfg(test)]
use {boon as _, harness as _, metrics_exporter_prometheus as _};

/// How long to wait at exit for queued messages to reach stderr. No lock is held by then.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    #[cfg(unix)]
    signals::startup::block();
    // Node addresses contain passwords, so disable core dumps. The setting does not survive `exec`,
    // so commands are unaffected.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
    if usage::has_argument("--json") {
        stderr::in_json();
    }
    std::panic::set_hook(Box::new(|panic| {
        let text = format!("internal error, please report it: {panic}");
        match usage::has_argument("--json") {
            true => output::print_json_error(&Failure::new(Kind::Internal, text), None),
            false => stderr::enqueue(format!("redquorum: {text}\n").as_bytes()),
        }
    }));
    let code = std::panic::catch_unwind(parse_and_run).unwrap_or(exit::INTERNAL);
    stderr::flush(FLUSH_TIMEOUT);
    #[cfg(unix)]
    signals::ctrl_c::reraise(code);
    ExitCode::from(code)
}

fn parse_and_run() -> u8 {
    // `run` starts this executable as its watchdog and launcher, which are not subcommands.
    #[cfg(unix)]
    if let Some(code) = std::env::args_os().nth(1).and_then(|name| commands::run::run_helper(&name))
    {
        return code;
    }

    let cli = match usage::parse_args() {
        Ok(cli) => cli,
        Err(code) => return code,
    };

    redquorum::BuilderOption::rename_all(output::format::flag_name);
    let global = &cli.global;
    let verbosity = match (&cli.command, global.verbose) {
        (Command::Run(run), _) if run.quiet => Verbosity::Quiet,
        (_, 0) => Verbosity::Normal,
        _ => Verbosity::Verbose,
    };
    let output = Output::new(global.json, verbosity, global.color);
    output::log::init(
        global.json,
        global.verbose,
        cli.command.shown_warnings(),
        cli.command.takes_locks(),
    );

    dispatch(&cli, &output).unwrap_or_else(|failure| {
        output.failure(&failure, cli.command.key());
        failure.code
    })
}
