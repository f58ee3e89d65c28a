//! Keeps the hash of probe counters small. It gains a field with each server process, and with each
//! address under which clients reach the server.

use redis::aio::MultiplexedConnection;
use redis::{RedisResult, Value};

use super::dated_field;
use crate::node::redis::command::list_fields;
use crate::node::redis::names;
use crate::node::redis::query::{command, query};
use crate::node::redis::settings::Settings;
use crate::registry::Scripts;

/// The most fields of each kind that are left alone.
const MAX_FIELDS: usize = 32;

/// So many fields fit into one reply, even if they have the longest host names.
const PAGE: usize = 500;

/// Ends the pruning on a server that only pretends to delete.
const MAX_PAGES: usize = 100;

/// Deletes the fields of each kind of which there are too many, except those in `keep`.
///
/// A client that misses its pass checks the address again, and one that still tracks an earlier run
/// falls back on the server's uptime.
pub(crate) async fn prune(
    connection: &MultiplexedConnection,
    settings: &Settings,
    keep: [&str; 2],
) -> RedisResult<()> {
    let name = names::probe_counters(&settings.prefix);
    let scripts = settings.node_table.server_info(settings.node).scripts;
    let has_scripts = scripts.is_none_or(|scripts| scripts == Scripts::Allowed);

    for _ in 0..MAX_PAGES {
        let list = if has_scripts { list_fields(&name, PAGE) } else { command!("HKEYS", &name) };
        let Ok(Value::Array(fields)) = query(connection, list).await? else { break };
        let fields = fields.iter().filter_map(|field| match field {
            Value::BulkString(field) => Some(&field[..]),
            _ => None,
        });

        let (passes, runs): (Vec<_>, Vec<_>) = fields.partition(|it| dated_field::is_pass(it));
        let is_last = passes.len() + runs.len() < PAGE;
        let crowded = [passes, runs].into_iter().filter(|kind| kind.len() > MAX_FIELDS);
        let is_kept = |field: &[u8]| keep.iter().any(|kept| kept.as_bytes() == field);
        let surplus: Vec<_> = crowded.flatten().filter(|field| !is_kept(field)).collect();
        if surplus.is_empty() {
            break;
        }

        let deleted = query(connection, command!("HDEL", &name, surplus)).await?;
        if is_last || deleted.is_err() {
            break;
        }
    }
    Ok(())
}
