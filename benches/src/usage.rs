//! What clients have cost a server, by its own counters, and the caches on which that is counted.

use std::time::Duration;

use harness::Server;

/// A server's counters, or their growth.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Including those that scripts call.
    pub commands: u64,
    /// Reads of absent keys.
    pub misses: u64,
    /// Changes that count towards a save point.
    pub changes: u64,
    /// The connections that the server has accepted.
    pub accepted: u64,
    /// Those for which it had no room.
    pub rejected: u64,
}

impl Usage {
    /// The counters since the server's start.
    pub fn so_far(server: &Server) -> Self {
        let info: redis::InfoDict =
            redis::from_redis_value(server.command(&["INFO", "all"])).expect("fields");
        let field = |name: &str| info.get::<u64>(name).expect("a number");
        // The replicas send these, with or without a client.
        let acknowledgements = server.commandstats("replconf");
        Self {
            commands: field("total_commands_processed") - acknowledgements,
            misses: field("keyspace_misses"),
            changes: field("rdb_changes_since_last_save"),
            accepted: field("total_connections_received"),
            rejected: field("rejected_connections"),
        }
    }

    /// What was added to these counters.
    pub fn until_now(self, server: &Server) -> Self {
        let after = Self::so_far(server);
        Self {
            // Reading the counters takes two commands.
            commands: (after.commands - self.commands).saturating_sub(2),
            misses: after.misses - self.misses,
            changes: after.changes - self.changes,
            accepted: after.accepted - self.accepted,
            rejected: after.rejected - self.rejected,
        }
    }
}

/// A server that can evict keys, and never has.
pub fn cache_with_room() -> Server {
    Server::builder().args(["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"]).start()
}

/// A server that has evicted a key, so that clients keep a ledger there. It evicts no more, which
/// would change their commands.
pub fn full_cache() -> Server {
    let server = cache_with_room();
    server.command(&["SET", "cached", "page", "EX", "600"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let is_evicted = || !server.exists("cached");
    harness::eventually_blocking(Duration::from_secs(10), "the key is evicted", is_evicted);
    server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    server
}
