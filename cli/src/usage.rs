//! Parses the command line, and reports usage errors without showing a password.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};
use redquorum::IntoNode;

use crate::commands::{Cli, Command, run};
use crate::exit::{self, Failure};
use crate::output::format::{escape_controls, may_be_secret};
use crate::output::{Output, Verbosity, print_json_error, stderr};

const NONBLOCK_HINT: &str = "-n is short for --nodes; for the -n of flock, use --nonblock";
const NO_WAIT_HINT: &str = "to fail at once if the lock is held, use --nonblock";
const REVOKE_HINT: &str = "to end a lock by its name, use `redquorum revoke KEY`; `release` takes \
                           the file that `acquire` wrote";
const INTERVAL_HINT: &str =
    "to run a job once in each interval, use --every, as in `--every day`, or --schedule";

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Parses the command line. If that prints help, the version or an error, returns the exit code
/// instead.
pub fn parse_args() -> Result<Cli, u8> {
    let parsed = Cli::command()
        .try_get_matches()
        .and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (mut cli, matches) = parsed
        .map_err(|error| report(with_usage_of_help().try_get_matches().err().unwrap_or(error)))?;
    check_key(&mut cli, &matches).map_err(|failure| {
        Output::new(cli.global.json, Verbosity::Normal, cli.global.color).failure(&failure, None);
        failure.code
    })?;
    Ok(cli)
}

fn check_key(cli: &mut Cli, matches: &clap::ArgMatches) -> Result<(), Failure> {
    if let Command::Run(run) = &mut cli.command {
        let source = matches.subcommand().and_then(|(_, matches)| matches.value_source("key"));
        let found = run.find_key(source == Some(ValueSource::CommandLine));
        found.map_err(
            |failure| if has_argument("-n") { failure.next(NONBLOCK_HINT) } else { failure },
        )?;
    }
    let is_address =
        |key: &str| key.contains("password=") || (key.contains('@') && key.into_node().is_ok());
    let keys: Vec<&str> = match &cli.command {
        Command::Watch(watch) => watch.keys.iter().map(String::as_str).collect(),
        Command::Run(run) => run.keys().collect(),
        command => command.key().into_iter().collect(),
    };

    // Refuse a lock name that looks like an address. An unquoted `--nodes $NODES` can put one
    // there, and lock names are printed and stored, password included.
    if keys.iter().any(|key| is_address(key)) && !cli.global.nodes.is_empty() {
        return Err(Failure::usage("the lock name looks like a node address")
            .next("separate nodes with commas, without spaces"));
    }
    if keys.iter().any(|key| key.contains(['\r', BYTE_ORDER_MARK])) {
        let what = "the lock name has an invisible character, so it would not exclude a client \
                    that has the name without it";
        return Err(Failure::usage(what)
            .next("check the script or its input for Windows line endings and a byte order mark"));
    }
    Ok(())
}

/// The arguments before `--`.
fn arguments() -> impl Iterator<Item = String> {
    std::env::args_os()
        .skip(1)
        .take_while(|arg| arg != "--")
        .map(|arg| arg.to_string_lossy().into_owned())
}

/// Whether `wanted` appears before `--`. Usable before clap has parsed the arguments.
pub fn has_argument(wanted: &str) -> bool {
    arguments().any(|arg| arg == wanted)
}

/// Builds the clap command so that errors show the same usage line as `--help`. By default clap
/// adds the arguments that were given, as flags or variables, which makes them look required.
fn with_usage_of_help() -> clap::Command {
    let mut command = Cli::command();
    command.build();
    for sub in command.get_subcommands_mut() {
        // Strip the "Usage:" title.
        let usage = sub.render_usage().ansi().to_string();
        if let Some((_, usage)) = usage.split_once(' ') {
            *sub = std::mem::take(sub).override_usage(usage.to_owned());
        }
    }
    command.mut_subcommand("run", |run| run.mut_args(shorten_help))
}

/// Restricts `run -h` to [`run::Args::SHORT_HELP`], and keeps the full text for `--help`.
fn shorten_help(flag: clap::Arg) -> clap::Arg {
    let long = flag.get_long_help().or(flag.get_help()).cloned().unwrap_or_default();
    match run::Args::SHORT_HELP.iter().find(|(id, _)| flag.get_id() == id) {
        Some((_, short)) => flag.long_help(long).help(short),
        None => flag.hide_short_help(true),
    }
}

