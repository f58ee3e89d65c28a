//! Parses `INFO` and `CONFIG GET`, and says what they mean. `redquorum doctor` reads far more of a
//! server, but asks [`Info`] too, so that it judges as a client does.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use crate::node::redis::address::Address;
use crate::node::redis::command::{Capabilities, NativeDelete};
use crate::node::redis::sanitize::{shown, word};
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::nodes::judge::Persistence;
use crate::protocol::nodes::replicas::Replicas;
use crate::protocol::nodes::restart::{Id, Role};
use crate::registry::Replica;

/// The maximum number of replicas, or of a Sentinel's groups, to read from `INFO`.
const MAX_LISTED: usize = 32;

/// The lag, in seconds, above which a replica is presumed dead. Replicas acknowledge once a second.
const MAX_REPLICA_LAG: u64 = 2;

/// The major and minor version of the oldest supported Redis.
#[doc(hidden)]
pub const OLDEST_REDIS: (u16, u16) = (6, 2);

/// Major, minor and patch.
type Version = (u16, u16, u16);

/// The fields of `INFO` and `CONFIG GET` that the client uses. Not a public interface.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Info {
    redis: Option<Version>,
    valkey: Option<Version>,
    kvrocks: Option<Version>,
    /// The version of Redis by `HELLO`, which even a user without `INFO` may run.
    redis_in_hello: Option<Version>,
    pub(crate) run_id: Option<Arc<str>>,
    pub(crate) uptime: Option<Duration>,
    pub(crate) role: Option<Role>,
    pub(crate) replication: Option<Arc<str>>,
    /// The previous replication ID (`master_replid2`).
    pub(crate) former: Option<Arc<str>>,
    pub(crate) append_only: Option<bool>,
    has_append_only_setting: bool,
    pub(crate) eviction: Option<Arc<str>>,
    pub(crate) max_memory: Option<u64>,
    pub(crate) evicted_keys: Option<u64>,
    pub(crate) fsync: Option<Arc<str>>,
    syncs_in_rewrite: bool,
    has_io_threads: bool,
    replay_errors: Option<u64>,
    /// Whether it is a node of a cluster, so that the keys of one command must share a slot.
    pub(crate) cluster: bool,
    pub(crate) is_sentinel: bool,
    /// The groups that a Sentinel monitors.
    pub(crate) groups: Vec<Arc<str>>,
    pub(crate) replicas: Vec<Replica>,
    /// The number of replicas that the server reports, whether it lists them or not.
    replica_count: Option<u64>,
    pub(crate) full_syncs: Option<u64>,
    partial_syncs: Option<u64>,
    connections: Option<u64>,
    max_connections: Option<u64>,
    pub(crate) accepted_connections: Option<u64>,
}

