//! The table of all checks: name, severity, effect on availability, required information,
//! implementation and explanation.
//!
//! A finding's headline states what was observed, with Redis's name and value. The explanation
//! gives the risk to locks, after "if" or "can", and needs no glossary.

pub mod clients;
pub mod clocks;
mod connection;
mod each;
mod failover;
mod fencing;
mod group;
mod jobs;
mod keys;
mod memory;
mod permissions;
mod persistence;
mod quorum;
mod replication;
pub mod restart_delay;
mod startup;
#[cfg(test)]
mod tests;
mod versions;

use super::model::{Availability, Check, Finding, Level, Needs};
use super::survey::Survey;

macro_rules! check {
    ($name:expr, $level:ident, $availability:ident, $needs:expr, $find:path, $why:expr) => {
        Check {
            name: $name,
            level: Level::$level,
            availability: Availability::$availability,
            why: $why,
            needs: $needs,
            find: $find,
        }
    };
}

pub const CONFLICTING_LIST: &str = "conflicting-list";

/// All checks, in the order in which their findings should be fixed.
pub const CHECKS: &[Check] = &[
    check!(
        "unreachable",
        Danger,
        Cause,
        Needs::Nothing,
        connection::unreachable,
        "it grants no locks while clients cannot connect"
    ),
    check!(
        "denied",
        Danger,
        Cause,
        Needs::Connection,
        connection::denied,
        "it grants no locks to a client that cannot log in"
    ),
    check!(
        "no-primary",
        Danger,
        Cause,
        Needs::Nothing,
        group::wrong_address,
        "locks are stored on the primary, so this node grants none until clients reach it"
    ),
    check!(
        "unconfirmed",
        Danger,
        Cause,
        Needs::Nothing,
        group::unconfirmed,
        "with confirm in the address, clients use a primary only while enough replicas follow it. \
         Otherwise a failover may have replaced it"
    ),
    check!(
        "seeds-disagree",
        Danger,
        Unaffected,
        Needs::Nothing,
        group::seeds_disagree,
        "clients that ask different ones can use different primaries, and hold the same lock"
    ),
    check!(
        "too-many-replicas",
        Danger,
        PossibleCause,
        Needs::Nothing,
        group::too_many_replicas,
        "if the network splits the group, each part can have a primary with enough replicas, and \
         a lock can get two holders"
    ),
    check!(
        "chained-replica",
        Danger,
        Unaffected,
        Needs::Nothing,
        group::chained_replica,
        "doctor and the clients count only the primary's own replicas. With an uncounted server, \
         a failover can leave two usable primaries, and give a lock two holders"
    ),
    check!(
        "no-restart-delay",
        Danger,
        Unaffected,
        Needs::Nothing,
        group::no_restart_delay,
        "after a failover, the new primary can at once grant a lock that is still held"
    ),
    check!(
        "unusual-prefix",
        Danger,
        Unaffected,
        Needs::Nothing,
        startup::unusual_prefix,
        "clients that start now refuse this prefix. One that reads it differently would share no \
         locks with the others"
    ),
    check!(
        CONFLICTING_LIST,
        Danger,
        Unaffected,
        Needs::Nothing,
        startup::conflicting_list,
        "a client that starts now with your nodes is refused, since it could hold the same lock as \
         one of them"
    ),
    check!(
        "test-mode",
        Danger,
        Unaffected,
        Needs::Nothing,
        startup::test_mode,
        "clients then skip the restart delay, and accept jobs. So a restart or a flush can give a \
         lock two holders, and a finished job can run again"
    ),
    check!(
        "same-server",
        Danger,
        Cause,
        Needs::Info("run_id"),
        quorum::same_server,
        "clients count the two addresses as one node, so you have fewer nodes than you think"
    ),
    check!(
        "copied-data",
        Danger,
        Cause,
        Needs::Connection,
        quorum::copied_data,
        "this happens if a server is started from a copy of another's data. Clients then count \
         the two as one node"
    ),
    check!(
        "several-servers",
        Danger,
        Cause,
        Needs::Samples,
        connection::several_servers,
        "those servers may not know of each other's locks, so a lock can get two holders"
    ),
    check!(
        "sharded-cluster",
        Danger,
        Cause,
        Needs::Connection,
        replication::sharded_cluster,
        "a shard serves only some keys, so it cannot grant every lock"
    ),
    check!(
        "replica",
        Danger,
        Cause,
        Needs::Info("role"),
        replication::replica,
        "a replica grants no locks"
    ),
    check!(
        "has-replicas",
        Danger,
        PossibleCause,
        Needs::Info("role"),
        replication::has_replicas,
        "clients that start now refuse this node. If a replica were promoted, the old and the new \
         primary could each grant the same lock"
    ),
    check!(
        "memory-full",
        Danger,
        Cause,
        Needs::Info("maxmemory"),
        memory::memory_full,
        "from 100 % on, it refuses new locks"
    ),
    check!(
        "write-stopped",
        Danger,
        Cause,
        Needs::Connection,
        persistence::write_stopped,
        "it refuses new locks, like all writes, until it can write to its disk again"
    ),
    check!(
        "needs-replicas",
        Danger,
        PossibleCause,
        Needs::Setting("min-replicas-to-write"),
        replication::needs_replicas,
        "it refuses new locks, like all writes, whenever it has fewer replicas than that"
    ),
    check!(
        "lock-command-refused",
        Danger,
        PossibleCause,
        Needs::Connection,
        permissions::lock_command_refused,
        "a node cannot grant and release locks unless it allows the commands that they need"
    ),
    check!(
        "reply-timeout",
        Danger,
        Cause,
        Needs::Connection,
        connection::reply_timeout,
        "clients stop waiting before its reply arrives, so it adds nothing to a majority"
    ),
    check!(
        "clock-rate",
        Danger,
        Unaffected,
        Needs::ClockRate,
        clocks::clock_rate,
        "clients allow for a difference of 1 %. Beyond that, a lock can expire on the nodes while \
         its holder still works"
    ),
    check!(
        "fencing-clocks",
        Danger,
        Unaffected,
        Needs::Time,
        clocks::fencing_clocks,
        "a majority of the nodes is over 10 s behind. If nodes then lose their fencing counters, \
         a token can be smaller than the last"
    ),
    check!(
        "refuses-locks",
        Danger,
        Unexplained,
        Needs::Nothing,
        unexplained_refusals,
        "a lock needs a majority of the nodes, and this one does not count towards it"
    ),
    check!(
        "no-majority",
        Danger,
        NoQuorum,
        Needs::Nothing,
        quorum::no_majority,
        "a lock needs a majority of the nodes"
    ),
    check!(
        "step-skipped",
        Danger,
        Unaffected,
        Needs::ClientList,
        clients::step_skipped,
        "each set of clients finds its own majority, so both can hold the same lock"
    ),
    check!(
        "eviction",
        Warning,
        Unaffected,
        Needs::Info("maxmemory-policy"),
        memory::eviction,
        "once it is full, it can evict a held lock, and clients cannot always restore that"
    ),
    check!(
        "no-hash-tag",
        Warning,
        Unaffected,
        Needs::Connection,
        memory::no_hash_tag,
        "locks work while it has room. Once it evicts keys, clients need one script for a lock and \
         their ledger, which shards refuse. It then grants no locks"
    ),
    check!(
        "foreign-ledger",
        Warning,
        Unaffected,
        Needs::Connection,
        memory::foreign_ledger,
        "if this node evicts keys, clients need that key to keep track of locks. Without it, each \
         eviction pauses new locks for a restart delay"
    ),
    check!(
        "old-version",
        Warning,
        Unaffected,
        Needs::Info("redis_version"),
        versions::old_version,
        "on versions before Redis 6.2 and Kvrocks 2.14, anything beyond a plain lock can fail"
    ),
    check!(
        "clock-offset",
        Warning,
        Unaffected,
        Needs::Time,
        clocks::clock_offset,
        "if that clock is corrected in one step, its locks expire early or late, and the node can \
         pause new ones"
    ),
    check!(
        "client-clock",
        Warning,
        Unaffected,
        Needs::Time,
        clocks::client_clock,
        "this matters only for fencing tokens, which are based on the client's clock. They can \
         take a second round trip, or lose their order if nodes lose data"
    ),
    check!(
        "slow",
        Warning,
        Unaffected,
        Needs::Connection,
        quorum::slow,
        "each round trip uses up part of a lock's TTL, which should last at least ten of them"
    ),
    check!(
        "fsync-on-rewrite",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        persistence::fsync_on_rewrite,
        "this is safe for locks, but after a restart this node grants none for one TTL, since it \
         does not sync while it rewrites its append-only file"
    ),
    check!(
        "aof-load-truncated",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        persistence::aof_load_truncated,
        "if its append-only file is ever cut short, it starts anyway, and can grant a lock that \
         is still held"
    ),
    check!(
        "failed-replay",
        Warning,
        Unaffected,
        Needs::Info("aof_enabled"),
        persistence::failed_replay,
        "it may have lost locks, fencing counters and job records. After each such restart, it \
         grants no locks for one TTL"
    ),
    check!(
        "io-threads",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        persistence::io_threads,
        "this is safe for locks, but after a restart this node grants none for one TTL, since \
         Redis 8 and Valkey can then reply before a write is on disk"
    ),
    check!(
        "eviction-armed",
        Warning,
        Unaffected,
        Needs::Info("maxmemory-policy"),
        memory::eviction_armed,
        "it evicts nothing now. If it ever gets a maxmemory, it can evict the records of jobs. \
         So that it can lose no lock then, each lock already costs it a further script"
    ),
    check!(
        "no-failover",
        Warning,
        Unaffected,
        Needs::Nothing,
        failover::no_failover,
        "if the primary fails, this node grants no locks until that server is back"
    ),
    check!(
        "flagged-down",
        Warning,
        Unaffected,
        Needs::Nothing,
        group::flagged_down,
        "a Sentinel that cannot use the group's servers cannot promote a replica. So if the \
         primary fails, no failover may come, and this node then grants no locks"
    ),
    check!(
        "seed-failed",
        Warning,
        Unaffected,
        Needs::Nothing,
        group::seed_failed,
        "clients find the primary through the servers in the address. The more of those fail, the \
         likelier clients are to miss a failover"
    ),
    check!(
        "replica-unchecked",
        Warning,
        Unaffected,
        Needs::Nothing,
        group::replica_unchecked,
        "if a failover promotes it, clients must be able to use it"
    ),
    check!(
        "cluster",
        Warning,
        Unaffected,
        Needs::Info("redis_version"),
        replication::cluster,
        "with a plain address, clients follow neither a failover nor a move of the locks' keys to \
         another shard"
    ),
    check!(
        "line-command-refused",
        Warning,
        Unaffected,
        Needs::Connection,
        permissions::queue_command_refused,
        "plain locks still work. Depending on the command, the queue, wake-ups, fencing tokens or \
         the detection of data loss may not"
    ),
    check!(
        "no-scripts",
        Warning,
        Unaffected,
        Needs::Connection,
        permissions::no_scripts,
        "plain locks still work, but without Lua scripts, waiters are served in no order, and \
         this node grants no fenced locks"
    ),
    check!(
        "no-tracking",
        Warning,
        Unaffected,
        Needs::Connection,
        permissions::no_tracking,
        "locks still work, but each grant costs one more GET, by which clients notice a flush"
    ),
    check!(
        "no-wake-up",
        Warning,
        Unaffected,
        Needs::Connection,
        connection::no_wake_up,
        "locks still work, but waiters poll instead of being woken, and each grant costs one more \
         GET"
    ),
    check!(
        "tells-password",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        permissions::reveals_password,
        "whoever has this user's password can then log in as the default user, who usually may do \
         everything"
    ),
    check!(
        "fencing-counter",
        Warning,
        Unaffected,
        Needs::Scan,
        fencing::fencing_counter,
        "no redquorum client writes such a value. On a majority of the nodes, it can make this \
         lock's fenced requests fail"
    ),
    check!(
        "few-clients-left",
        Warning,
        Unaffected,
        Needs::Info("maxclients"),
        connection::few_clients_left,
        "at maxclients, it refuses new connections, so it grants no locks to clients that start \
         or reconnect"
    ),
    check!(
        "idle-timeout",
        Warning,
        Unaffected,
        Needs::Setting("timeout"),
        connection::idle_timeout,
        "it closes connections that are idle for that many seconds, so clients keep reconnecting"
    ),
    check!(
        "too-young",
        Warning,
        Delayed,
        Needs::Connection,
        restart_delay::too_young,
        restart_delay::WHY
    ),
    check!(
        "step-open",
        Warning,
        Unaffected,
        Needs::ClientList,
        clients::step_open,
        "during a change of nodes, a lock can get two holders if some clients take the next step \
         before all have taken this one"
    ),
    check!(
        "other-prefix",
        Warning,
        Unaffected,
        Needs::ClientList,
        clients::other_prefix,
        "these clients can lose their locks if you stop a node that they still use"
    ),
    check!(
        "even",
        Warning,
        Unaffected,
        Needs::Nothing,
        quorum::even,
        "an even number of nodes tolerates no more failures than the odd number below it"
    ),
    check!(
        "no-append-only-file",
        Price,
        Unaffected,
        Needs::Info("aof_enabled"),
        persistence::no_append_only_file,
        "this is safe for locks, but after a restart this node grants none for one TTL. It also \
         forgets which jobs have run, so scheduled jobs need a majority of nodes with an \
         append-only file. With --allow-volatile-records they need none, but a finished job can \
         run again"
    ),
    check!(
        "fsync",
        Price,
        Unaffected,
        Needs::Setting("appendfsync"),
        persistence::fsync,
        "this is safe for locks, but after a restart this node grants none for one TTL, since a \
         crash of its host can lose the latest writes"
    ),
    check!(
        "no-spare-replica",
        Price,
        Unaffected,
        Needs::Nothing,
        group::no_spare_replica,
        "if one more server of this group fails or restarts, it grants no locks until that server \
         is back"
    ),
    check!(
        "one-node",
        Price,
        Unaffected,
        Needs::Nothing,
        quorum::one_node,
        "while this server is down, nobody gets or renews a lock"
    ),
    check!(
        "other-lists",
        Note,
        Unaffected,
        Needs::ClientList,
        clients::other_lists,
        "two clients with different lists of nodes can hold the same lock"
    ),
    check!(
        "unused-prefix",
        Note,
        Unaffected,
        Needs::ClientList,
        clients::unused_prefix,
        "clients with different prefixes do not exclude each other, even if a lock has the same \
         name"
    ),
    check!(
        "group",
        Note,
        Unaffected,
        Needs::Nothing,
        group::layout,
        "together they count as one node. After a failover, new locks wait 3 s and then the restart \
         delay, by default 33 s in all"
    ),
    check!(
        "failover-ttl",
        Note,
        Unaffected,
        Needs::Nothing,
        failover::failover_ttl,
        "nobody can renew a lock during a failover, so its holder loses it unless the TTL is long \
         enough"
    ),
    check!(
        "safe-cache",
        Note,
        Unaffected,
        Needs::Info("maxmemory-policy"),
        memory::safe_cache,
        "clients restore an evicted lock from their ledger, for which each lock costs the server a \
         further script. Other libraries' locks are not protected"
    ),
    check!(
        "foreign-keys",
        Note,
        Unaffected,
        Needs::Scan,
        keys::foreign_keys,
        "if an application clears its keys with SCAN and UNLINK, it can delete held locks too. No \
         client can notice that in time, so they can get a second holder"
    ),
    check!(
        "full-coverage",
        Note,
        Unaffected,
        Needs::Nothing,
        failover::full_coverage,
        "if any shard of the cluster is down, even another one, all locks stop"
    ),
    check!(
        "min-replicas",
        Note,
        Unaffected,
        Needs::Nothing,
        failover::min_replicas,
        "a primary refuses new locks whenever it has fewer replicas than that, as after a \
         failover"
    ),
    check!(
        "hidden-replica",
        Note,
        Unaffected,
        Needs::Nothing,
        group::hidden_replica,
        "that is normal for a hosted service. But if a failover promotes it, its settings apply \
         to your locks"
    ),
    check!(
        "group-permission",
        Note,
        Unaffected,
        Needs::Nothing,
        group::optional_permissions,
        "locks work without these permissions, but cope less well with backups and failovers"
    ),
    check!(
        "promoted",
        Note,
        Unaffected,
        Needs::Info("role"),
        replication::promoted,
        "it may have missed locks that its former primary granted, so clients take none here for \
         one TTL after the promotion"
    ),
    check!(
        "versions-differ",
        Note,
        Unaffected,
        Needs::Info("redis_version"),
        versions::versions_differ,
        "locks work on mixed versions, but an upgrade may have been forgotten"
    ),
];

fn unexplained_refusals(survey: &Survey) -> Vec<Finding> {
    if survey.topology_error.is_some() {
        return Vec::new();
    }
    let others = CHECKS.iter().filter(|check| check.availability.explains_an_outage());
    let named: Vec<_> =
        others.flat_map(|fault| (fault.find)(survey)).filter_map(|finding| finding.node).collect();
    quorum::refuses_locks(survey, &named)
}

/// Pseudo-checks under which [`super::diagnosis`] reports the checks that could not be completed.
pub const UNCHECKED: Check = Check {
    name: "unchecked",
    level: Level::Warning,
    why: "you asked for these checks, or the safety of locks depends on them",
    needs: Needs::Nothing,
    availability: Availability::Unaffected,
    find: |_| Vec::new(),
};
pub const LIMITED_ACCESS: Check = Check {
    name: "limited-access",
    level: Level::Note,
    why: "that is normal for a restricted user or a hosted server, and locks do not depend on it",
    ..UNCHECKED
};

/// All checks, including the pseudo-checks.
pub fn all_checks() -> impl Iterator<Item = &'static Check> {
    CHECKS.iter().chain([&UNCHECKED, &LIMITED_ACCESS])
}
