//! Keeps one standby for each period on a host, so that starts do not pile up behind a run.
//!
//! The standby listens on an abstract Unix socket, whose name the kernel frees when its process
//! ends. A record on the nodes would outlive it, and could not tell apart containers that share a
//! host name. Only Linux has such sockets, so elsewhere every start stands by.

use std::cell::OnceCell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::time::Duration;

use redquorum::NodeAddress;
use rustix::process::geteuid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinHandle;

use super::calendar::period::Period;
use super::job::Job;

/// A standby that takes longer to reply may be suspended, and could then not take over.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A start that may become its host's standby. Dropping it frees its place.
pub struct Candidate {
    socket_name: String,
    /// The task that replies to other starts, once this one is the standby.
    replying: OnceCell<JoinHandle<()>>,
}

impl Candidate {
    /// Only starts that agree in all that decides whether they run share a standby.
    pub fn new(Job { args, config, .. }: &Job<'_>, period: &Period) -> Self {
        let mut nodes: Vec<_> = config.nodes.iter().map(NodeAddress::redacted_url).collect();
        nodes.sort();

        let mut hasher = DefaultHasher::new();
        (nix::unistd::gethostname().ok(), geteuid().as_raw()).hash(&mut hasher);
        (nodes, &config.prefix, &args.key, &period.id, args.attempts, args.again).hash(&mut hasher);
        Self::for_place(hasher.finish())
    }

    fn for_place(place: u64) -> Self {
        Self { socket_name: format!("\0redquorum-standby-{place:016x}"), replying: OnceCell::new() }
    }

    /// Takes the place if it is free. Returns whether another start is certain to have it.
    pub async fn has_other_standby(&self) -> bool {
        if self.replying.get().is_some() {
            return false;
        }
        if let Ok(listener) = UnixListener::bind(&self.socket_name) {
            self.replying.get_or_init(|| tokio::spawn(reply_to_all(listener)));
            return false;
        }
        matches!(tokio::time::timeout(REPLY_TIMEOUT, self.ask()).await, Ok(Ok(true)))
    }

    /// Whether the socket's owner is this user, and replies. Any user could have taken the name.
    async fn ask(&self) -> io::Result<bool> {
        let mut stream = UnixStream::connect(&self.socket_name).await?;
        stream.read_u8().await?;
        Ok(stream.peer_cred()?.uid() == geteuid().as_raw())
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        if let Some(task) = self.replying.get() {
            task.abort();
        }
    }
}

async fn reply_to_all(listener: UnixListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let _ = stream.write_u8(1).await;
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_standby_that_has_ended_is_replaced() {
        let [first, second, third] = [rand::random(); 3].map(Candidate::for_place);
        assert!(!first.has_other_standby().await);
        assert!(second.has_other_standby().await && !first.has_other_standby().await);

        drop(first);
        tokio::task::yield_now().await;

        assert!(!second.has_other_standby().await);
        assert!(third.has_other_standby().await);
    }

    #[tokio::test]
    async fn a_standby_that_does_not_reply_is_none() {
        let candidate = Candidate::for_place(rand::random());
        let _suspended = UnixListener::bind(&candidate.socket_name).expect("a socket");

        assert!(!candidate.has_other_standby().await);
    }
}
