//! A TCP proxy that injects faults without touching the server.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::peer_credentials::admit;

/// The most delayed chunks buffered per connection. At the limit, reading from the server pauses.
const MAX_DELAYED: usize = 1024;

/// The fault that a proxy injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Pass,
    /// Adds latency to replies, without limiting the bandwidth.
    DelayReplies(Duration),
    /// Stops forwarding in both directions until the mode changes.
    Hold,
    /// Passes requests on and drops their replies.
    DropReplies,
    /// Closes all connections and refuses new ones.
    Refuse,
}

/// A handle to a proxy, whose tasks run until the runtime shuts down.
pub struct Proxy {
    port: u16,
    mode: watch::Sender<Mode>,
}

impl Proxy {
    /// Starts a proxy to `target` (`host:port`) on a free loopback port.
    pub async fn start(target: String, mode: Mode) -> io::Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let port = listener.local_addr()?.port();
        let mode = watch::Sender::new(mode);
        tokio::spawn(listen(listener, target, mode.subscribe()));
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
) -> io::Result<()> {
    let address = listener.local_addr()?;
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (client, _) = accepted?;
                let target = target.clone();
                let mode = mode.clone();
                tokio::spawn(async move {
                    forward(admit(client).await?, TcpStream::connect(target).await?, mode).await
                });
            }
            Ok(()) = mode.changed() => if *mode.borrow_and_update() == Mode::Refuse {
                // Close the listener but keep the port bound, so that connections are refused and
                // no other process can take the port.
                drop(listener);
                let socket = bind(address)?;
                let _ = mode.wait_for(|mode| *mode != Mode::Refuse).await;
                listener = socket.listen(64)?;
            },
        }
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Forwards bytes both ways until one side or a fault closes the connection.
async fn forward(
    mut client: TcpStream,
    mut server: TcpStream,
    mut mode: watch::Receiver<Mode>,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let mut request = vec![0; 16 * 1024];
    let mut reply = vec![0; 16 * 1024];
    let mut dropped = false;
    let mut delayed = VecDeque::<(Instant, Vec<u8>)>::new();
    loop {
        let now = *mode.borrow_and_update();
        // After a dropped reply, later replies would be matched to the wrong requests, so close the
        // connection.
        if now == Mode::Refuse || (now != Mode::DropReplies && dropped) {
            return Ok(());
        }

        let due = delayed.front().map(|(due, _)| *due);
        tokio::select! {
            Ok(()) = mode.changed() => {}
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                client.write_all(&delayed.pop_front().map(|(_, bytes)| bytes).unwrap_or_default()).await?;
            }
            read = client.read(&mut request), if now != Mode::Hold => match read? {
                0 => return Ok(()),
                length => server.write_all(&request[..length]).await?,
            },
            read = server.read(&mut reply), if now != Mode::Hold && delayed.len() < MAX_DELAYED => match (read?, now) {
                (0, _) => break,
                (_, Mode::DropReplies) => dropped = true,
                (length, Mode::DelayReplies(by)) => delayed.push_back((Instant::now() + by, reply[..length].to_vec())),
                (length, _) => client.write_all(&reply[..length]).await?,
            },
            else => break,
        }
    }

    client.write_all(&delayed.into_iter().flat_map(|(_, bytes)| bytes).collect::<Vec<_>>()).await
}
