//! Checks of what a server keeps across a restart or a crash.
//!
//! No finding has a command. The order of the steps decides whether a server keeps its data, so
//! they stand once, in the manual.

use redquorum::NodeFault;
use redquorum::protocol::primitives::once::Storage;

use super::each::each_server;
use super::jobs;
use super::memory::active_eviction;
use super::replication::advised_confirm;
use crate::commands::doctor::fix::{Fix, Note};
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::ServerInfo;
use crate::commands::doctor::survey::Survey;

const STEPS: &str = "follow \"Change persistence\" in docs/operations.md";

/// The number of I/O threads, if they make the server reply before a write is on disk.
fn unsafe_io_threads(server: &ServerInfo) -> Option<u64> {
    server
        .setting_number("io-threads")
        .filter(|_| server.as_read_by_clients().persistence().can_reply_before_sync())
}

/// The advice on a cache, whose other findings advise against making it a store.
const NOTHING_ON_A_CACHE: &str = "there is nothing to do on a cache, which can evict the records \
                                  of jobs whatever it writes to disk";

/// Names the `wanted` setting, for those who cannot accept one under which locks stay safe.
fn steps_to(wanted: &str, server: &ServerInfo) -> Fix {
    let fix = Fix::advise(format!("if you cannot accept that, {STEPS}, to get {wanted}"));
    // Otherwise the wanted setting would not make the server durable.
    match unsafe_io_threads(server) {
        Some(threads) => fix.and(&format!(
            "it first needs io-threads 1: with io-threads {threads}, it can reply before a \
             write is on disk"
        )),
        None => fix,
    }
}

/// Checks each server, unless the addresses themselves are the mistake.
fn each_addressed_server(
    survey: &Survey,
    check: impl Fn(&ServerInfo) -> Option<Finding>,
    why_in_group: &'static str,
) -> Vec<Finding> {
    if survey.topology_error.is_some() {
        return Vec::new();
    }
    each_server(survey, |index, _, server| {
        let finding = check(server)?;
        Some(if survey.confirm(index) > Some(0) { finding.because(why_in_group) } else { finding })
    })
}

pub fn write_stopped(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        let status = server.field("aof_last_write_status");
        let what = if status.is_some_and(|status| status != "ok") {
            "cannot write its append-only file"
        } else if server.refused.iter().any(|(_, why)| why.fault() == NodeFault::DiskFailure) {
            "refuses writes, because its last snapshot failed"
        } else {
            return None;
        };

        // The path is empty if the directory has been deleted.
        let dir = server.setting("dir").filter(|dir| !dir.is_empty()).unwrap_or("its directory");
        let advice = format!(
            "make room in {dir} on that host, or let the server write there. Its log has the error"
        );
        Some(Finding::new(what, Fix::advise(advice)))
    })
}

pub fn no_append_only_file(survey: &Survey) -> Vec<Finding> {
    const IN_GROUP: &str = "this is safe for locks. But if the primary restarts without a \
                            failover, its replicas copy its older data, and a finished job can \
                            run again";
    const IN_REWRITE: &str = "if it restarts with appendonly yes before that has ended, it loses \
                              all its data";

    let check = |server: &ServerInfo| {
        if server.as_read_by_clients().has_append_only_file() != Some(false) {
            return None;
        }
        let fix = match active_eviction(server) {
            Some(_) => Fix::advise(NOTHING_ON_A_CACHE),
            None => steps_to("an append-only file", server)
                .and("do not just edit its configuration: it then loses all its data in a restart"),
        };
        Some(Finding::new("has appendonly no", fix))
    };
    let unfinished = each_server(survey, |_, _, server| {
        if !server.is_in_first_rewrite() {
            return None;
        }
        let advice = "do not restart it, and do not edit its configuration yet. Run doctor again \
                      later. If this remains, its log says why the rewrite fails";
        let what = "has not finished writing its first append-only file";
        Some(Finding::new(what, Fix::advise(advice)).because(IN_REWRITE).into_warning())
    });

    let mut missing = each_addressed_server(survey, check, IN_GROUP);
    for finding in &mut missing {
        // A group already has the replicas that this would advise.
        let Some(index) = finding.node.filter(|index| survey.confirm(*index) <= Some(0)) else {
            continue;
        };
        let primary = &survey.servers[index];
        if active_eviction(primary).is_none() {
            finding.fix = finding.fix.clone().and(&without_file(primary));
        }
    }
    let loses_records = |node: Storage| node.lacks_append_only_file && !node.is_replicated;
    [jobs::note_refusal(survey, missing, loses_records), unfinished].concat()
}

/// How jobs can run if the provider of this primary offers no append-only file.
fn without_file(server: &ServerInfo) -> String {
    if !server.supports_confirm() {
        return "if your provider lacks that setting, use another server for jobs".to_owned();
    }
    let replicas = server.replicas().len();
    let add = if replicas == 0 { "add a replica, then " } else { "" };
    format!(
        "if your provider lacks that setting, use another server for jobs. Or {add}set confirm={} \
         in the address, and use noeviction",
        advised_confirm(replicas)
    )
}

pub fn fsync(survey: &Survey) -> Vec<Finding> {
    const IN_GROUP: &str = "this is safe for locks. But if the primary's host crashes and is back \
                            before a failover, a job that had just finished can run again";

    let check = |server: &ServerInfo| {
        let policy = server.setting("appendfsync")?;
        if server.as_read_by_clients().has_append_only_file() != Some(true) || policy == "always" {
            return None;
        }
        let fix = match active_eviction(server) {
            Some(_) => Fix::advise(NOTHING_ON_A_CACHE),
            None => steps_to("appendfsync always", server),
        };
        Some(Finding::new(format!("has appendfsync {policy}"), fix))
    };
    each_addressed_server(survey, check, IN_GROUP)
}

pub fn fsync_on_rewrite(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        let setting = server.setting("no-appendfsync-on-rewrite")?;
        if server.as_read_by_clients().has_append_only_file() != Some(true) || setting != "yes" {
            return None;
        }
        let fix = steps_to("no-appendfsync-on-rewrite no", server)
            .and("otherwise pass --ignore fsync-on-rewrite");
        Some(Finding::new("has no-appendfsync-on-rewrite yes", fix))
    })
}

pub fn aof_load_truncated(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        if !server.as_read_by_clients().persistence().syncs_every_write()
            || server.setting("aof-load-truncated") != Some("yes")
        {
            return None;
        }
        let fix = Fix::advise(format!("{STEPS}, to get aof-load-truncated no"));
        Some(Finding::new("has aof-load-truncated yes", fix))
    })
}

/// Redis 7 and Valkey replay their file with the default user's permissions, and skip what that
/// user may not write.
pub fn failed_replay(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        let errors = server.field_number("unexpected_error_replies")?;
        if errors == 0 || server.as_read_by_clients().has_append_only_file() != Some(true) {
            return None;
        }
        let what = format!("has failed to replay some writes (unexpected_error_replies:{errors})");
        let advice = "see the errors in its log. If they are NOPERM, its default user lacks \
                      permissions, with which it replays its file: follow \"The default user\" in \
                      docs/acl.md";
        Some(Finding::new(what, Fix::advise(advice)))
    })
}

pub fn io_threads(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        let threads = unsafe_io_threads(server)?;
        if !server.as_read_by_clients().persistence().syncs_every_write() {
            return None;
        }

        let advice = "put \"io-threads 1\" into the server's configuration, and restart it. That \
                      lowers the peak throughput of every application on it";
        let fix = Fix::advise(advice).note(Note::Restart);
        Some(Finding::new(format!("has io-threads {threads}"), fix))
    })
}
