//! The fixture of a session's tests: a node, and a scripted server on an in-memory stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::super::command::Capabilities;
use super::super::connect::Connected;
use super::super::connect::io::Io;
use super::super::handshake::exchange::Negotiated;
use super::super::tests::{bulk, connected, count, echo, round_trip, serve, serve_all, settings};
use super::*;
use crate::clock::Clock;
use crate::node::{Call, Node, Outgoing, node};
use crate::protocol::lock::in_doubt::{Cleanup, Doubt};
use crate::protocol::lock::message::{CallId, Key, NodeFault, NotSent, Operation, Owner, Reply};
use crate::protocol::lock::{Instant, NodeId, Quorum, Ttl};
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::nodes::restart::PROBE_INTERVAL;
use crate::registry::{CleanupChannel, Mailbox, NodeTable};

mod batching;
mod calls;
mod confirmations;
mod liveness;
mod pings;
mod pipeline;
mod probes;
mod refresh;
mod replication;

/// One node of a client, before its first connection.
struct Fixture {
    node: Node,
    inbox: Inbox,
    history: History,
    settings: Settings,
    shutdown: CancellationToken,
    mailbox: Arc<Mailbox>,
}

impl Fixture {
    fn new() -> Self {
        let settings = settings("redis://192.0.2.1");
        let (cleanups, _) = CleanupChannel::channel();
        let name = settings.address.name().clone();
        let (node, inbox) = node(
            settings.node,
            name,
            settings.backlog,
            cleanups,
            Arc::default(),
            settings.node_table.clone(),
        );
        let shutdown = CancellationToken::new();
        let mailbox = Mailbox::new();
        Self { node, inbox, history: History::new(&settings), settings, shutdown, mailbox }
    }
}

fn set(node: &Node, mailbox: &Arc<Mailbox>) -> Result<ConnectionId, NotSent> {
    let ttl = Ttl::unchecked(Duration::from_secs(10));
    let operation = Operation::Set { key: Key::new(*b"k"), owner: Owner::from_bytes([7; 16]), ttl };
    node.send(Outgoing {
        operation,
        overwrite_ttl: None,
        cleanup: None,
        mailbox: mailbox.clone(),
        call: CallId(0),
    })
}

/// Sends an operation, with a cleanup if it is a release.
fn send(node: &Node, mailbox: &Arc<Mailbox>, operation: Operation) {
    let cleanup = operation.owner().filter(|_| operation.releases()).map(|owner| {
        let ttl = Ttl::unchecked(Duration::from_secs(1));
        let doubt = Doubt::known(Instant::default(), ttl);
        Cleanup::new(NodeId::new(0), operation.key().clone(), owner, doubt, ttl, Default::default())
    });
    node.send(Outgoing {
        operation,
        overwrite_ttl: None,
        cleanup,
        mailbox: mailbox.clone(),
        call: CallId(0),
    })
    .unwrap();
}

/// Sends an operation, and takes its call from the inbox as a session would.
async fn accept(
    node: &Node,
    inbox: &mut Inbox,
    mailbox: &Arc<Mailbox>,
    operation: Operation,
) -> Call {
    send(node, mailbox, operation);
    inbox.call().await.unwrap()
}

/// A connection, and the server's end of it.
async fn link() -> (Link, DuplexStream) {
    let (here, there) = tokio::io::duplex(64 * 1024);
    let info = RedisConnectionInfo::default().set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let connected = MultiplexedConnection::new_with_config(&info, here, config).await;
    let (connection, driver) = connected.unwrap();
    let link = Link {
        discovered: None,
        connected: Connected {
            connection,
            io: Io::new(Some(Box::pin(driver))),
            peer: None,
            first_error: Default::default(),
        },
        address: Address::parse("redis://192.0.2.1").unwrap(),
        unread: Arc::default(),
        pushes: None,
        negotiated: Negotiated::default(),
    };
    (link, there)
}

/// The capabilities of a server that forbids scripts but has `SET IFEQ`.
fn without_scripts() -> Capabilities {
    Capabilities {
        no_scripts: Some("EVAL"),
        set_ifeq: true,
        set_get: true,
        ..Capabilities::default()
    }
}

/// Runs a session that is idle for `idle` and then sets a key. Panics if the session ends.
async fn set_after(fixture: &mut Fixture, link: Link, idle: Duration) {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = fixture;
    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    for pause in [idle, Duration::from_millis(50)] {
        tokio::select! {
            ended = &mut running => match ended {
                Ended::Broken(error, _) | Ended::Closed(error) | Ended::Left(error) => panic!("{error}"),
                _ => panic!("ended"),
            },
            () = tokio::time::sleep(pause) => drop(set(node, mailbox)),
        }
    }
}
