//! A DNS server that fails or stalls on demand. The C library of a [`Network`] asks it for the
//! names that the hosts file lacks.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tempfile::NamedTempFile;

use crate::Network;

/// With the longest timeout that the C library allows, a held query is not repeated during a test.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Through this socket, the module `resolve` would reach the machine's own resolver from any
/// network.
const RESOLVED_SOCKET: &str = "/run/systemd/resolve/io.systemd.Resolve";

// The message format of RFC 1035, section 4.1.
const HEADER_LEN: usize = 12;
const TYPE_A: [u8; 2] = [0, 1];
const SERVER_FAILURE: u8 = 2;
const NO_SUCH_NAME: u8 = 3;
const REFUSED: u8 = 5;

/// What a [`NameServer`] does with a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lookups {
    /// It replies with the published address.
    Answered,
    /// It replies with the error `SERVFAIL`.
    Failed,
    /// It replies with the error `REFUSED`.
    Refused,
    /// It replies only once the mode changes. Until then, the query is as good as lost.
    Held,
}

/// The only name server of a [`Network`]. It runs until the test's process ends.
pub struct NameServer {
    state: Arc<Mutex<State>>,
    /// The files that cover the system's, in this network only.
    resolv_conf: NamedTempFile,
    nsswitch_conf: NamedTempFile,
}

struct State {
    socket: UdpSocket,
    names: BTreeMap<String, Ipv4Addr>,
    mode: Lookups,
    held: Vec<(Vec<u8>, SocketAddr)>,
    failures: u64,
    denials: u64,
}

impl NameServer {
    /// Starts it with no names. The network's namespaces keep its port and its settings from the
    /// rest of the system.
    pub fn start(_: &Network) -> Self {
        if Path::new(RESOLVED_SOCKET).exists() {
            cover(RESOLVED_SOCKET);
        }
        let socket = UdpSocket::bind("127.0.0.1:53").expect("a free port");
        let state = Arc::new(Mutex::new(State {
            socket: socket.try_clone().expect("share the socket"),
            names: BTreeMap::new(),
            mode: Lookups::Answered,
            held: Vec::new(),
            failures: 0,
            denials: 0,
        }));
        let served = state.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut buffer) {
                served.lock().expect("no panic").handle(buffer[..length].to_vec(), client);
            }
        });
        let server = Self {
            state,
            resolv_conf: cover("/etc/resolv.conf"),
            nsswitch_conf: cover("/etc/nsswitch.conf"),
        };
        server.use_resolver(Ipv4Addr::LOCALHOST, LONGEST_TIMEOUT);
        server.use_sources("files dns");
        server
    }

    /// Makes the C library send its queries to this address, and wait this long for a reply.
    pub fn use_resolver(&self, address: Ipv4Addr, timeout: Duration) {
        let text = format!(
            "nameserver {address}\nsearch .\noptions timeout:{} attempts:1\n",
            timeout.as_secs()
        );
        std::fs::write(&self.resolv_conf, text).expect("write the settings");
    }

    /// Sets the `hosts:` line of `nsswitch.conf`. Call it before the first lookup.
    pub fn use_sources(&self, sources: &str) {
        std::fs::write(&self.nsswitch_conf, format!("hosts: {sources}\n"))
            .expect("write the settings");
    }

    /// Makes `name` resolve to this address.
    pub fn publish(&self, name: &str, address: Ipv4Addr) {
        self.state().names.insert(name.to_owned(), address);
    }

    /// Deletes `name`, so that the answer is "no such name".
    pub fn delete(&self, name: &str) {
        self.state().names.remove(name);
    }

    /// Treats all further queries, and the held ones, in this way.
    pub fn set(&self, mode: Lookups) {
        let mut state = self.state();
        state.mode = mode;
        for (query, client) in std::mem::take(&mut state.held) {
            state.handle(query, client);
        }
    }

    /// How many queries for an IPv4 address it has failed.
    pub fn failures(&self) -> u64 {
        self.state().failures
    }

    /// How many queries for an IPv4 address it has answered with "no such name".
    pub fn denials(&self) -> u64 {
        self.state().denials
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }
}

impl State {
    fn handle(&mut self, query: Vec<u8>, client: SocketAddr) {
        if self.mode == Lookups::Held {
            return self.held.push((query, client));
        }
        let (name, name_end) = name_in(&query);
        let wants_ipv4 = query[name_end..].starts_with(&TYPE_A);
        // The reply repeats the query's ID and question, with the flags of a recursive server's
        // response.
        let mut reply = query[..name_end + 4].to_vec();
        reply[2..HEADER_LEN].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0]);
        match self.names.get(&name) {
            _ if self.mode == Lookups::Failed => {
                reply[3] |= SERVER_FAILURE;
                self.failures += u64::from(wants_ipv4);
            }
            _ if self.mode == Lookups::Refused => {
                reply[3] |= REFUSED;
                self.failures += u64::from(wants_ipv4);
            }
            None => {
                reply[3] |= NO_SUCH_NAME;
                self.denials += u64::from(wants_ipv4);
            }
            Some(address) if wants_ipv4 => {
                // One record: a pointer to the question's name, type A, class IN, a TTL of 0, and
                // four bytes of data.
                reply[7] = 1;
                reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
                reply.extend(address.octets());
            }
            Some(_) => {
                // No address, and the root's SOA record, by which a cache may remember that for an
                // hour (RFC 2308).
                reply[9] = 1;
                reply.extend([0, 0, 6, 0, 1, 0, 0, 0x0e, 0x10, 0, 22, 0, 0]);
                reply.extend([3_600_u32; 5].into_iter().flat_map(u32::to_be_bytes));
            }
        }
        self.socket.send_to(&reply, client).expect("send the reply");
    }
}

/// Mounts an empty file over `path`.
fn cover(path: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file");
    let mounted = Command::new("mount").arg("--bind").arg(file.path()).arg(path).status();
    assert!(mounted.expect("mount runs").success(), "cover {path}");
    file
}

/// The name that a query asks for, and the offset behind it.
fn name_in(query: &[u8]) -> (String, usize) {
    let mut labels = Vec::new();
    let mut offset = HEADER_LEN;
    while let length @ 1.. = usize::from(query[offset]) {
        labels.push(String::from_utf8_lossy(&query[offset + 1..][..length]));
        offset += 1 + length;
    }
    (labels.join("."), offset + 1)
}
