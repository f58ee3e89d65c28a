//! A TCP proxy that injects faults.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;

use crate::peer_credentials::is_this_user;

/// What a proxy does with what passes through it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Pass,
    /// Keeps everything back, in both directions, until the mode changes.
    Hold,
    /// Passes requests on and drops their replies.
    DropReplies,
    /// Closes all connections and refuses new ones.
    Refuse,
}

/// Decides whether a connection is served. It may block.
type Admits = fn(&TcpStream) -> bool;

/// One proxy. It ends with the runtime.
pub struct Proxy {
    port: u16,
    mode: watch::Sender<Mode>,
}

impl Proxy {
    /// A proxy on a free port of the loopback, in front of `target` (host and port).
    pub async fn start(target: String) -> io::Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let port = listener.local_addr()?.port();
        let mode = watch::Sender::new(Mode::Pass);
        tokio::spawn(listen(listener, target, mode.subscribe(), is_this_user));
        Ok(Self { port, mode })
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }
}

async fn listen(
    mut listener: TcpListener,
    target: String,
    mut mode: watch::Receiver<Mode>,
    admits: Admits,
) -> io::Result<()> {
    let address = listener.local_addr()?;
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (client, _) = accepted?;
                tokio::spawn(serve(client, target.clone(), mode.clone(), admits));
            }
            Ok(()) = mode.changed() => if *mode.borrow_and_update() == Mode::Refuse {
                // Bound but not listening, the port is kept, and connections are refused.
                drop(listener);
                let socket = bind(address)?;
                let _ = mode.wait_for(|mode| *mode != Mode::Refuse).await;
                listener = socket.listen(64)?;
            },
        }
    }
}

async fn serve(
    client: TcpStream,
    target: String,
    mode: watch::Receiver<Mode>,
    admits: Admits,
) -> io::Result<()> {
    // The check reads the kernel's whole socket table, which can take seconds on a busy machine. On a worker thread it
    // would make other connections time out, and each of their replacements would need a check again.
    match tokio::task::spawn_blocking(move || admits(&client).then_some(client)).await? {
        Some(client) => carry(client, TcpStream::connect(target).await?, mode).await,
        None => Ok(()),
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Forwards bytes both ways until one side or a fault closes the connection.
async fn carry(
    mut client: TcpStream,
    mut server: TcpStream,
    mut mode: watch::Receiver<Mode>,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut request, mut reply) = ([0; 4096], [0; 4096]);
    let mut dropped = false;
    loop {
        let now = *mode.borrow_and_update();
        // After a dropped reply, the next one would be taken for it.
        if now == Mode::Refuse || (now != Mode::DropReplies && dropped) {
            return Ok(());
        }
        tokio::select! {
            changed = mode.changed() => if changed.is_err() {
                return Ok(());
            },
            read = client.read(&mut request), if now != Mode::Hold => match read? {
                0 => return Ok(()),
                length => server.write_all(&request[..length]).await?,
            },
            read = server.read(&mut reply), if now != Mode::Hold => match read? {
                0 => return Ok(()),
                _ if now == Mode::DropReplies => dropped = true,
                length => client.write_all(&reply[..length]).await?,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::time::{Duration, Instant};

    use super::*;

    /// A second connection is checked while the first check blocks, and a rejected connection is closed.
    #[tokio::test]
    async fn a_slow_peer_check_blocks_no_other_connection() -> io::Result<()> {
        static CHECKS: AtomicUsize = AtomicUsize::new(0);
        fn rejects_once_both_are_checked(_: &TcpStream) -> bool {
            CHECKS.fetch_add(1, SeqCst);
            let began = Instant::now();
            while CHECKS.load(SeqCst) < 2 && began.elapsed() < Duration::from_secs(20) {
                std::thread::sleep(Duration::from_millis(5));
            }
            CHECKS.load(SeqCst) < 2
        }
        let (server, proxy) =
            (TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?);
        let (address, mode) = (proxy.local_addr()?, watch::Sender::new(Mode::Pass));
        let target = server.local_addr()?.to_string();
        tokio::spawn(listen(proxy, target, mode.subscribe(), rejects_once_both_are_checked));

        for mut client in [TcpStream::connect(address).await?, TcpStream::connect(address).await?] {
            tokio::select! {
                read = client.read_u8() => assert!(read.is_err()),
                _ = server.accept() => panic!("a connection reached the server"),
            }
        }
        Ok(())
    }
}
