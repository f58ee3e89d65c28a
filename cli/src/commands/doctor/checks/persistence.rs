//! Checks of what a server keeps across a restart or a crash.

use super::each::{each_plain, each_server};
use crate::commands::doctor::change::Setting;
use crate::commands::doctor::fix::{Fix, Note};
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::ServerInfo;
use crate::commands::doctor::survey::Survey;
use crate::config::endpoint::Endpoint;
use redquorum::NodeFault;

fn has_append_only_file(server: &ServerInfo) -> bool {
    server.field("aof_enabled") == Some("1")
}

/// Whether the server's settings promise to keep every write across a crash. Running clients then
/// skip the restart delay.
fn syncs_every_write(server: &ServerInfo) -> bool {
    has_append_only_file(server)
        && server.setting("appendfsync") == Some("always")
        && server.setting("no-appendfsync-on-rewrite") != Some("yes")
}

/// The number of I/O threads, if they make the server reply before a write is in the AOF. Redis 8
/// (8.2.3 to 8.8.0) does that. Older versions and Valkey do not.
fn unsafe_io_threads(server: &ServerInfo) -> Option<u64> {
    let threads = server.setting_number("io-threads").filter(|threads| *threads > 1)?;
    let (_, version) = server.product().filter(|(name, _)| *name == "Redis")?;
    let major = version.split('.').next()?.parse::<u32>().ok()?;
    (major >= 8).then_some(threads)
}

/// Offers to accept a setting under which locks stay safe, or else to make the `change` that the
/// `wanted` settings bring about.
fn accept_or(
    check: &str,
    change: &str,
    endpoint: &Endpoint,
    server: &ServerInfo,
    wanted: &[Setting],
) -> Fix {
    let accept = Fix::advise(format!("if you can accept that, pass --ignore {check}"));

    // With the wanted settings, clients would trust this server to keep every write.
    if let Some(threads) = unsafe_io_threads(server) {
        let advice = format!(
            "otherwise first put \"io-threads 1\" into the server's configuration, which lowers \
             its peak throughput. Restart it, and run doctor again. With io-threads {threads}, do \
             not {change}: clients would trust the disk, but Redis 8 can reply before a write is \
             there"
        );
        return accept.and(&advice).note(Note::Restart);
    }

    let advice =
        format!("otherwise {change}, and make the server refuse a truncated append-only file");
    accept.and(&advice).configure(
        endpoint,
        server,
        &[wanted, &[Setting::RefuseTruncatedFile]].concat(),
    )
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
    each_plain(survey, |endpoint, server| {
        if server.field("aof_enabled") != Some("0") {
            return None;
        }
        let wanted = [Setting::AppendOnly, Setting::FsyncAlways];
        let change = "sync every write to disk";
        let fix = accept_or("no-append-only-file", change, endpoint, server, &wanted);
        Some(Finding::new("has appendonly no", fix))
    })
}

pub fn fsync(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |endpoint, server| {
        let policy = server.setting("appendfsync")?;
        if !has_append_only_file(server) || policy == "always" {
            return None;
        }
        let fix = accept_or("fsync", "sync every write", endpoint, server, &[Setting::FsyncAlways]);
        Some(Finding::new(format!("has appendfsync {policy}"), fix))
    })
}

pub fn fsync_on_rewrite(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, endpoint, server| {
        let setting = server.setting("no-appendfsync-on-rewrite")?;
        if !has_append_only_file(server) || setting != "yes" {
            return None;
        }
        let wanted = [Setting::FsyncOnRewrite];
        let fix = accept_or("fsync-on-rewrite", "sync during rewrites", endpoint, server, &wanted);
        Some(Finding::new("has no-appendfsync-on-rewrite yes", fix))
    })
}

pub fn aof_load_truncated(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, endpoint, server| {
        if !syncs_every_write(server) || server.setting("aof-load-truncated") != Some("yes") {
            return None;
        }
        let fix = Fix::advise("make the server refuse such a file").configure(
            endpoint,
            server,
            &[Setting::RefuseTruncatedFile],
        );
        Some(Finding::new("has aof-load-truncated yes", fix))
    })
}

/// Redis 7 and Valkey replay their file with the default user's permissions, and skip what that
/// user may not write.
pub fn failed_replay(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        let errors = server.field_number("unexpected_error_replies")?;
        if errors == 0 || !has_append_only_file(server) {
            return None;
        }
        let what = format!("has failed to replay some writes (unexpected_error_replies:{errors})");
        let advice = "see the errors in its log. If they are NOPERM and its default user is off, \
                      change that user's line to \"user default off ~* &* +@all\" in its aclfile, \
                      if it has one, or else in its configuration. Then restart the server: it \
                      replays its file with that user's permissions";
        Some(Finding::new(what, Fix::advise(advice).note(Note::Restart)))
    })
}

pub fn io_threads(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, _, server| {
        let threads = unsafe_io_threads(server)?;
        if !syncs_every_write(server) {
            return None;
        }

        let advice = "put \"io-threads 1\" into the server's configuration, and restart it. That \
                      lowers the peak throughput of every application on it";
        let fix = Fix::advise(advice).note(Note::Restart);
        Some(Finding::new(format!("has io-threads {threads}"), fix))
    })
}
