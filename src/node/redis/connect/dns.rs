//! Name resolution, for each connection attempt and to notice that a name has moved.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::{io, thread};

use tokio::net::TcpStream;
use tokio::sync::oneshot;

/// A server's name, and the address to which it led.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) host: Arc<str>,
    pub(crate) port: u16,
    pub(crate) address: IpAddr,
}

impl Peer {
    /// `None` if the server was named by its address.
    pub(super) fn of(host: &str, stream: &TcpStream) -> Option<Self> {
        let address = stream.peer_addr().ok().filter(|_| host.parse::<IpAddr>().is_err())?;
        Some(Self { host: host.into(), port: address.port(), address: address.ip() })
    }

    /// Whether the name still leads to this address.
    pub(crate) async fn is_current(&self) -> io::Result<bool> {
        let found = Resolver::default().resolve(&self.host, self.port).await?;
        Ok(found.iter().any(|found| found.ip() == self.address))
    }
}

/// Resolves one name, with at most one lookup in progress: a lookup may outlast the attempt that began it.
#[derive(Debug, Default)]
pub(crate) struct Resolver {
    lookup: Option<oneshot::Receiver<io::Result<Vec<SocketAddr>>>>,
    /// The last lookup failed.
    pub(crate) is_unknown: bool,
}

impl Resolver {
    /// The addresses of a name: one at least.
    pub(super) async fn resolve(&mut self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let host = host.to_owned();
        self.is_unknown = false;
        let found = self.ask(move || Ok((host.as_str(), port).to_socket_addrs()?.collect())).await;
        let found = found.and_then(|addresses: Vec<_>| match addresses.is_empty() {
            true => Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address")),
            false => Ok(addresses),
        });
        self.is_unknown = found.is_err();
        found
    }

    /// The answer to the question that is under way, or else to this one. The question has a thread of its own: tokio's threads
    /// panic if the system has none to give. The end of a runtime also waits for them.
    async fn ask(
        &mut self,
        question: impl FnOnce() -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let answered = match &mut self.lookup {
            Some(under_way) => under_way,
            none => {
                let (answer, answered) = oneshot::channel();
                let ask = move || answer.send(question());
                thread::Builder::new().name("redquorum-names".into()).spawn(ask)?;
                none.insert(answered)
            }
        };
        let answer = answered.await;
        self.lookup = None;
        answer.map_err(|_| io::Error::other("the look-up of the name ended without an answer"))?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Mutex, mpsc};
    use std::time::Duration;

    use super::*;

    /// A slow resolver gets one question at a time. The attempts that follow wait for its answer.
    #[tokio::test]
    async fn a_slow_resolver_is_asked_once() {
        let (answer, answers) = mpsc::channel::<()>();
        let (asked, answers) = (Arc::<AtomicU64>::default(), Arc::new(Mutex::new(answers)));
        let address = SocketAddr::from(([192, 0, 2, 1], 6379));
        let question = || {
            let (asked, answers) = (asked.clone(), answers.clone());
            move || {
                asked.fetch_add(1, Ordering::SeqCst);
                answers.lock().unwrap().recv().map_err(io::Error::other)?;
                Ok(vec![address])
            }
        };
        let mut resolver = Resolver::default();
        for questions in 1..=2 {
            for _ in 0..5 {
                let attempt = tokio::time::timeout(Duration::from_millis(5), resolver.ask(question()));
                assert!(attempt.await.is_err(), "it has not answered");
            }
            answer.send(()).unwrap();
            assert_eq!(resolver.ask(question()).await.unwrap(), [address]);
            assert_eq!(asked.load(Ordering::SeqCst), questions);
        }
    }
}
