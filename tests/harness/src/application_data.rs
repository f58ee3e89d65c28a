//! An application's keys of every type, on servers that also hold locks.

use std::time::Duration;

use redis::Value;

use crate::Server;

const TTL: Duration = Duration::from_secs(3_600);

/// A name for each kind of value, and the command and arguments that store it.
const VALUES: [(&str, &str, &[&str]); 10] = [
    ("counter", "SET", &["17"]),
    ("empty", "SET", &[""]),
    ("json", "SET", &[r#"{"user":7}"#]),
    ("text", "SET", &["revoked:by the administrator"]),
    ("bitmap", "SETBIT", &["1000000", "1"]),
    ("list", "RPUSH", &["a", "b"]),
    ("set", "SADD", &["a", "b"]),
    ("hash", "HSET", &["f", "v"]),
    ("sorted", "ZADD", &["1", "n", "2", "m"]),
    ("stream", "XADD", &["1-1", "f", "v"]),
];

/// Each kind of value, with and without an expiry. Every name is used as a key, and as a
/// semaphore's first slot.
pub struct ApplicationData<'a> {
    servers: &'a [Server],
    /// Each key, whether it expires, and its serialised value on each server.
    keys: Vec<(String, bool, Vec<Value>)>,
    names: Vec<String>,
}

impl<'a> ApplicationData<'a> {
    /// Writes the keys to each server.
    pub fn fill(servers: &'a [Server]) -> Self {
        let mut data = Self { servers, keys: Vec::new(), names: Vec::new() };
        for (kind, command, arguments) in VALUES {
            for (name, expires) in
                [(format!("kept:{kind}"), false), (format!("cached:{kind}"), true)]
            {
                for key in [name.clone(), format!("{name}:slot:0")] {
                    for server in servers {
                        server.command(&[&[command, &key], arguments].concat());
                        if expires {
                            server.command(&["EXPIRE", &key, &TTL.as_secs().to_string()]);
                        }
                    }
                    let values = data.values(&key);
                    data.keys.push((key, expires, values));
                }
                data.names.push(name);
            }
        }
        data
    }

    /// The names under which a lock or a semaphore meets the application's data.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Panics if a key has changed its value, or has gained, lost or changed its expiry.
    #[track_caller]
    pub fn assert_unchanged(&self) {
        for (key, expires, values) in &self.keys {
            assert_eq!(self.values(key), *values, "the value of {key}");
            let expected = if *expires { TTL / 2..=TTL } else { Duration::MAX..=Duration::MAX };
            for ttl in self.servers.iter().map(|server| server.pttl(key)) {
                assert!(
                    ttl.is_some_and(|ttl| expected.contains(&ttl)),
                    "the TTL of {key} is {ttl:?}"
                );
            }
        }
    }

    fn values(&self, key: &str) -> Vec<Value> {
        self.servers.iter().map(|server| server.command(&["DUMP", key])).collect()
    }
}
