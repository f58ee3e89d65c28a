//! A private network for one test, in which hosts get new addresses or drop packets. Needs Linux, `unshare` and `ip`.

use std::collections::BTreeMap;
use std::env;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;

use crate::isolation::{assert_passed, rerun};

/// Set inside the namespace, to the path of its hosts file.
const INSIDE: &str = "REDQUORUM_TEST_HOSTS";

/// Covers the system's hosts file with `$0`, and routes the documentation subnet to a link on which nobody replies. A host is
/// reachable while a more specific route makes its address local.
const SET_UP: &str = r#"set -e
mount --bind "$0" /etc/hosts
ip link set lo up
ip link add void arp off up type veth peer name far
ip link set far up
ip address add 192.0.2.1/32 dev lo
ip route add 192.0.2.0/24 dev void src 192.0.2.1
exec "$@"
"#;

/// The hosts file is overwritten at this size. Truncating it would let a concurrent lookup see no names.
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
    /// Runs the calling test again inside new namespaces. That run gets the network, and this one `None` once it has passed.
    #[track_caller]
    pub fn enter() -> Option<Self> {
        if let Some(hosts_file) = env::var_os(INSIDE) {
            return Some(Self { hosts_file: hosts_file.into(), state: Mutex::default() });
        }
        let name = std::thread::current().name().expect("a test's thread has its name").to_owned();
        let hosts_file = tempfile::NamedTempFile::new().expect("a file");
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "--net", "sh", "-c", SET_UP]).arg(hosts_file.path());
        unshare.arg(env::current_exe().expect("this program")).env(INSIDE, hosts_file.path());
        // Without it, the C library may return only a name's first line.
        unshare.env("RESOLV_MULTI", "on");
        match rerun(&mut unshare, &name) {
            Ok(output) if String::from_utf8_lossy(&output.stdout).contains("running ") => {
                assert_passed(&output, &name);
            }
            refused => crate::skip(&format!("needs a network namespace: {refused:?}")),
        }
        None
    }

    /// Makes `name` resolve to these addresses.
    pub fn resolve(&self, name: &str, addresses: &[Ipv4Addr]) {
        let mut state = self.state.lock().expect("no panic");
        state.names.insert(name.to_owned(), addresses.to_vec());
        let lines =
            state.names.iter().flat_map(|(name, ips)| ips.iter().map(move |ip| format!("{ip} {name}\n")));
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

    /// Drops all packets to and from the address of `name`, which still resolves to it. No connection is closed or refused.
    pub fn unplug(&self, name: &str) {
        let address = self.state.lock().expect("no panic").names[name][0];
        change_local_route("delete", address);
    }
}

fn change_local_route(verb: &str, address: Ipv4Addr) {
    let route = format!("route {verb} local {address} dev lo src 192.0.2.1");
    assert!(Command::new("ip").args(route.split(' ')).status().expect("ip runs").success(), "ip {route}");
}
