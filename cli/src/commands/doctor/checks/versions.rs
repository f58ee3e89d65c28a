//! Checks of the servers' versions.

use redquorum::OLDEST_REDIS;

use super::each::each_server;
use crate::commands::doctor::fix::{Fix, Note};
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::ServerInfo;
use crate::commands::doctor::survey::Survey;

const OLDEST_KVROCKS: (u16, u16) = (2, 14);

pub fn old_version(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        let info = server.as_read_by_clients();
        let (name, found) = info.product()?;
        // Valkey continues the version numbers of Redis, from 7.2.
        let (major, minor) = if name == "Kvrocks" { OLDEST_KVROCKS } else { OLDEST_REDIS };
        if found >= (major, minor, 0) {
            return None;
        }

        let fix = Fix::advise(format!("upgrade it to {name} {major}.{minor} or newer"));
        Some(Finding::new(format!("runs {}", info.version()?), fix.note(Note::Restart)))
    })
}

pub fn versions_differ(survey: &Survey) -> Vec<Finding> {
    let version = |server: &ServerInfo| {
        let (name, (major, minor, _)) = server.as_read_by_clients().product()?;
        Some(format!("{name} {major}.{minor}"))
    };
    let mut versions: Vec<_> =
        survey.distinct().filter_map(|(.., server)| version(server)).collect();
    versions.sort();
    versions.dedup();
    if versions.len() < 2 {
        return Vec::new();
    }

    let fix = Fix::advise("if that is not intended, upgrade the older ones").note(Note::Restart);
    vec![Finding::new(format!("the nodes run {}", versions.join(" and ")), fix)]
}
