//! A loopback TCP port that stays reserved even while nothing listens on it.
//!
//! Tests run in parallel. If a test found a free port by binding port 0 and closing the socket, the
//! kernel could give the port to another test before the server starts, or while it is down on
//! purpose. So the socket stays bound for as long as the port is used. It does not listen, so
//! connections are refused.

use std::io;
use std::net::Ipv4Addr;

use rustix::net::{Shutdown, shutdown};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// A reserved port on 127.0.0.1.
pub struct Port {
    number: u16,
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Reserves a port that is free now.
    pub fn reserve() -> io::Result<Self> {
        let socket = bind(0)?;
        let number = socket.local_addr()?.port();

        // Linux lets a listener bind a port that is already bound with SO_REUSEADDR, unless another
        // socket listens on it. Other systems do not, so the port is not reserved there.
        let _reservation = cfg!(target_os = "linux").then_some(socket);

        Ok(Self { number, _reservation })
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
