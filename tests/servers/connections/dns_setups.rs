//! The table of `docs/addresses.md`: what the real C library lets a client tell apart, with each
//! common `hosts:` line.
//!
//! Each line meets a deleted name and each kind of outage, first directly and then behind a real
//! DNS cache.
//!
//! It deletes a name, and lets the name server fail, refuse and stay silent. It also stops the
//! cache, dnsmasq. With every line, the client forgets a deleted name, and treats all these outages
//! alike.
//!
//! This test does not cover Fedora's line with a running systemd-resolved, nor Alpine's musl. Nor
//! does it cover macOS or Docker's resolver. By their source code, macOS reports an outage as "no
//! such name", and Docker reports it as a failure.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::net::{Ipv4Addr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clients::{SOON, TTL, held_on_all, undelayed};
use harness::{Lookups, NameServer, Network, Poller, Server, eventually};
use redquorum::{Health, LockGuard, Redlock};

use super::dns_outages::break_connections;

/// The shortest timeout that the C library allows.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

const CACHE_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 53);

/// What becomes of a name's last address, and so of a lock whose connection breaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LastAddress {
    Used,
    Forgotten,
}

/// Makes a test of each row, since the C library's settings apply to a whole process.
macro_rules! in_an_outage {
    ($($name:ident: $sources:literal => $expected:ident,)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            assert_row($sources, LastAddress::$expected).await;
        }
    )*};
}

// With every line, the address of a deleted name must be forgotten.
in_an_outage! {
    debian: "files dns" => Used,
    ubuntu_desktop: "files mdns4_minimal [NOTFOUND=return] dns" => Used,
    myhostname_before_dns: "files myhostname dns" => Used,
    fedora_without_resolved: "files myhostname mdns4_minimal [NOTFOUND=return] resolve [!UNAVAIL=return] dns" => Used,
    red_hat: "files dns myhostname" => Forgotten,
    last_module_not_installed: "files dns not_installed" => Forgotten,
}

async fn assert_row(sources: &str, in_outage: LastAddress) {
    let Some(tools) = std::env::var_os("REDQUORUM_DNS_TOOLS").map(PathBuf::from) else {
        return harness::skip("needs dnsmasq and libnss-myhostname (REDQUORUM_DNS_TOOLS)");
    };
    let Some(network) = Network::enter_with(&[("LD_LIBRARY_PATH", &modules_in(&tools))]) else {
        return;
    };
    let dns = NameServer::start(&network);
    dns.use_sources(sources);
    assert_eq!(resolves("any.localhost"), sources.contains("myhostname"), "the module loads");
    let server = Server::start();
    let cache = Cache::start(&tools);

    for (route, resolver) in [("direct", Ipv4Addr::LOCALHOST), ("cached", CACHE_ADDRESS)] {
        dns.use_resolver(resolver, LOOKUP_TIMEOUT);
        for outage in [Lookups::Failed, Lookups::Refused, Lookups::Held] {
            let holder = Holder::start(&dns, &server, &format!("{route}-{outage:?}")).await;
            dns.set(outage);
            holder.assert_last_address(in_outage).await;
        }
        let holder = Holder::start(&dns, &server, &format!("{route}-deleted")).await;
        dns.delete(&holder.name);
        holder.assert_last_address(LastAddress::Forgotten).await;
    }
    let holder = Holder::start(&dns, &server, "cache-stopped").await;
    drop(cache);
    holder.assert_last_address(in_outage).await;
}

/// The folder of the unpacked `libnss_myhostname`, which is named after the architecture.
fn modules_in(tools: &Path) -> PathBuf {
    let folders = std::fs::read_dir(tools.join("usr/lib")).expect("a folder").flatten();
    let mut folders = folders.map(|folder| folder.path());
    folders.find(|folder| folder.join("libnss_myhostname.so.2").exists()).expect("the module")
}

fn resolves(name: &str) -> bool {
    tokio::task::block_in_place(|| (name, 0).to_socket_addrs().is_ok())
}

/// A dnsmasq in front of the [`NameServer`]. It cannot keep an address, whose TTL is 0, but keeps
/// "no IPv6 address".
struct Cache(Child);

impl Cache {
    fn start(tools: &Path) -> Self {
        let mut dnsmasq = Command::new(tools.join("bin/dnsmasq"));
        // With `--no-daemon`, it writes no pid file and keeps its user.
        dnsmasq.args([
            "--no-daemon",
            "--conf-file=",
            "--no-resolv",
            "--no-hosts",
            "--server=127.0.0.1",
        ]);
        dnsmasq.args(["--bind-interfaces", &format!("--listen-address={CACHE_ADDRESS}")]);
        Self(dnsmasq.stdout(Stdio::null()).spawn().expect("dnsmasq runs"))
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A client that holds a lock, and knows its server by a name of its own.
struct Holder<'a> {
    name: String,
    server: &'a Server,
    redlock: Redlock,
    guard: LockGuard,
}

impl<'a> Holder<'a> {
    async fn start(dns: &NameServer, server: &'a Server, case: &str) -> Self {
        let name = format!("{}.redquorum.test", case.to_lowercase());
        dns.publish(&name, Ipv4Addr::LOCALHOST);
        dns.set(Lookups::Answered);
        eventually(SOON, "the name resolves", || resolves(&name)).await;
        let redlock = undelayed::client([server.url().replace("127.0.0.1", &name)]).await;
        let guard = held_on_all(&redlock, case).await;
        Self { name, server, redlock, guard }
    }

    /// A slow lookup ends only after the client has reconnected, so it takes a second break to show
    /// that the address is kept.
    async fn assert_last_address(mut self, expected: LastAddress) {
        let name = self.name.clone();
        break_connections(self.server);
        assert!(!resolves(&name), "{name}");
        match expected {
            LastAddress::Used => {
                self.until_extended().await;
                break_connections(self.server);
                self.until_extended().await;
            }
            LastAddress::Forgotten => {
                let health = || self.redlock.nodes().remove(0).health;
                let is_unresolved =
                    || matches!(health(), Health::Down(why) if why.contains("failed to lookup"));
                eventually(SOON, &format!("{name} is down for lack of an address"), is_unresolved)
                    .await;
                assert!(self.guard.extend(TTL).await.is_err(), "{name}");
            }
        }
    }

    async fn until_extended(&mut self) {
        let mut poller = Poller::new(SOON);
        while let Err(error) = self.guard.extend(TTL).await {
            assert!(poller.again().await, "{}: {error:#}", self.name);
        }
    }
}
