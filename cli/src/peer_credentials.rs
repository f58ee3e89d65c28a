//! Restricts the local proxies to the current user, because they lead to servers that other users
//! of the machine may not be allowed to reach.
//!
//! Only Linux exposes the owner of a TCP connection. On other systems every local user is admitted.

use std::io;

use tokio::net::TcpStream;

/// Returns the connection if its peer belongs to the current user. The check reads the kernel's
/// whole socket table, which can take seconds, so call this in the connection's own task.
pub async fn admit(accepted: TcpStream) -> io::Result<TcpStream> {
    let check = move || is_this_user(&accepted).then_some(accepted);
    tokio::task::spawn_blocking(check).await?.ok_or_else(|| io::ErrorKind::PermissionDenied.into())
}

/// Whether the peer of a loopback connection has this process's effective user ID.
#[cfg(target_os = "linux")]
fn is_this_user(accepted: &TcpStream) -> bool {
    let (Ok(peer), Ok(here)) = (accepted.peer_addr(), accepted.local_addr()) else { return false };
    let connections = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    owner(&connections, peer, here) == Some(rustix::process::geteuid().as_raw())
}

#[cfg(not(target_os = "linux"))]
fn is_this_user(_: &TcpStream) -> bool {
    true
}

/// Looks up the UID of the socket from `from` to `to` in the contents of `/proc/net/tcp`. Only
/// established connections count: a closed one is listed as root's, although its data can still be
/// read.
#[cfg(target_os = "linux")]
fn owner(connections: &str, from: std::net::SocketAddr, to: std::net::SocketAddr) -> Option<u32> {
    const ESTABLISHED: &str = "01";
    let [from, to] = [from, to].map(|address| match address {
        std::net::SocketAddr::V4(address) => {
            format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port())
        }
        std::net::SocketAddr::V6(_) => String::new(),
    });
    connections.lines().find_map(|line| {
        let mut words = line.split_whitespace().skip(1);
        let is_match = words.next()? == from && words.next()? == to && words.next()? == ESTABLISHED;
        is_match.then(|| words.nth(3)?.parse().ok()).flatten()
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::SocketAddr;

    use tokio::net::TcpListener;

    use super::*;

    /// Invariant: only an established connection of the current user is admitted.
    #[test]
    fn only_the_current_user_is_admitted() {
        const TABLE: &str = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 101 1 0 \
                             100 0 0 10 0
   1: 0100007F:C001 0100007F:1F90 01 00000000:00000000 00:00000000 00000000  1001        0 102 1 0 \
                             20 4 30 10 -1
   2: 0100007F:0007 0100007F:1F90 05 00000000:00000000 03:00001770 00000000     0        0 0 3 0
";
        let [here, there, closed] =
            [8080, 0xc001, 7].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        assert_eq!(owner(TABLE, there, here), Some(1001));
        assert_eq!((owner(TABLE, here, there), owner(TABLE, closed, here)), (None, None));

        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
            let address = listener.local_addr().expect("an address");
            let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
            let client = client.expect("connected");
            let (accepted, _) = accepted.expect("accepted");
            let accepted = admit(accepted).await.expect("this user's");
            drop(client);
            assert!(admit(accepted).await.is_err());
        });
    }
}