impl Info {
    /// Reads these replies to `INFO`, and masks the password of `address`.
    pub(crate) fn of<'a>(sections: impl IntoIterator<Item = &'a Value>, address: &Address) -> Self {
        let mut info = Self::default();
        sections.into_iter().for_each(|section| info.read(section));
        info.redact(address);
        info
    }

    /// Finds `evicted_keys` in a reply to `INFO stats`. It is read for every grant, so this skips
    /// the other fields.
    pub(crate) fn evicted_keys_in(stats: &Value) -> Option<u64> {
        let text = match stats {
            Value::BulkString(bytes) => str::from_utf8(bytes).ok()?,
            Value::SimpleString(text) | Value::VerbatimString { text, .. } => text,
            _ => return None,
        };
        text.lines().find_map(|line| line.strip_prefix("evicted_keys:"))?.trim().parse().ok()
    }

    /// The server's process, if it tells its run ID.
    pub(crate) fn run(&self) -> Option<Id> {
        self.run_id.as_ref().map(|run| Id::of(run.as_bytes()))
    }

    pub(crate) fn read(&mut self, info: &Value) {
        let text = match info {
            Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Value::SimpleString(text) | Value::VerbatimString { text, .. } => text.clone(),
            _ => return,
        };
        self.read_fields(text.lines().filter_map(|line| line.split_once(':')));
    }

    /// Reads fields of `INFO`, each with its value.
    pub fn read_fields<'a>(&mut self, fields: impl Iterator<Item = (&'a str, &'a str)>) {
        let (mut seconds, mut time) = (None, None);
        for (field, value) in fields {
            let value = value.trim();
            match field {
                "redis_version" => self.redis = version(value),
                "valkey_version" => self.valkey = version(value),
                "kvrocks_version" => self.kvrocks = version(value),
                "redis_mode" | "server_mode" => {
                    self.cluster = value == "cluster";
                    self.is_sentinel = value == "sentinel";
                }
                "run_id" if is_id(value) => self.run_id = Some(word(value)),
                "io_threads_active" => self.has_io_threads = value == "1",
                "uptime_in_seconds" => seconds = value.parse::<u64>().ok(),
                "server_time_usec" => time = value.parse::<u64>().ok(),
                "role" => {
                    self.role = match value {
                        "master" | "primary" => Some(Role::Primary),
                        "slave" | "replica" => Some(Role::Replica),
                        _ => None,
                    }
                }
                "connected_slaves" => self.replica_count = value.parse().ok(),
                "master_replid" => self.replication = Some(word(value)),
                "master_replid2" if is_id(value) => self.former = Some(word(value)),
                // Dragonfly has only snapshots, and so no field for an append-only file.
                "dragonfly_version" => self.append_only = self.append_only.or(Some(false)),
                "aof_enabled" => self.append_only = Some(value == "1"),
                "evicted_keys" => self.evicted_keys = value.parse().ok(),
                "maxmemory" => self.max_memory = value.parse().ok(),
                "maxmemory_policy" => self.eviction = Some(word(value)),
                "unexpected_error_replies" => self.replay_errors = value.parse().ok(),
                "connected_clients" => self.connections = value.parse().ok(),
                "total_connections_received" => self.accepted_connections = value.parse().ok(),
                // Dragonfly has the second spelling.
                "maxclients" | "max_clients" => self.max_connections = value.parse().ok(),
                "sync_full" => self.full_syncs = value.parse().ok(),
                "sync_partial_ok" => self.partial_syncs = value.parse().ok(),
                _ if is_numbered(field, "slave") && self.replicas.len() < MAX_LISTED => {
                    self.replicas.push(replica(value))
                }
                _ if is_numbered(field, "master") && self.groups.len() < MAX_LISTED => {
                    self.groups.extend(attribute(value, "name").map(word));
                }
                _ => {}
            }
        }

        self.count_lone_snapshot_links();

        if let Some(seconds) = seconds {
            // The server counts from the whole second in which it started to the current whole
            // second. Adding the current fraction lets all clients find the same start. Kvrocks
            // reads its clock separately for the two fields.
            let fraction = time.filter(|_| self.kvrocks.is_none()).unwrap_or(0) % 1_000_000;
            self.uptime =
                Some(Duration::from_secs(seconds).saturating_add(Duration::from_micros(fraction)));
        }
    }

    /// With Valkey's dual channel, a replica opens the link for the snapshot first. Until it has
    /// the other one too, that link stands for it.
    fn count_lone_snapshot_links(&mut self) {
        let main_links = self.replicas.iter().filter(|replica| !replica.is_second_link);
        let main_links: Vec<_> = main_links.map(|replica| replica.announced.clone()).collect();
        for replica in &mut self.replicas {
            replica.is_second_link &= main_links.contains(&replica.announced);
        }
    }

    pub fn is_replica(&self) -> bool {
        self.role == Some(Role::Replica)
    }

    /// The server's replicas, and the tools that it lists among them.
    pub fn replicas(&self) -> &[Replica] {
        &self.replicas
    }

    /// Whether `INFO` has the fields that the address option `confirm` needs. It also needs `WAIT`.
    pub fn has_confirm_fields(&self) -> bool {
        self.replication.is_some() && self.syncs().is_some()
    }

    /// Whether the server may be a primary with replicas, although it lists none. Azure Cache
    /// reports only its role, or a placeholder.
    pub fn may_hide_replicas(&self) -> bool {
        match self.role {
            Some(Role::Primary) if self.replicas.iter().any(Replica::is_placeholder) => true,
            Some(Role::Primary) => self.replicas.is_empty() && self.replica_count != Some(0),
            Some(Role::Replica) => false,
            None => true,
        }
    }

    /// How many replica connections the server has accepted.
    pub(crate) fn syncs(&self) -> Option<u64> {
        self.full_syncs?.checked_add(self.partial_syncs?)
    }

    /// How many more connections the server accepts.
    pub(crate) fn free_connections(&self) -> Option<u64> {
        Some(self.max_connections?.saturating_sub(self.connections?))
    }

    pub(crate) fn read_config(&mut self, config: &Value) {
        for (name, value) in text_pairs(config) {
            self.read_setting(&name, &value);
        }
    }

    pub(crate) fn read_hello(&mut self, hello: &Value) {
        let fields: HashMap<_, _> = text_pairs(hello).into_iter().collect();
        if fields.get("server").is_some_and(|server| server == "redis") {
            self.redis_in_hello = fields.get("version").and_then(|text| version(text));
        }
    }

    /// Reads a setting of `CONFIG GET`.
    pub fn read_setting(&mut self, name: &str, value: &str) {
        match name {
            "appendonly" => self.has_append_only_setting = true,
            "appendfsync" => self.fsync = Some(word(value)),
            "maxmemory" => self.max_memory = value.parse().ok(),
            "maxmemory-policy" => self.eviction = Some(word(value)),
            "io-threads" => self.has_io_threads = value != "1",
            "no-appendfsync-on-rewrite" => self.syncs_in_rewrite = value == "no",
            _ => {}
        }
    }

    /// Masks the node's password in the text fields.
    pub(crate) fn redact(&mut self, address: &Address) {
        let ids = [&mut self.run_id, &mut self.replication, &mut self.former].into_iter().flatten();
        let settings = [&mut self.eviction, &mut self.fsync].into_iter().flatten();
        let settings = settings.filter(|value| !ServerMessage::is_setting_keyword(value));
        let listed =
            self.replicas.iter_mut().map(|replica| &mut replica.address).chain(&mut self.groups);
        for word in ids.chain(settings).chain(listed).filter(|_| address.has_password()) {
            *word = address.redact(word);
        }
    }

    /// The listed replicas that could be promoted.
    pub(crate) fn replica_servers(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| !replica.is_tool())
    }

    pub(crate) fn count_replicas(&self) -> Replicas {
        let count = |test: fn(&Replica) -> bool| {
            u8::try_from(self.replica_servers().filter(|it| test(it)).count()).unwrap_or(u8::MAX)
        };
        Replicas {
            are_hidden: self.may_hide_replicas(),
            listed: count(|_| true),
            silent: count(|replica| replica.is_silent),
            in_sync: count(Replica::is_in_sync),
        }
    }

    /// What the server shows of its persistence.
    pub fn persistence(&self) -> Persistence {
        let product = self.product().filter(|(name, _)| matches!(*name, "Redis" | "Valkey"));
        Persistence {
            has_append_only_file: self.append_only == Some(true),
            syncs_always: self.fsync.as_deref() == Some("always"),
            syncs_in_rewrite: self.syncs_in_rewrite,
            has_io_threads: self.has_io_threads,
            major_version: product.map(|(_, (major, _, _))| major),
            replay_errors: self.replay_errors,
        }
    }

    /// Whether `SET … IFEQ` can overwrite another key, or crash the server, while its table of keys
    /// shrinks (redis#16121). Redis has the command from 8.4, and the fix from 8.12.
    pub(crate) fn has_faulty_set_ifeq(&self) -> bool {
        let product = self.product().or(self.redis_in_hello.map(|version| ("Redis", version)));
        matches!(product, Some(("Redis", (8, 4..12, _))))
    }

    /// `None` if the server does not tell.
    pub fn has_append_only_file(&self) -> Option<bool> {
        self.append_only
    }

    /// Whether `CONFIG GET` shows `appendonly`. Hosted services hide it.
    pub fn has_append_only_setting(&self) -> bool {
        self.has_append_only_setting
    }

    /// Whether `CONFIG GET` works, and takes several names, as from Redis 7.0.
    pub(crate) fn can_get_several_settings(&self) -> bool {
        self.has_append_only_setting && self.redis >= Some((7, 0, 0))
    }

    pub(crate) fn capabilities(&self) -> Capabilities {
        let at_least = |version: Option<Version>, (major, minor): (u16, u16)| {
            version >= Some((major, minor, 0))
        };
        let delete = if self.valkey.is_some() {
            at_least(self.valkey, (9, 0)).then_some(NativeDelete::Delifeq)
        } else {
            at_least(self.redis, (8, 4)).then_some(NativeDelete::Delex)
        };
        let set_ifeq = if self.valkey.is_some() {
            at_least(self.valkey, (8, 1))
        } else {
            at_least(self.redis, (8, 12))
        };
        let multi_set = if self.valkey.is_some() {
            at_least(self.valkey, (9, 1))
        } else {
            at_least(self.redis, (8, 4))
        };

        Capabilities {
            multi_set,
            // Every Valkey reports a Redis version of 7.2 or newer here.
            set_get: at_least(self.redis, (7, 0)),
            delete,
            one_slot: self.cluster,
            set_ifeq,
            faulty_set_ifeq: self.has_faulty_set_ifeq(),
            ..Capabilities::default()
        }
    }

    /// Whether this is a Redis before 6.2. Kvrocks always reports Redis 4.0, whatever it supports.
    pub(crate) fn is_too_old(&self) -> bool {
        matches!(self.product(), Some(("Redis", (major, minor, _))) if (major, minor) < OLDEST_REDIS)
    }

    /// The product's name and version. Compatible servers also report a Redis version that is not
    /// their own.
    pub fn product(&self) -> Option<(&'static str, Version)> {
        let products = [("Valkey", self.valkey), ("Kvrocks", self.kvrocks), ("Redis", self.redis)];
        products.into_iter().find_map(|(name, version)| Some((name, version?)))
    }

    /// The product name and version, such as `Valkey 9.1.0`.
    pub fn version(&self) -> Option<Arc<str>> {
        let (name, (major, minor, patch)) = self.product()?;
        Some(format!("{name} {major}.{minor}.{patch}").into())
    }
}

