//! `redquorum doctor`: what is wrong with the nodes, why it matters, and how to mend it.

mod checks;
mod model;
mod node_checks;
mod probe;
mod quorum_checks;
mod report;
mod stream;

use std::time::Duration;

use clap::builder::PossibleValuesParser;
use redquorum::BuildError;

use crate::client::nodes::{connect_observer, probe_nodes};
use crate::config::args::GlobalArgs;
use crate::config::duration::parse_duration;
use crate::config::{Config, RestartDelay, TTL};
use crate::exit::{self, Failure};
use crate::output::Output;
use checks::CHECKS;
use model::{Check, Level, Survey};
use report::{list, show, value};

/// Finds what is wrong with the nodes, why it matters, and how to mend it.
///
/// It prints commands that mend the faults, for you to paste. It changes nothing except the key that names a node, which every
/// client sets, and locks of its own, which it releases.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Exit codes:\n  0 nothing found   1 something to look at   2 something that endangers locks"
)]
pub struct Args {
    /// The TTL of your locks: round trips and timeouts are judged by it [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub ttl: Option<Duration>,

    /// For how long the clocks of the nodes are compared
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1s")]
    pub clocks: Duration,

    /// Looks for these faults only; separate several by commas
    #[arg(long, value_name = "FAULT", value_delimiter = ',', value_parser = faults(), hide_possible_values = true)]
    pub only: Vec<String>,

    /// Leaves out faults that were accepted; separate several by commas
    #[arg(long, value_name = "FAULT", value_delimiter = ',', value_parser = faults(), hide_possible_values = true)]
    pub ignore: Vec<String>,

    /// Lists all faults, and ends
    #[arg(long)]
    pub list: bool,
}

fn faults() -> PossibleValuesParser {
    PossibleValuesParser::new(CHECKS.iter().map(|fault| fault.name))
}

/// What was found wants to be looked at.
const WARNED: u8 = 1;
/// What was found endangers locks.
const ENDANGERED: u8 = 2;

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    if args.list {
        return list(output).map(|()| exit::OK);
    }
    let config = Config::find(global)?;
    let survey = examine(&config, args).await?;
    let is_named = |names: &[String], fault: &Check| names.iter().any(|name| name == fault.name);
    let chosen = || CHECKS.iter().filter(|fault| args.only.is_empty() || is_named(&args.only, fault));
    let (ignored, found): (Vec<_>, Vec<_>) = chosen()
        .flat_map(|fault| (fault.find)(&survey).into_iter().map(move |finding| (fault, finding)))
        .partition(|(fault, _)| is_named(&args.ignore, fault));
    let looked_for = chosen().filter(|fault| !is_named(&args.ignore, fault)).count();
    match output.json {
        true => output.value(&value(&survey, &found, looked_for, ignored.len()))?,
        false => show(output, &survey, &found, looked_for, ignored.len())?,
    }
    Ok(match found.iter().map(|(fault, _)| fault.level).max() {
        Some(Level::Danger) => ENDANGERED,
        Some(Level::Warning) => WARNED,
        Some(Level::Note) | None => exit::OK,
    })
}

async fn examine(config: &Config, args: &Args) -> Result<Survey, Failure> {
    let ttl = args.ttl.or(config.ttl).unwrap_or(TTL);
    // The TTL is the restart delay, too, unless that is given.
    let config = &Config { ttl: Some(ttl), ..config.clone() };
    let looked = async {
        // What the library refuses outright is refused here too, but for what the doctor finds by itself.
        let redlock = match connect_observer(config).await {
            Err(BuildError::DuplicateNode { .. }) => return Ok(Default::default()),
            Err(error) => return Err(Failure::from(error)),
            Ok(redlock) => redlock,
        };
        let probes = probe_nodes(config, &redlock).await;
        redlock.close(Duration::ZERO).await;
        let name = redlock.client_name();
        let (_, lists, prefix) = quorum_checks::parts_of_name(&name).unwrap_or_default();
        let (present, next) =
            lists.split_once('+').map_or((lists, None), |(present, next)| (present, Some(next)));
        Ok((probes, (present.to_owned(), next.map(str::to_owned)), prefix.to_owned()))
    };
    let (probes, lists, short_prefix) = looked.await?;
    let known: Vec<_> = config.every().iter().filter_map(|url| config.endpoint(url)).collect();
    let servers = probe::all(&known, config, args.clocks).await;
    let derived = (ttl / 50).clamp(Duration::from_millis(10), Duration::from_millis(500));
    Ok(Survey {
        endpoints: known,
        servers,
        probes,
        lists,
        short_prefix,
        prefix: config.prefix.clone(),
        ttl,
        reply_timeout: config.reply_timeout.unwrap_or(derived),
        delay_is_off: config.delay == RestartDelay::Off,
    })
}
