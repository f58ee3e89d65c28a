//! A private network for one test, in which hosts get new addresses or drop packets. Needs Linux,
//! `unshare` and `ip`, and `nft` for random loss.

use std::collections::BTreeMap;
use std::env;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use crate::isolation::{assert_passed, rerun};

/// Set inside the namespace, to the path of its hosts file.
const INSIDE: &str = "REDQUORUM_TEST_HOSTS";

/// Covers the system's hosts file with `$0`, and routes the documentation subnet to a link on which
/// nobody replies. A host is reachable while a more specific route makes its address local.
const SET_UP: &str = r#"set -e
mount --bind "$0" /etc/hosts
ip link set lo up
ip link add void arp off up type veth peer name far
ip link set far up
ip address add 192.0.2.1/32 dev lo
ip route add 192.0.2.0/24 dev void src 192.0.2.1
exec "$@"
"#;

/// The hosts file is overwritten at this size. Truncating it would let a concurrent lookup see no
/// names.
const HOSTS_FILE_SIZE: usize = 2_048;

/// The network and mount namespaces of the calling test, which its servers and clients share.
pub struct Network {
    hosts_file: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    names: BTreeMap<String, Vec<Ipv4Addr>>,
    assigned: u8,
}

impl Network {
    /// Runs the calling test again inside new namespaces. That run gets the network, and this one
    /// `None` once it has passed.
    #[track_caller]
    pub fn enter() -> Option<Self> {
        Self::enter_with(&[])
    }

    /// The same, with these variables added to the environment of the inner run.
    #[track_caller]
    pub fn enter_with(variables: &[(&str, &Path)]) -> Option<Self> {
        if let Some(network) = Self::current() {
            return Some(network);
        }
        let name = std::thread::current().name().expect("a test's thread has its name").to_owned();
        let hosts_file = tempfile::NamedTempFile::new().expect("a file");
        match rerun(this_program_inside(hosts_file.path()).envs(variables.iter().copied()), &name) {
            Ok(output) if String::from_utf8_lossy(&output.stdout).contains("running ") => {
                assert_passed(&output, &name);
            }
            refused => crate::skip(&format!("needs a network namespace: {refused:?}")),
        }
        None
    }

    /// The same for a whole program. The outer run exits when the inner one has succeeded.
    pub fn enter_as_program() -> Result<Self, String> {
        if let Some(network) = Self::current() {
            return Ok(network);
        }
        let hosts_file = tempfile::NamedTempFile::new().expect("a file");
        let status = this_program_inside(hosts_file.path()).args(env::args_os().skip(1)).status();
        drop(hosts_file);
        match status {
            Ok(status) if status.success() => std::process::exit(0),
            Ok(status) => Err(format!("failed in its network namespace, with {status}")),
            Err(error) => Err(format!("needs `unshare`: {error}")),
        }
    }

    fn current() -> Option<Self> {
        Some(Self { hosts_file: env::var_os(INSIDE)?.into(), state: Mutex::default() })
    }

    /// Drops this share of the TCP packets to and from a port, at random, until the result is
    /// dropped.
    pub fn lose_packets(&self, port: u16, percent: u32) -> Result<PacketLoss, String> {
        let matches = ["dport", "sport"]
            .map(|side| format!("tcp {side} {port} numgen random mod 100 lt {percent}"));
        PacketLoss::start(format!("inet loss{port}"), &matches)
    }

    /// Drops all TCP packets to and from a port at one address, until the result is dropped. The
    /// server's other addresses stay reachable.
    pub fn block(&self, address: Ipv4Addr, port: u16) -> Result<PacketLoss, String> {
        let matches = [
            format!("ip daddr {address} tcp dport {port}"),
            format!("ip saddr {address} tcp sport {port}"),
        ];
        PacketLoss::start(format!("inet block{port}"), &matches)
    }

    /// Drops the TCP packets to and from a port that are longer than `mtu`, as a VPN does if path
    /// MTU discovery is blocked.
    pub fn drop_large_packets(&self, port: u16, mtu: u16) -> Result<PacketLoss, String> {
        let matches =
            ["dport", "sport"].map(|side| format!("tcp {side} {port} meta length gt {mtu}"));
        PacketLoss::start(format!("inet large{port}"), &matches)
    }

    /// Makes `name` resolve to these addresses.
    pub fn resolve(&self, name: &str, addresses: &[Ipv4Addr]) {
        let mut state = self.state.lock().expect("no panic");
        state.names.insert(name.to_owned(), addresses.to_vec());
        let lines = state
            .names
            .iter()
            .flat_map(|(name, ips)| ips.iter().map(move |ip| format!("{ip} {name}\n")));
        let text = format!("{:HOSTS_FILE_SIZE$}\n", lines.collect::<String>());
        let file = File::options().write(true).open(&self.hosts_file);
        file.and_then(|file| file.write_all_at(text.as_bytes(), 0)).expect("write the host names");
    }

    /// Gives the host `name` an address that was never used.
    pub fn plug_in(&self, name: &str) {
        let address = {
            let mut state = self.state.lock().expect("no panic");
            state.assigned += 1;
            Ipv4Addr::new(192, 0, 2, 1 + state.assigned)
        };
        change_local_route("add", address);
        self.resolve(name, &[address]);
    }

    /// Drops all packets to and from the address of `name`, which still resolves to it. No
    /// connection is closed or refused.
    pub fn unplug(&self, name: &str) {
        let address = self.state.lock().expect("no panic").names[name][0];
        change_local_route("delete", address);
    }
}

/// See [`Network::lose_packets`].
#[must_use]
pub struct PacketLoss {
    table: String,
}

impl PacketLoss {
    fn start(table: String, matches: &[String]) -> Result<Self, String> {
        // On output, the kernel would tell the sender, which then needs no timeout to send again.
        nft(&format!(
            "add table {table}; add chain {table} arrival {{ type filter hook input priority 0; }}"
        ))?;
        for packets in matches {
            nft(&format!("add rule {table} arrival {packets} drop"))?;
        }
        Ok(Self { table })
    }
}

impl Drop for PacketLoss {
    fn drop(&mut self) {
        nft(&format!("delete table {}", self.table)).expect("end the packet loss");
    }
}

fn nft(commands: &str) -> Result<(), String> {
    match Command::new("nft").arg(commands).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("needs nftables: {}", String::from_utf8_lossy(&output.stderr))),
        Err(error) => Err(format!("needs `nft` from nftables: {error}")),
    }
}

fn this_program_inside(hosts_file: &Path) -> Command {
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--mount", "--net", "sh", "-c", SET_UP]).arg(hosts_file);
    unshare.arg(env::current_exe().expect("this program")).env(INSIDE, hosts_file);
    // Without it, the C library may return only a name's first line.
    unshare.env("RESOLV_MULTI", "on");
    unshare
}

fn change_local_route(verb: &str, address: Ipv4Addr) {
    let route = format!("route {verb} local {address} dev lo src 192.0.2.1");
    assert!(
        Command::new("ip").args(route.split(' ')).status().expect("ip runs").success(),
        "ip {route}"
    );
}