/// The entries of a map that are text. RESP2 sends a map as a flat array.
fn text_pairs(map: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| match value {
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        Value::SimpleString(text) => Some(text.clone()),
        _ => None,
    };
    let pair = |name, value| text(name).zip(text(value));
    match map {
        Value::Map(pairs) => pairs.iter().filter_map(|(name, value)| pair(name, value)).collect(),
        Value::Array(flat) => {
            flat.as_chunks().0.iter().filter_map(|[name, value]| pair(name, value)).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether `field` is an item of a list, such as `slave0`.
fn is_numbered(field: &str, list: &str) -> bool {
    field.strip_prefix(list).is_some_and(|number| number.parse::<u32>().is_ok())
}

/// One value of a line such as `ip=10.0.0.2,port=6379,state=online`.
fn attribute<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn replica(line: &str) -> Replica {
    let [ip, port, state, offset, lag] =
        ["ip", "port", "state", "offset", "lag"].map(|name| attribute(line, name).unwrap_or("?"));
    let address = if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") };
    Replica {
        address: word(&address),
        announced: shown(&address),
        // A replica is listed as online while it still loads the snapshot, but with an offset of 0.
        is_syncing: state != "online" || offset == "0",
        is_silent: lag.parse().is_ok_and(|lag: u64| lag > MAX_REPLICA_LAG),
        is_second_link: attribute(line, "type") == Some("rdb-channel"),
    }
}

fn version(text: &str) -> Option<Version> {
    let mut parts = text.trim().split('.');
    let major = parts.next()?.parse().ok()?;
    let mut next = || parts.next().and_then(|part| part.parse().ok()).unwrap_or(0);
    Some((major, next(), next()))
}

/// Whether `text` is a real ID. Servers report a missing one as all zeros.
fn is_id(text: &str) -> bool {
    text.bytes().any(|byte| byte != b'0')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::redis::probe::lists::read_lists;

    fn info(text: &str) -> Info {
        let mut info = Info::default();
        info.read(&Value::BulkString(text.as_bytes().to_vec()));
        info
    }

    fn bulk(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    /// RESP2 and RESP3 encode sorted sets and `CONFIG GET` replies differently.
    #[test]
    fn resp2_and_resp3_replies_are_parsed() {
        let entry = "use 1@a";
        let text = bulk(entry);
        let at = 1_000.0;
        let older = Value::Array(vec![text.clone(), bulk("1000")]);
        let newer = Value::Array(vec![Value::Array(vec![text, Value::Double(at)])]);
        assert_eq!(read_lists(&older, 2_000), read_lists(&newer, 2_000));
        assert_ne!(read_lists(&older, 2_000), read_lists(&Value::Array(vec![]), 2_000));

        let simple = |text: &str| Value::SimpleString(text.into());
        for (name, value) in
            [(bulk("appendfsync"), bulk("always")), (simple("appendfsync"), simple("always"))]
        {
            let mut found = Info::default();
            found.read_config(&Value::Array(vec![name.clone(), value.clone()]));
            assert_eq!(found.fsync.as_deref(), Some("always"));
            let mut found = Info::default();
            found.read_config(&Value::Map(vec![(name, value)]));
            assert_eq!(found.fsync.as_deref(), Some("always"));
        }
    }

    #[test]
    fn free_connections_are_read_in_the_spellings_of_redis_and_dragonfly() {
        for limit in ["maxclients", "max_clients"] {
            let text = format!("connected_clients:5\r\n{limit}:30\r\n");
            assert_eq!(info(&text).free_connections(), Some(25), "{limit}");
        }
    }

    #[test]
    fn capabilities_depend_on_the_version() {
        let cases = [
            ("redis_version:6.2.14\r\n", false, None, false),
            ("redis_version:7.0.15\r\n", true, None, false),
            ("redis_version:8.2.1\r\n", true, None, false),
            ("redis_version:8.4.0\r\n", true, Some(NativeDelete::Delex), false),
            ("redis_version:8.10.3\r\n", true, Some(NativeDelete::Delex), false),
            ("redis_version:8.12.0\r\n", true, Some(NativeDelete::Delex), true),
            (
                "redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:8.0.3\r\n",
                true,
                None,
                false,
            ),
            (
                "redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:8.1.3\r\n",
                true,
                None,
                true,
            ),
            (
                "redis_version:7.2.4\r\nvalkey_version:9.0.1\r\n",
                true,
                Some(NativeDelete::Delifeq),
                true,
            ),
            (
                "redis_version:7.2.4\r\nvalkey_version:9.1.0\r\n",
                true,
                Some(NativeDelete::Delifeq),
                true,
            ),
            ("", false, None, false),
            ("redis_version:nonsense\r\n", false, None, false),
        ];

        for (text, set_get, delete, set_ifeq) in cases {
            let faulty_set_ifeq = text.contains(":8.4.") || text.contains(":8.10.");
            let multi_set = faulty_set_ifeq || text.contains(":8.12.") || text.contains(":9.1.");
            let expected = Capabilities {
                set_get,
                delete,
                set_ifeq,
                faulty_set_ifeq,
                multi_set,
                ..Capabilities::default()
            };
            assert_eq!(info(text).capabilities(), expected, "{text}");
        }

        assert!(info("redis_version:7.0.15\r\nredis_mode:cluster\r\n").capabilities().one_slot);
        assert!(!info("redis_version:7.0.15\r\nredis_mode:standalone\r\n").capabilities().one_slot);

        let mut nothing = Info::default();
        nothing.read(&Value::Int(3));
        assert_eq!((nothing.clone(), nothing.version()), (Info::default(), None));
        assert_eq!(
            info("redis_version:7.2.4\nvalkey_version:9.1.0").version().as_deref(),
            Some("Valkey 9.1.0")
        );
    }

    /// A server counts as durable only if all three persistence settings allow it.
    #[test]
    fn durability_requires_every_relevant_setting() {
        let config = |fsync: &str, rewrite: &str| {
            [bulk("no-appendfsync-on-rewrite"), bulk(rewrite), bulk("appendfsync"), bulk(fsync)]
        };
        let is_durable = |text: &str, config: &Value| {
            let mut info = info(&format!("{text}unexpected_error_replies:0"));
            info.read_config(config);
            info.persistence().is_durable()
        };
        let good = config("always", "no");
        let map = Value::Map(vec![
            (good[0].clone(), good[1].clone()),
            (good[2].clone(), good[3].clone()),
        ]);
        let good = Value::Array(good.to_vec());

        assert!(is_durable("aof_enabled:1\r\n", &good) && is_durable("aof_enabled:1\r\n", &map));
        assert!(!is_durable("aof_enabled:0\r\n", &good) && !is_durable("", &good));
        assert!(!is_durable("aof_enabled:1\r\n", &Value::Array(config("everysec", "no").to_vec())));
        assert!(!is_durable("aof_enabled:1\r\n", &Value::Array(config("always", "yes").to_vec())));
        assert!(!is_durable("aof_enabled:1\r\n", &Value::Nil));
    }

    #[test]
    fn durability_requires_a_replay_without_errors() {
        let config = ["no-appendfsync-on-rewrite", "no", "appendfsync", "always"].map(bulk);
        for (stats, expected) in [
            ("unexpected_error_replies:0", true),
            ("unexpected_error_replies:2", false),
            ("", false),
        ] {
            let mut info = info(&format!("aof_enabled:1\r\n{stats}"));
            info.read_config(&Value::Array(config.to_vec()));
            assert_eq!(info.persistence().is_durable(), expected, "{stats}");
        }
    }

    #[test]
    fn replicas_and_monitored_groups_are_listed() {
        let found = info(
            "slave0:ip=10.0.0.2,port=1,state=online,offset=70,lag=1\r\nslave1:ip=::1,port=2,state=online,offset=0,lag=0\r\n\
             slave2:ip=c,port=3,state=online,offset=9,lag=8\r\nslave_priority:100\r\nmaster0:name=locks,status=ok\r\n\
             master_repl_offset:70\r\nsync_full:2\r\nsync_partial_ok:3\r\nsync_partial_err:9\r\n",
        );
        let replicas: Vec<_> =
            found.replicas.iter().map(|it| (&*it.address, it.is_syncing, it.is_silent)).collect();
        assert_eq!(
            replicas,
            [("10.0.0.2:1", false, false), ("[::1]:2", true, false), ("c:3", false, true)]
        );
        assert_eq!((found.groups.join(","), found.syncs()), ("locks".to_owned(), Some(5)));
    }

    #[test]
    fn a_replica_counts_once_with_either_or_both_of_its_channels() {
        let snapshot = "ip=a,port=1,state=wait_bgsave,offset=0,lag=0,type=rdb-channel";
        let main = "ip=a,port=1,state=bg_transfer,offset=0,lag=0,type=main-channel";
        for text in [
            format!("slave0:{snapshot}"),
            format!("slave0:{snapshot}\nslave1:{main}"),
            format!("slave0:{main}"),
        ] {
            assert_eq!(info(&text).replicas.iter().filter(|it| !it.is_tool()).count(), 1, "{text}");
        }
    }

    #[test]
    fn lists_are_bounded_and_take_only_numbered_fields() {
        let lines = (0..40).map(|n| format!("slave{n}:lag=2\nmaster{n}:name=a\n"));
        let found =
            info(&format!("redis_mode:sentinel\nother:name=b\n{}", String::from_iter(lines)));
        assert_eq!(found.groups, vec![Arc::from("a"); MAX_LISTED]);
        assert_eq!(found.replicas.iter().filter(|replica| !replica.is_silent).count(), MAX_LISTED);
        assert!(found.is_sentinel && !info("redis_mode:standalone").is_sentinel);
    }

    /// Otherwise a node that one client finds old enough could be too young for a client that
    /// starts later.
    #[test]
    fn uptime_has_subsecond_precision_if_the_server_reports_its_time() {
        let uptime = |text: &str| info(text).uptime.map(|uptime| uptime.as_millis());
        let text = "server_time_usec:1700000000750000\r\nuptime_in_seconds:3\r\n";
        assert_eq!(uptime(text), Some(3_750));
        assert_eq!(uptime(&format!("{text}kvrocks_version:2.13.0")), Some(3_000));
        assert_eq!(uptime("uptime_in_seconds:3"), Some(3_000));
        assert_eq!(uptime("server_time_usec:1700000000750000"), None);
    }

    #[test]
    fn an_all_zero_replid2_means_no_previous_primary() {
        let former = |id: &str| info(&format!("master_replid2:{id}\r\n")).former;
        assert_eq!((former("0000"), former("00a0").as_deref()), (None, Some("00a0")));
    }

    /// Some servers report zeros in place of an ID. Two such servers must not look like one.
    #[test]
    fn an_id_of_zeros_is_no_id() {
        let found = info("run_id:0000\r\nmaster_replid2:0000\r\n");
        assert_eq!((found.run_id, found.former), (None, None));
    }
}
