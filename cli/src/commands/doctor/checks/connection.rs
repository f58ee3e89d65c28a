//! Checks of whether, and how well, clients can connect to a node.

use std::time::Duration;

use redquorum::{NodeFault, cure_for};

use super::each::{each_node, each_server};
use crate::commands::doctor::change::Setting;
use crate::commands::doctor::fix::{Fix, Note};
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::{ProbeError, rejects_connections};
use crate::commands::doctor::survey::Survey;
use crate::output::format::time;

/// The library's default probe interval, and therefore the longest time that a connection stays
/// idle.
const PROBE_INTERVAL_SECS: u64 = 5;

/// For a server that replies to one command, and not to the next.
const STALLED: &str = "the cause is not known. The server may hang or be overloaded, or the \
                       network may drop large packets: check the MTU of any VPN or tunnel";

/// The library's cure for an error of a running server, or else a general one.
pub fn advice_on_refusal(fault: NodeFault) -> String {
    let general = "fix the cause that the server names; its log may have details";
    cure_for(fault).unwrap_or_else(|| general.to_owned())
}

pub fn unreachable(survey: &Survey) -> Vec<Finding> {
    let found = survey.servers.iter().enumerate().filter_map(|(index, server)| {
        let error = server.error.as_ref()?;
        let (mut why, mut fault) = match error {
            ProbeError::Unreachable(why) => (why, NodeFault::Other),
            ProbeError::Rejected(why, fault) => (why, *fault),
            ProbeError::Stalled(what) => {
                return Some(Finding::new(what, Fix::advise(STALLED)).on(index));
            }
            ProbeError::Denied(_) | ProbeError::NoPrimary(_) => return None,
        };

        let has_replied = matches!(error, ProbeError::Rejected(..));
        // Without a reply, prefer the library's error, which is more specific for some failures
        // such as TLS.
        if !has_replied
            && let Some(node) = survey.probes.get(index)
            && let Some(connect_error) = &node.connect_error
        {
            why = connect_error;
            fault = node.fault.unwrap_or(fault);
        }

        if has_replied || rejects_connections(fault) {
            let fix = Fix::advise(advice_on_refusal(fault));
            return Some(Finding::new(format!("rejects connections: {why}"), fix).on(index));
        }

        let advice = cure_for(fault).unwrap_or_else(|| {
            "start the server, or check the address, the firewall and the route".to_owned()
        });
        let why = why.strip_suffix(&format!(" ({advice})")).unwrap_or(why);
        Some(Finding::new(format!("cannot be reached: {why}"), Fix::advise(advice)).on(index))
    });
    found.collect()
}

pub fn denied(survey: &Survey) -> Vec<Finding> {
    let all = survey.endpoints.iter().zip(&survey.servers).enumerate();
    let found = all.filter_map(|(index, (endpoint, server))| {
        let Some(ProbeError::Denied(why)) = &server.error else { return None };
        if endpoint.info.redis_settings().password().is_none() {
            let advice = "write the password after a colon, as in redis://:password@host or \
                          redis://user:password@host, or give a --password-file";
            let what = if endpoint.has_lone_user() {
                "refuses the address's user, who is unknown, is disabled or needs a password"
            } else {
                "demands a login (NOAUTH), and doctor was given no password"
            };
            return Some(Finding::new(what, Fix::advise(advice)).on(index));
        }

        let what = format!("refuses the login of {}: {why}", endpoint.shown_user());
        let advice = "correct the user and the password in the address \
                      (redis://user:password@host), or in your --password-file";
        let advice = endpoint.password_advice().unwrap_or(advice);
        Some(Finding::new(what, Fix::advise(advice)).on(index))
    });
    found.collect()
}

pub fn several_servers(survey: &Survey) -> Vec<Finding> {
    each_node(survey, |_, _, server| {
        if server.is_one_of_several != Some(true) {
            return None;
        }
        let advice = "replace this address by one address for each independent server, or by one \
                      that always leads to the primary";
        let what = "leads to several servers, as behind a load balancer";
        Some(Finding::new(what, Fix::advise(advice).changes_nodes()))
    })
}

pub fn reply_timeout(survey: &Survey) -> Vec<Finding> {
    each_node(survey, |_, _, server| {
        let took = server.round_trip.filter(|took| *took > survey.reply_timeout)?;
        let what = format!(
            "replies after {}, but these settings need a reply within {}",
            time(took),
            time(survey.reply_timeout)
        );

        let wanted = Duration::from_millis(
            u64::try_from(took.as_millis()).unwrap_or(u64::MAX).saturating_mul(3) + 1,
        );
        let advice = format!(
            "use a nearer node. Or set --reply-timeout {wanted:?}, with a TTL of {:?} or more",
            wanted * 10
        );
        Some(Finding::new(what, Fix::advise(advice).changes_nodes().raises_ttl()))
    })
}

pub fn no_wake_up(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        if server.speaks_resp3 {
            return None;
        }
        let advice = "if a rename-command line of the server's configuration names HELLO, remove \
                      it, and restart the server. If a proxy refuses HELLO, connect without it";
        let what = "does not accept HELLO 3, so clients use RESP2";
        Some(Finding::new(what, Fix::advise(advice).note(Note::Restart)))
    })
}

pub fn few_clients_left(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, endpoint, server| {
        let now = server.field_number("connected_clients")?;
        let max_clients = server.setting_number("maxclients")?;
        if now * 10 < max_clients * 8 {
            return None;
        }

        // Only double the limit, since a larger one may exceed the server's open-file limit.
        let fix = Fix::advise("close unused connections, or raise maxclients")
            .configure(endpoint, server, Setting::MaxClients(max_clients * 2))
            .and("if the server refuses that, raise its limit of open files, and restart it")
            .note(Note::Restart);
        Some(Finding::new(format!("has {now} connections, and maxclients {max_clients}"), fix))
    })
}

pub fn idle_timeout(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, endpoint, server| {
        let seconds = server.setting_number("timeout")?;
        if !(1..=PROBE_INTERVAL_SECS).contains(&seconds) {
            return None;
        }
        let fix = Fix::advise(format!("set timeout to more than {PROBE_INTERVAL_SECS} seconds"))
            .configure(endpoint, server, Setting::IdleTimeout { seconds: 60 });
        Some(Finding::new(format!("has timeout {seconds}"), fix))
    })
}
