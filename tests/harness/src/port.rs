//! A loopback TCP port that stays reserved even while nothing listens on it.
//!
//! Tests run in parallel. If a test found a free port by binding port 0 and closing the socket, the
//! kernel could give the port to another test before the server starts, or while it is down on
//! purpose. So the socket stays bound for as long as the port is used. It does not listen, so
//! connections are refused.
//!
//! A port also stays reserved after its use, because a client may outlive its node and keep
//! reconnecting. If that client reached another test's server, it would take that for a replaced
//! node and renew its marker. The server would then not vote for a restart delay.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};

use rustix::net::{Shutdown, shutdown};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The reservations of dropped ports, oldest first.
static RETIRED: Mutex<VecDeque<TcpSocket>> = Mutex::new(VecDeque::new());

/// `cargo test` runs many tests in one process, which may have only 1,024 file descriptors.
const MAX_RETIRED: usize = 256;

/// A reserved port on 127.0.0.1.
pub struct Port {
    number: u16,
    reservation: Option<TcpSocket>,
}

impl Port {
    /// Reserves a port that is free now.
    pub fn reserve() -> io::Result<Self> {
        let socket = bind(0)?;
        let number = socket.local_addr()?.port();

        // Linux lets a listener bind a port that is already bound with SO_REUSEADDR, unless another
        // socket listens on it. Other systems do not, so the port is not reserved there.
        let reservation = cfg!(target_os = "linux").then_some(socket);

        Ok(Self { number, reservation })
    }

    /// The port number.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Listens on the port. Needs a tokio runtime.
    pub(crate) fn listen(&self) -> io::Result<Listener> {
        Ok(Listener(bind(self.number)?.listen(1024)?))
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        let mut retired = RETIRED.lock().unwrap_or_else(PoisonError::into_inner);
        retired.extend(self.reservation.take());
        if retired.len() > MAX_RETIRED {
            retired.pop_front();
        }
    }
}

/// A listener whose port refuses connections as soon as it is dropped.
pub struct Listener(TcpListener);

impl Listener {
    pub async fn accept(&self) -> io::Result<TcpStream> {
        let (stream, _) = self.0.accept().await?;
        Ok(stream)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread forks holds a copy of the descriptor
        // until it calls exec, and keeps the socket listening. On systems that cannot shut down a
        // listener, the call fails and only the close remains.
        let _ = shutdown(&self.0, Shutdown::Both);
    }
}

fn bind(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}
