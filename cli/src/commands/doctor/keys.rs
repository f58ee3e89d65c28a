//! Samples the keys under the prefix, to find those of other programs.

use std::collections::BTreeSet;

use futures::future::join_all;
use redis::aio::MultiplexedConnection;
use redquorum::protocol::lock::message::HolderValue;

use crate::output::format::sanitize;

/// The sample ends after this many `SCAN` calls, or once it has read [`MAX_VALUES`].
const MAX_SCAN_CALLS: usize = 10;
const MAX_VALUES: usize = 200;

/// A name's first part is shown only up to this length. A longer one may be a token.
const MAX_PART_LEN: usize = 16;

/// One step of a scan for the keys with this prefix and suffix. `None` if the server refuses it.
pub async fn scan(
    connection: &mut MultiplexedConnection,
    cursor: u64,
    prefix: &str,
    suffix: &[u8],
) -> Option<(u64, Vec<Vec<u8>>)> {
    let escaped: String = prefix.chars().flat_map(|char| ['\\', char]).collect();
    let pattern = [escaped.as_bytes(), b"*", suffix].concat();
    let mut scan = redis::cmd("SCAN");
    scan.arg(cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(1_000);
    scan.query_async(connection).await.ok()
}

/// The patterns of some keys under `prefix` that no client has written, such as `app:session:*`.
pub async fn foreign_patterns(
    connection: &mut MultiplexedConnection,
    prefix: &str,
) -> BTreeSet<String> {
    let mut names = Vec::new();
    let mut cursor = 0;
    for _ in 0..MAX_SCAN_CALLS {
        let Some((next, found)) = scan(connection, cursor, prefix, b"").await else { break };
        let found = found.into_iter();
        names.extend(found.filter(|name| !String::from_utf8_lossy(name).contains("redquorum:")));
        cursor = next;
        if cursor == 0 || names.len() >= MAX_VALUES {
            break;
        }
    }
    names.truncate(MAX_VALUES);

    let verdicts = join_all(names.iter().map(|name| is_foreign(connection.clone(), name))).await;
    let foreign = names.iter().zip(verdicts).filter(|(_, is_foreign)| *is_foreign);
    foreign.map(|(name, _)| pattern_of(&String::from_utf8_lossy(name), prefix)).collect()
}

async fn is_foreign(mut connection: MultiplexedConnection, name: &[u8]) -> bool {
    let mut read = redis::cmd("GETRANGE");
    match read.arg(name).arg(0).arg(63).query_async::<Vec<u8>>(&mut connection).await {
        // An empty reply may be that of a lock which has just been released.
        Ok(value) => !value.is_empty() && HolderValue::read(&value).is_foreign(),
        Err(error) => error.code() == Some("WRONGTYPE"),
    }
}

/// Keeps only the first part behind the prefix, since the rest may be a secret, as a session's is.
fn pattern_of(name: &str, prefix: &str) -> String {
    match name.strip_prefix(prefix).and_then(|rest| rest.split_once(':')) {
        Some((part, _)) if part.len() <= MAX_PART_LEN => sanitize(&format!("{prefix}{part}:*")),
        _ => sanitize(&format!("{prefix}*")),
    }
}
