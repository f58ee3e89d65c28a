//! A real Kvrocks process. It takes none of the options that [`Server`](crate::Server) relies on.

use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::port::Port;

/// A running Kvrocks, killed on drop.
pub struct Kvrocks {
    child: Child,
    port: Port,
    _dir: TempDir,
}

impl Kvrocks {
    /// Starts the program that `REDQUORUM_KVROCKS` names; `None` if that is not set.
    pub fn start() -> Option<Self> {
        let program = std::env::var_os("REDQUORUM_KVROCKS")?;
        let (port, dir) = (Port::reserve().expect("a port"), TempDir::new().expect("a directory"));
        let child = Command::new(program)
            .args(["--bind", "127.0.0.1", "--port", &port.number().to_string(), "--dir"])
            .arg(dir.path())
            .stdout(Stdio::null())
            .spawn()
            .expect("run Kvrocks");
        let (server, started) = (Self { child, port, _dir: dir }, Instant::now());
        while TcpStream::connect((Ipv4Addr::LOCALHOST, server.port.number())).is_err() {
            assert!(started.elapsed() < Duration::from_secs(30), "Kvrocks did not start");
            std::thread::sleep(Duration::from_millis(10));
        }
        Some(server)
    }

    /// The address for clients.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port.number())
    }
}

impl Drop for Kvrocks {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
