//! The `redquorum` CLI, built on the public API of the library.
//!
//! Imports point one way: `commands`, `client`, `config`, `output`, `exit`.

mod client;
mod commands;
mod config;
mod exit;
mod output;
mod peer_credentials;
mod runtime;
#[cfg(unix)]
mod signals;

use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};
use serde_json::Value;

use crate::commands::{Cli, Command, dispatch};
use crate::exit::Failure;
use crate::output::{Output, Verbosity, stderr};

/// How long the end waits for standard error to be read. No lock is held then.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    #[cfg(unix)]
    signals::startup::block();
    // The addresses of nodes contain passwords, so this process leaves no core dump. Its children may.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
    if wants_json() {
        stderr::in_json();
    }
    std::panic::set_hook(Box::new(|panic| {
        let text = format!("a flaw of the tool itself, please report it: {panic}");
        match wants_json() {
            true => output::print_json_error(&Failure::new(exit::INTERNAL, "flaw", text), None),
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
    // Not one of the commands: `run` starts itself so.
    #[cfg(unix)]
    if let Some(code) = std::env::args_os().nth(1).and_then(|name| commands::run::run_helper(&name)) {
        return code;
    }
    let parsed =
        Cli::parser().try_get_matches().and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (mut cli, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return report_usage(&with_usage_of_help().try_get_matches().err().unwrap_or(error)),
    };
    let found = match &mut cli.command {
        Command::Run(run) => {
            let given = matches.subcommand().and_then(|(_, matches)| matches.value_source("key"));
            run.find_key(given == Some(ValueSource::CommandLine))
        }
        _ => Ok(()),
    };
    let global = &cli.global;
    let verbosity = match (&cli.command, global.verbose) {
        (Command::Run(run), _) if run.quiet => Verbosity::Quiet,
        (_, 0) => Verbosity::Normal,
        _ => Verbosity::Verbose,
    };
    let output = Output::new(global.json, verbosity, global.color);
    log(global.verbose, &output);
    found.and_then(|()| dispatch(&cli, &output)).unwrap_or_else(|failure| {
        output.failure(&failure, cli.command.key());
        failure.code
    })
}

/// The command line, where errors show a command's usage as its help does. Else whatever was given beside what is missing, in a
/// flag or in the environment, would look as if it were required.
fn with_usage_of_help() -> clap::Command {
    let mut command = Cli::parser();
    command.build();
    for sub in command.get_subcommands_mut() {
        // The title is one word.
        let usage = sub.render_usage().ansi().to_string();
        if let Some((_, usage)) = usage.split_once(' ') {
            *sub = std::mem::take(sub).override_usage(usage.to_owned());
        }
    }
    command
}

/// Whether the caller is a machine, as far as that is known before the call is understood.
fn wants_json() -> bool {
    std::env::args_os().take_while(|arg| arg != "--").any(|arg| arg == "--json")
}

/// What the parser has to say: help, the version, or what is wrong with the call.
fn report_usage(error: &clap::Error) -> u8 {
    let wrong = !matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    if wrong && wants_json() {
        let text = error.to_string();
        // What is missing stands in lines of its own.
        let what: Vec<_> = text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect();
        let what = what.join(" ");
        let what = what.trim_start_matches("error: ");
        output::print_json_error(&Failure::usage(what).next("see `redquorum --help`"), None);
    } else if error.kind() == ErrorKind::MissingSubcommand {
        // Who calls it by its name alone wants to know what it can do.
        stderr::enqueue(Cli::command().render_help().to_string().as_bytes());
    } else {
        // A reader that has gone needs no help.
        let _ = error.print();
        let mut args = std::env::args_os().skip_while(|arg| arg != "run");
        if error.kind() == ErrorKind::UnknownArgument && args.next().is_some() && !args.any(|arg| arg == "--")
        {
            stderr::enqueue(b"The command stands after two dashes: redquorum run KEY -- COMMAND\n");
        }
    }
    if wrong { exit::USAGE } else { exit::OK }
}

/// Shows what the library says of itself, if that is asked for.
fn log(verbose: u8, output: &Output) {
    let asked = std::env::var("RUST_LOG").ok().filter(|asked| !asked.is_empty());
    let filter = match (verbose, asked) {
        (0, None) => return,
        (0, Some(asked)) => asked,
        (1, _) => "redquorum=info".to_owned(),
        (2, _) => "redquorum=debug".to_owned(),
        _ => "trace".to_owned(),
    };
    // The other parser prints what it does not understand, and panics if it cannot print.
    match tracing_subscriber::EnvFilter::builder().parse(filter) {
        Ok(filter) => {
            let is_json = output.json;
            let log = move || stderr::Log { is_json };
            let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(log).with_ansi(false);
            // An event has its time already.
            let _ = match is_json {
                true => lines.without_time().try_init(),
                false => lines.try_init(),
            };
        }
        Err(error) => {
            output.remark("not_logged", &format!("RUST_LOG is not understood: {error}"), Value::Null)
        }
    }
}