fn report(mut error: clap::Error) -> u8 {
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        let _ = error.print();
        return exit::OK;
    }
    mask_input(&mut error);
    let hint = hint(&error);
    if matches!(hint, Some(INTERVAL_HINT | NO_WAIT_HINT)) {
        // clap would suggest `--once`, with which the job never runs again, or `-- --no-wait`.
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Suggested);
    }
    if has_argument("--json") {
        let text = error.to_string();
        let first_paragraph: Vec<_> =
            text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect();
        let failure = Failure::usage(first_paragraph.join(" ").trim_start_matches("error: "));
        print_json_error(&failure.next(hint.unwrap_or("see `redquorum --help`")), None);
    } else if error.kind() == ErrorKind::MissingSubcommand {
        stderr::enqueue(Cli::command().render_help().to_string().as_bytes());
    } else {
        let _ = error.print();
        if let Some(hint) = hint {
            stderr::enqueue(format!("hint: {hint}\n").as_bytes());
        }
    }
    exit::USAGE
}

/// Hides the argument that an error quotes if it may be a piece of a password, and escapes it
/// otherwise.
fn mask_input(error: &mut clap::Error) {
    let kind = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => ContextKind::InvalidValue,
    };
    let Some(ContextValue::String(input)) = error.get(kind) else { return };
    let is_secret = match kind == ContextKind::InvalidValue && is_value_of_long_option(input, error)
    {
        // A leading `@`, as in `@daily`, cannot be the end of a password.
        true => may_be_secret(input.trim_start_matches('@')),
        false => may_be_secret(input) || may_be_in_split_password(input),
    };
    let shown = if is_secret { "***".to_owned() } else { escape_controls(input) };
    if shown != *input {
        error.insert(kind, ContextValue::String(shown));
        error.remove(ContextKind::Suggested);
    }
}

/// Whether `value` was given to the option that `error` is about, by that option's long name.
fn is_value_of_long_option(value: &str, error: &clap::Error) -> bool {
    let usage = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let option = usage.split(' ').next().unwrap_or_default();
    option.starts_with("--") && joined_arguments(option).contains(&format!("{option}={value}"))
}

/// Whether `word` may be part of an unquoted password that the shell split at spaces. Such a
/// password ends at a later `@`, or follows `pass=` or `password=`.
fn may_be_in_split_password(word: &str) -> bool {
    let mut arguments = joined_arguments("--schedule");
    arguments.retain(|arg| !arg.starts_with("--schedule="));
    let position = arguments.iter().position(|arg| arg == word).unwrap_or(0);
    let is_near_credentials = arguments[position..].iter().any(|arg| arg.contains('@'))
        || arguments.iter().any(|arg| may_be_secret(&arg.replace("://", "").replace('@', "")));
    !word.is_empty() && !word.starts_with("--") && is_near_credentials
}

/// The arguments before `--`, with `option VALUE` written as `option=VALUE`.
fn joined_arguments(option: &str) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    for arg in arguments() {
        match joined.last_mut().filter(|last| *last == option) {
            Some(last) => *last = format!("{option}={arg}"),
            None => joined.push(arg),
        }
    }
    joined
}

fn hint(error: &clap::Error) -> Option<&'static str> {
    let is_about = |flag| {
        error.get(ContextKind::InvalidArg).is_some_and(|arg| arg.to_string().starts_with(flag))
    };
    if is_about("--nodes") && has_argument("-n") {
        Some(NONBLOCK_HINT)
    } else if is_about("--once-") || is_about("--once_") {
        Some(INTERVAL_HINT)
    } else if is_about("--no-wait") || is_about("--nowait") || is_about("--no-block") {
        Some(NO_WAIT_HINT)
    } else if tries_to_unlock() {
        Some(REVOKE_HINT)
    } else if has_argument("run") && !std::env::args_os().any(|arg| arg == "--") {
        Some("the command goes after two dashes: redquorum run KEY -- COMMAND")
    } else {
        None
    }
}

/// Whether the subcommand is `release`, or `unlock`, which does not exist.
fn tries_to_unlock() -> bool {
    let cli = Cli::command();
    let subcommand = arguments().find(|arg| arg == "unlock" || cli.find_subcommand(arg).is_some());
    matches!(subcommand.as_deref(), Some("unlock" | "release"))
}
