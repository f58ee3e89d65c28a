//! `redquorum config`: each setting and where it comes from.

use std::time::Duration;

use serde_json::json;

use crate::config::args::GlobalArgs;
use crate::config::duration::Wait;
use crate::config::endpoint::Endpoint;
use crate::config::file::ConfigFile;
use crate::config::{Config, RestartDelay, TTL};
use crate::exit::Failure;
use crate::output::Output;
use crate::output::table::{Table, plain};

/// `redquorum config`: each setting and its source. Of the nodes no passwords.
pub fn run(global: &GlobalArgs, output: &Output) -> Result<(), Failure> {
    let (path, file) = ConfigFile::find(global)?;
    let config = Config::of(global, file.clone())?;
    let path = path.map_or_else(String::new, |path| path.display().to_string());
    // A flag is stronger than the environment, from which the parser takes the same value.
    let given = |flag: &'static str, name: &str, same: &dyn Fn(&str) -> bool| match std::env::var(name) {
        Ok(value) if same(&value) => name.to_owned(),
        _ => flag.to_owned(),
    };
    let source = |flag: Option<String>, in_file: bool| {
        flag.unwrap_or_else(|| if in_file { path.clone() } else { "default".to_owned() })
    };
    let flag = |is_given: bool, name: &str| is_given.then(|| name.to_owned());
    let known = |time: Option<Duration>, otherwise: &str| {
        time.map_or(otherwise.to_owned(), |time| format!("{time:?}"))
    };
    let names = |urls: &[String]| {
        let names = urls.iter().map(|url| Endpoint::of(url).map_or("?".to_owned(), |endpoint| endpoint.name));
        names.collect::<Vec<_>>().join(", ")
    };
    let of_next = (!global.next_nodes.is_empty())
        .then(|| given("--next-nodes", "REDQUORUM_NEXT_NODES", &|value| global.next_nodes == [value]));
    let of_nodes = (!global.nodes.is_empty())
        .then(|| given("--nodes", "REDQUORUM_NODES", &|value| global.nodes == [value]));
    let of_prefix =
        global.prefix.as_ref().map(|prefix| given("--prefix", "REDQUORUM_PREFIX", &|value| prefix == value));
    let of_roots = global
        .tls_roots
        .as_ref()
        .map(|path| given("--tls-roots", "REDQUORUM_TLS_ROOTS", &|value| path.as_os_str() == value));
    let wait = match config.wait(None) {
        Wait::AtMost(time) => format!("{time:?}"),
        Wait::No => "0".to_owned(),
        Wait::Forever => "forever".to_owned(),
    };
    let ttl = config.ttl.unwrap_or(TTL);
    let (delay, flag_of_delay) = match config.delay {
        RestartDelay::Off => ("off".to_owned(), "--no-restart-delay"),
        RestartDelay::Of(time) => (format!("{time:?}"), "--restart-delay"),
        RestartDelay::Default => (format!("{ttl:?}"), "--restart-delay"),
    };
    let delay_in_file = file.no_restart_delay || file.restart_delay.is_some();
    let delay_given = global.no_restart_delay || global.restart_delay.is_some();
    let settings = [
        ("nodes", names(&config.urls), source(of_nodes, !file.nodes.is_empty())),
        ("next-nodes", names(&config.next), source(of_next, !config.next.is_empty())),
        ("prefix", config.prefix.clone(), source(of_prefix, file.prefix.is_some())),
        ("ttl", format!("{ttl:?}"), source(None, file.ttl.is_some())),
        ("wait", wait, source(None, file.wait.is_some())),
        ("restart-delay", delay, source(flag(delay_given, flag_of_delay), delay_in_file)),
        (
            "connect-timeout",
            known(config.connect_timeout, "1s"),
            source(
                flag(global.connect_timeout.is_some(), "--connect-timeout"),
                file.connect_timeout.is_some(),
            ),
        ),
        (
            "reply-timeout",
            known(config.reply_timeout, "a fiftieth of the TTL, 10ms to 500ms"),
            source(flag(global.reply_timeout.is_some(), "--reply-timeout"), file.reply_timeout.is_some()),
        ),
        (
            "retry-delay",
            config
                .retry_delay
                .map_or("20ms to 250ms".to_owned(), |[least, most]| format!("{least:?} to {most:?}")),
            source(None, file.retry_delay.is_some()),
        ),
        (
            "tls-roots",
            config.roots.as_ref().map_or("the system's".to_owned(), |roots| roots.path.display().to_string()),
            source(of_roots, file.tls_roots.is_some()),
        ),
    ];
    if output.json {
        let settings = settings
            .iter()
            .map(|(name, value, source)| json!({ "setting": name, "value": value, "from": source }));
        return output.value(&settings.collect());
    }
    let mut table = Table::new(&["setting", "value", "from"]);
    settings
        .into_iter()
        .for_each(|(name, value, source)| table.row([name.to_owned(), value, source].map(plain)));
    output.show(&table)
}
