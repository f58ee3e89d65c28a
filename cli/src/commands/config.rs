//! `redquorum config`: each setting and where it comes from.

use std::time::Duration;

use redquorum::NodeAddress;

use crate::config::args::GlobalArgs;
use crate::config::duration::Wait;
use crate::config::endpoint::shown_address;
use crate::config::tls::PemFile;
use crate::config::{Config, RestartDelay, TTL};
use crate::exit::Failure;
use crate::output::table::{Table, plain};
use crate::output::{Output, json};

pub fn run(global: &GlobalArgs, output: &Output) -> Result<(), Failure> {
    let config = Config::resolve(global)?;
    config.warn_of_stray_prefix(global.json);
    let settings: Vec<_> = values(&config)
        .into_iter()
        .map(|(setting, value)| {
            let is_off = setting == "restart-delay" && config.delay == RestartDelay::Off;
            json::Setting {
                setting,
                value,
                from: config.origins.describe(if is_off { "no-restart-delay" } else { setting }),
            }
        })
        .collect();
    if output.json {
        return output.value(&settings);
    }
    let mut table = Table::new(&["setting", "value", "from"]);
    for json::Setting { setting, value, from } in &settings {
        table.row([plain(setting), plain(value), plain(from)]);
    }
    output.show_records(&table)
}

fn values(config: &Config) -> Vec<(&'static str, String)> {
    let list =
        |nodes: &[NodeAddress]| nodes.iter().map(shown_address).collect::<Vec<_>>().join(", ");
    let duration = |duration: Duration| format!("{duration:?}");
    let timeout = |timeout: Option<Duration>| timeout.map_or("adaptive".to_owned(), duration);
    let pem = |file: &Option<PemFile>| file.as_ref().map(|file| file.path.display().to_string());

    let ttl = config.ttl.unwrap_or(TTL);
    let wait = match config.wait(Default::default()) {
        Wait::AtMost(limit) => duration(limit),
        Wait::Default => duration(crate::config::WAIT),
        Wait::No => "0".to_owned(),
        Wait::Forever => "forever".to_owned(),
    };
    let delay = config.restart_delay().map_or("off".to_owned(), duration);
    let retry = config
        .retry_delay
        .map_or("20ms to 250ms".to_owned(), |range| range.map(duration).join(" to "));

    vec![
        ("nodes", list(&config.nodes)),
        ("next-nodes", list(&config.next)),
        ("prefix", config.prefix.clone()),
        ("ttl", duration(ttl)),
        ("wait", wait),
        ("restart-delay", delay),
        ("connect-timeout", timeout(config.connect_timeout)),
        ("reply-timeout", timeout(config.reply_timeout)),
        ("retry-delay", retry),
        ("probe-interval", config.probe_interval.map_or("5s".to_owned(), duration)),
        ("no-address-check", config.no_address_check.to_string()),
        ("allow-unusual-prefix", config.allow_unusual_prefix.to_string()),
        ("allow-volatile-records", config.allow_volatile_records.to_string()),
        ("tls-roots", pem(&config.tls.roots).unwrap_or("the system's".to_owned())),
        ("tls-cert", pem(&config.tls.cert).unwrap_or_default()),
        ("tls-key", pem(&config.tls.key).unwrap_or_default()),
        (
            "password-file",
            config
                .password_file
                .as_ref()
                .map(|file| file.path.display().to_string())
                .unwrap_or_default(),
        ),
    ]
}
