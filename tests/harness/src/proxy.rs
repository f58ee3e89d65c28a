//! A TCP proxy that injects network faults in front of one server.
//!
//! It forwards opaque bytes, and parses reply boundaries ([`ReplyFramer`]) only to count replies.
//! So everything except `drop_next_replies`, `miscount` and `replace_replies` also works with TLS.
//!
//! **Only `miscount`, `replace_replies` and `move_connections_to` produce a stream that a real
//! network could not produce.** Otherwise a connection that has lost bytes is reset instead of
//! carrying later ones.

use std::collections::VecDeque;
use std::future::{pending, ready};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, mpsc as std_mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::Server;
use crate::miscount::{Miscount, Miscounter, PlannedMiscount};
use crate::port::{Listener, Port};
use crate::replies::ReplyFramer;

/// Maximum of queued chunks (up to 64 KiB each) per connection and direction, at which reading
/// pauses.
const QUEUE_BOUND: usize = 1024;

/// A throttled connection reads the bytes of this much time at once. It is well above the
/// resolution of timers.
const THROTTLE_SLICE: Duration = Duration::from_millis(4);

/// How the proxy treats incoming bytes in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Forwards them at once.
    Pass,
    /// Forwards them after this delay, without limiting bandwidth. Queued bytes are delivered even
    /// if the sender closes meanwhile.
    Delay(Duration),
    /// Like `Delay`, with a random variation of up to 30 %.
    Jitter(Duration),
    /// Reads at most this many bytes a second from each connection. The rest waits in the sender's
    /// socket.
    Throttle(u32),
    /// Forwards each byte in a write of its own.
    ByteByByte,
    /// Discards them. A connection that has lost bytes is reset when a later byte would be
    /// forwarded. A close is still forwarded.
    Drop,
    /// Holds back bytes and closes until the mode changes, then delivers them even if the sender is
    /// gone, like TCP retransmissions.
    Hold,
}

/// A fault-injecting proxy on its own port. Initially it forwards everything.
///
/// It runs on its own thread, so its methods are synchronous and need no runtime. Each change
/// applies to the first byte or connection after the call returns. Dropping the proxy closes its
/// port and resets its connections.
pub struct Proxy {
    port: u16,
    url: String,
    modes: watch::Sender<Modes>,
    orders: Option<mpsc::UnboundedSender<(Order, std_mpsc::Sender<()>)>>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// What passed through a [`Proxy`] since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Traffic {
    /// Connections accepted.
    pub accepted: u64,
    /// Connections open now.
    pub open: u64,
    /// From clients to the server.
    pub requests: Flow,
    /// From the server to clients.
    pub replies: Flow,
}

/// Byte counts for one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flow {
    /// Read from the sender, whether forwarded, dropped or still queued.
    pub received: u64,
    /// Written to the receiver.
    pub forwarded: u64,
}

impl Proxy {
    /// Starts a proxy in front of `server`.
    pub fn start(server: &Server) -> Self {
        Self::between(server.port(), |port| server.url_at(port, None, None, 0))
    }

    /// Starts a proxy in front of whatever listens on a port of this machine, without TLS.
    pub fn before(port: u16) -> Self {
        Self::between(port, |port| format!("redis://127.0.0.1:{port}"))
    }

    /// Starts a load balancer, which gives its connections to these servers in turn.
    pub fn balancer(servers: &[&Server]) -> Self {
        let proxy = Self::start(servers[0]);
        *proxy.shared.balanced.lock().expect("no panic") =
            servers.iter().map(|server| server.port()).collect();
        proxy
    }

    /// Starts a load balancer that goes by the number of connections: a new one reaches `second`
    /// only if it makes more than `most` that are open.
    pub fn overflowing(first: &Server, most: u64, second: &Server) -> Self {
        let proxy = Self::start(first);
        *proxy.shared.overflow.lock().expect("no panic") = Some((most, second.port()));
        proxy
    }

    fn between(server: u16, url: impl FnOnce(u16) -> String) -> Self {
        let reserved = Port::reserve().expect("reserve a port for a proxy");
        let (modes, modes_seen) = watch::channel(Modes::default());
        let (orders, orders_taken) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared::default());
        let port = reserved.number();
        shared.upstream.store(server, Relaxed);
        let front = Front { port: reserved, modes: modes_seen, shared: Arc::clone(&shared) };
        let thread = thread::Builder::new()
            .name(format!("proxy {port}"))
            .spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.expect("a runtime for the proxy").block_on(front.serve(orders_taken));
            })
            .expect("start the proxy's thread");
        let proxy = Self {
            port,
            url: url(port),
            modes,
            orders: Some(orders),
            shared,
            thread: Some(thread),
        };
        proxy.accept();
        proxy
    }

    /// The port on 127.0.0.1 on which it listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The server's url through the proxy, for the default user. With credentials:
    /// `server.url_at(proxy.port(), …)`.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    // Bytes.

    /// Sets the mode for bytes from clients.
    pub fn requests(&self, mode: Mode) {
        self.modes.send_modify(|modes| modes.requests = mode);
    }

    /// Sets the mode for bytes from the server.
    pub fn replies(&self, mode: Mode) {
        self.modes.send_modify(|modes| modes.replies = mode);
    }

    /// Accepts connections and keeps them open, but forwards nothing either way, closes included.
    /// The server does not learn of connections made meanwhile.
    pub fn black_hole(&self) {
        self.modes.send_modify(|modes| (modes.requests, modes.replies) = (Mode::Hold, Mode::Hold));
    }

    /// Applies [`Mode::Hold`] to the connections that are open now, but not to later ones, until
    /// [`pass`](Self::pass).
    pub fn hold_open_connections(&self) {
        self.modes.send_modify(|modes| modes.held_connections = self.shared.accepted.load(Relaxed));
    }

    /// Clears all faults.
    pub fn pass(&self) {
        self.drop_next_replies(0);
        self.shared.miscount.cancel();
        *self.shared.replacer.lock().expect("no panic") = None;
        self.modes.send_modify(|modes| *modes = Modes { moves: modes.moves, ..Modes::default() });
        self.accept();
    }

    /// Drops the next `n` complete replies, counted over all connections. A connection that lost
    /// one stays open and silent, and is reset when a later reply would be forwarded on it.
    ///
    /// RESP3 pushes do not count as replies. RESP2 pub/sub messages do, since they look the same.
    pub fn drop_next_replies(&self, n: u64) {
        self.shared.losses.store(n, Relaxed);
    }

    /// Omits or repeats one reply after `after` others, counted over all connections. The
    /// connection carries on.
    pub fn miscount(&self, miscount: Miscount, after: u64) {
        self.shared.miscount.plan(miscount, after);
    }

    /// Whether the reply that [`miscount`](Self::miscount) has chosen is still to come.
    pub fn awaits_miscount(&self) -> bool {
        self.shared.miscount.is_pending()
    }

    /// Lets `replacer` choose the bytes that the client gets in place of each reply or push; `None`
    /// forwards the real one. It is given the number of those that came before on the same
    /// connection.
    pub fn replace_replies(&self, replacer: impl FnMut(u64) -> Option<Vec<u8>> + Send + 'static) {
        *self.shared.replacer.lock().expect("no panic") = Some(Box::new(replacer));
    }

    // Connections.

    /// Stalls each new connection for `delay` after accepting it. Zero disables the delay.
    pub fn slow_connect(&self, delay: Duration) {
        self.modes.send_modify(|modes| modes.connect_delay = delay);
    }

    /// Resets (RST) all open connections, on both sides. New ones are accepted as before.
    pub fn reset(&self) {
        self.order(Order::Reset);
    }

    /// Refuses new connections. Open ones are unaffected; see [`reset`](Self::reset).
    pub fn refuse(&self) {
        self.order(Order::Refuse);
    }

    /// Accepts connections again after [`refuse`](Self::refuse), on the same port.
    pub fn accept(&self) {
        self.order(Order::Accept);
    }

    /// Routes new connections to another server, like a virtual address that has moved. Open ones
    /// stay with the old server; see [`reset`](Self::reset).
    pub fn leads_to(&self, server: &Server) {
        self.leads_to_after(0, server);
    }

    /// Like [`leads_to`](Self::leads_to), for another proxy.
    pub fn leads_through(&self, next: &Self) {
        self.shared.upstream.store(next.port(), Relaxed);
    }

    /// Like [`leads_to`](Self::leads_to), but this many more connections still reach the present
    /// server.
    pub fn leads_to_after(&self, connections: u64, server: &Server) {
        let Shared { upstream, former_upstream, former_connections, .. } = &*self.shared;
        former_upstream.store(upstream.load(Relaxed), Relaxed);
        former_connections.store(connections, Relaxed);
        upstream.store(server.port(), Relaxed);
    }

    /// Like [`leads_to`](Self::leads_to), but open connections move too, without their clients
    /// noticing. Bytes in flight are lost.
    pub fn move_connections_to(&self, server: &Server) {
        self.leads_to(server);
        self.modes.send_modify(|modes| modes.moves += 1);
    }

    fn order(&self, order: Order) {
        let (done, wait) = std_mpsc::channel();
        let orders = self.orders.as_ref().expect("open until drop");
        orders.send((order, done)).expect("the proxy's thread is running");
        wait.recv().expect("the proxy's thread is running");
    }

    // Statistics.

    /// How many round trips a client has begun while replies were delayed.
    pub fn round_trips(&self) -> u64 {
        self.shared.round_trips.load(Relaxed)
    }

    /// A counter that rises when [`Mode::Hold`] holds back a request on a connection that was open.
    pub fn held_requests(&self) -> u64 {
        self.shared.held_requests.load(Relaxed)
    }

    /// The traffic counters so far.
    pub fn traffic(&self) -> Traffic {
        Traffic {
            accepted: self.shared.accepted.load(Relaxed),
            open: self.shared.open.load(Relaxed),
            requests: self.shared.requests.read(),
            replies: self.shared.replies.read(),
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // Closing the channel ends the thread, whose runtime drops all connections.
        drop(self.orders.take());
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has already been printed. Only the test's own outcome counts.
            let _ = thread.join();
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Modes {
    requests: Mode,
    replies: Mode,
    connect_delay: Duration,
    /// Connections with a lower number are held.
    held_connections: u64,
    /// How often the open connections were moved to another server.
    moves: u64,
}

impl Default for Modes {
    fn default() -> Self {
        Self {
            requests: Mode::Pass,
            replies: Mode::Pass,
            connect_delay: Duration::ZERO,
            held_connections: 0,
            moves: 0,
        }
    }
}

/// Commands that the caller waits for. Other settings are shared state, read as bytes arrive.
#[derive(Debug)]
enum Order {
    Accept,
    Refuse,
    Reset,
}

type Replacer = Box<dyn FnMut(u64) -> Option<Vec<u8>> + Send>;

#[derive(Default)]
struct Shared {
    /// The port of the server.
    upstream: AtomicU16,
    /// The port of the server before it, and how many more connections go there.
    former_upstream: AtomicU16,
    former_connections: AtomicU64,
    /// The ports that replace `upstream` in turn, if any.
    balanced: Mutex<Vec<u16>>,
    /// Above how many open connections this port replaces `upstream`.
    overflow: Mutex<Option<(u64, u16)>>,
    held_requests: AtomicU64,
    accepted: AtomicU64,
    open: AtomicU64,
    requests: Counter,
    replies: Counter,
    round_trips: AtomicU64,
    /// When the last round trip began. Requests within the reply delay belong to it.
    round_began: Mutex<Option<Instant>>,
    /// Number of replies still to drop.
    losses: AtomicU64,
    miscount: PlannedMiscount,
    replacer: Mutex<Option<Replacer>>,
}

#[derive(Default)]
struct Counter {
    received: AtomicU64,
    forwarded: AtomicU64,
}

impl Counter {
    fn read(&self) -> Flow {
        // Load in this order, so that `forwarded` never exceeds `received`.
        let forwarded = self.forwarded.load(Relaxed);
        Flow { received: self.received.load(Relaxed), forwarded }
    }
}

/// The accepting side; owns all connections.
struct Front {
    port: Port,
    modes: watch::Receiver<Modes>,
    shared: Arc<Shared>,
}

impl Front {
    async fn serve(self, mut orders: mpsc::UnboundedReceiver<(Order, std_mpsc::Sender<()>)>) {
        let mut listener: Option<Listener> = None;
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                order = orders.recv() => {
                    let Some((order, done)) = order else { return };
                    match order {
                        Order::Accept if listener.is_some() => {}
                        Order::Accept => listener = Some(self.port.listen().expect("listen again")),
                        Order::Refuse => listener = None,
                        Order::Reset => connections.shutdown().await,
                    }
                    // The receiver is gone if the test has panicked.
                    let _ = done.send(());
                }
                client = accept(listener.as_ref()) => {
                    connections.spawn(Connection::open(client, &self).run());
                }
                Some(_) = connections.join_next() => {}
            }
        }
    }
}

/// Accepts the next client. Stays pending without a working listener.
async fn accept(listener: Option<&Listener>) -> TcpStream {
    match listener {
        None => pending().await,
        Some(listener) => loop {
            // An accept error affects only that connection, and its client sees the failure.
            if let Ok(client) = listener.accept().await {
                return client;
            }
        },
    }
}

/// A client connection and its upstream connection.
///
/// Dropping it before both sides have closed resets them, so aborting its task is enough.
struct Connection {
    number: u64,
    client: TcpStream,
    server: Option<TcpStream>,
    closed: bool,
    modes: watch::Receiver<Modes>,
    shared: Arc<Shared>,
}

impl Connection {
    fn open(client: TcpStream, front: &Front) -> Self {
        let number = front.shared.accepted.fetch_add(1, Relaxed);
        front.shared.open.fetch_add(1, Relaxed);
        let (modes, shared) = (front.modes.clone(), Arc::clone(&front.shared));
        Self { number, client, server: None, closed: false, modes, shared }
    }

    async fn run(mut self) {
        if self.carry().await.is_ok() {
            self.closed = true;
        }
    }

    /// Forwards bytes until both sides have closed. An error causes a reset.
    async fn carry(&mut self) -> io::Result<()> {
        let delay = self.modes.borrow().connect_delay;
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let held = |modes: &Modes| modes.requests == Mode::Hold;
        self.modes.wait_for(|modes| !held(modes)).await.map_err(io::Error::other)?;

        let mut modes = self.modes.clone();
        loop {
            let moves = modes.borrow().moves;
            tokio::select! {
                biased;
                Ok(()) = async { modes.wait_for(|modes| modes.moves != moves).await.map(drop) } => {}
                result = self.forward() => return result,
            }
        }
    }

    fn upstream_port(&self) -> u16 {
        let balanced = self.shared.balanced.lock().expect("no panic");
        if !balanced.is_empty() {
            return balanced[self.number as usize % balanced.len()];
        }
        if let Some((most, port)) = *self.shared.overflow.lock().expect("no panic")
            && self.shared.open.load(Relaxed) > most
        {
            return port;
        }

        let Shared { upstream, former_upstream, former_connections, .. } = &*self.shared;
        let is_former =
            former_connections.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        let port = if is_former { former_upstream } else { upstream };
        port.load(Relaxed)
    }

    /// Connects to the server, and forwards both directions.
    async fn forward(&mut self) -> io::Result<()> {
        let upstream = SocketAddr::from((Ipv4Addr::LOCALHOST, self.upstream_port()));
        let server = self.server.insert(TcpStream::connect(upstream).await?);
        server.set_nodelay(true)?;
        self.client.set_nodelay(true)?;
        let (from_client, to_client) = self.client.split();
        let (from_server, to_server) = server.split();
        let requests =
            Pump::new(self.number, Direction::Requests, self.modes.clone(), &self.shared);
        let replies = Pump::new(self.number, Direction::Replies, self.modes.clone(), &self.shared);
        tokio::try_join!(
            requests.run(from_client, to_server),
            replies.run(from_server, to_client)
        )?;
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.open.fetch_sub(1, Relaxed);
        if !self.closed {
            for stream in [Some(&self.client), self.server.as_ref()].into_iter().flatten() {
                // This fails if the peer has already reset it.
                let _ = stream.set_zero_linger();
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Requests,
    Replies,
}

/// One direction of one connection.
struct Pump<'a> {
    connection: u64,
    direction: Direction,
    modes: watch::Receiver<Modes>,
    shared: &'a Shared,
    /// Queued chunks with their delivery times, in order.
    queue: VecDeque<(Instant, Vec<u8>)>,
    framer: ReplyFramer,
    miscounter: Miscounter,
    /// How many replies and pushes have begun.
    replies: u64,
    /// Whether the current reply is being dropped or replaced.
    swallowing: bool,
    /// Whether bytes were dropped, so that no later ones may be forwarded.
    lost: bool,
    /// When [`Mode::Throttle`] allows the next read.
    read_from: Instant,
}

impl<'a> Pump<'a> {
    fn new(
        connection: u64,
        direction: Direction,
        modes: watch::Receiver<Modes>,
        shared: &'a Shared,
    ) -> Self {
        let framer = ReplyFramer::default();
        Self {
            connection,
            direction,
            modes,
            shared,
            queue: VecDeque::new(),
            framer,
            miscounter: Miscounter::default(),
            replies: 0,
            swallowing: false,
            lost: false,
            read_from: Instant::now(),
        }
    }

    /// Forwards bytes until the sender has closed and the queue is empty, then shuts down the write
    /// side. An error means that the connection must be reset.
    async fn run(mut self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let mut buffer = vec![0; 64 * 1024];
        let (mut reading, mut writing) = (true, true);
        let mut is_hold_counted = false;
        loop {
            // Marks the present mode as seen, so that `changed` below waits for the next.
            self.modes.mark_unchanged();
            let held = self.mode() == Mode::Hold;
            let counts_hold = held && !is_hold_counted && self.direction == Direction::Requests;
            let due = self.queue.front().map(|(due, _)| *due);
            let room = self.queue.len() < QUEUE_BOUND;
            if due.is_none() && !reading && !held {
                if writing {
                    let _ = to.shutdown().await;
                }
                return Ok(());
            }
            let size = match self.mode() {
                Mode::Throttle(rate) => {
                    ((THROTTLE_SLICE * rate).as_secs() as usize).clamp(1, buffer.len())
                }
                Mode::ByteByByte => 1,
                _ => buffer.len(),
            };
            let read_from = self.read_from;
            let read = async {
                at(Some(read_from)).await;
                // Held bytes stay in the socket.
                if held {
                    from.peek(&mut buffer[..1]).await
                } else {
                    from.read(&mut buffer[..size]).await
                }
            };
            tokio::select! {
                changed = self.modes.changed() => {
                    changed.map_err(io::Error::other)?;
                    is_hold_counted = false;
                }
                read = read, if reading && room && (!held || counts_hold) => match read {
                    _ if held => {
                        is_hold_counted = true;
                        self.shared.held_requests.fetch_add(1, Relaxed);
                    }
                    // Treat a reset as a close, so that the queued bytes are still delivered.
                    Ok(0) | Err(_) => reading = false,
                    Ok(n) => self.take(&buffer[..n])?,
                },
                () = at(due), if !held => {
                    let (_, bytes) = self.queue.pop_front().expect("something was due");
                    if writing {
                        // Count before writing, so that the counter includes all bytes that a
                        // client has read.
                        self.counter().forwarded.fetch_add(bytes.len() as u64, Relaxed);
                        // Keep reading after the receiver is gone, to notice when the sender
                        // closes.
                        writing = to.write_all(&bytes).await.is_ok();
                    }
                }
            }
        }
    }

    /// Queues or drops the bytes just read, according to the current mode.
    fn take(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.counter().received.fetch_add(bytes.len() as u64, Relaxed);
        match self.direction {
            Direction::Requests => {
                if let Mode::Delay(delay) = self.modes.borrow().replies {
                    let mut began =
                        self.shared.round_began.lock().unwrap_or_else(PoisonError::into_inner);
                    if began.is_none_or(|began| began.elapsed() >= delay) {
                        *began = Some(Instant::now());
                        self.shared.round_trips.fetch_add(1, Relaxed);
                    }
                }
                self.admit(bytes)
            }
            Direction::Replies => {
                let bytes = self.miscounter.apply(&self.shared.miscount, bytes);
                self.take_replies(&bytes)
            }
        }
    }

    /// Like [`take`](Self::take), but drops or replaces the chosen replies.
    fn take_replies(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let mut passing = Vec::with_capacity(bytes.len());
        while let Some(&first) = bytes.first() {
            if self.framer.between_replies() {
                let count_down = |left: u64| left.checked_sub(1);
                self.swallowing = first != b'>'
                    && self.shared.losses.try_update(Relaxed, Relaxed, count_down).is_ok();
                if self.swallowing {
                    // Forward the bytes that precede the dropped reply first.
                    self.admit(&std::mem::take(&mut passing))?;
                    self.lost = true;
                } else if let Some(replacement) = self.replacement() {
                    passing.extend(replacement);
                    self.swallowing = true;
                }
                self.replies += 1;
            }
            let (reply, rest) = bytes.split_at(self.framer.advance(bytes));
            if !self.swallowing {
                passing.extend_from_slice(reply);
            }
            bytes = rest;
        }
        self.admit(&passing)
    }

    fn replacement(&self) -> Option<Vec<u8>> {
        self.shared.replacer.lock().expect("no panic").as_mut()?(self.replies)
    }

    fn admit(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let delay = match self.mode() {
            Mode::Drop => {
                self.lost = true;
                return Ok(());
            }
            _ if self.lost => return Err(io::Error::other("bytes are missing before these")),
            Mode::Delay(delay) => delay,
            Mode::Jitter(delay) => delay * (70 + RandomState::new().hash_one(()) as u32 % 61) / 100,
            Mode::Throttle(rate) => {
                let from = self.read_from.max(Instant::now() - THROTTLE_SLICE);
                self.read_from = from + Duration::from_secs(bytes.len() as u64) / rate;
                Duration::ZERO
            }
            Mode::Hold if self.direction == Direction::Requests => {
                self.shared.held_requests.fetch_add(1, Relaxed);
                Duration::ZERO
            }
            Mode::Pass | Mode::ByteByByte | Mode::Hold => Duration::ZERO,
        };
        self.queue.push_back((Instant::now() + delay, bytes.to_vec()));
        Ok(())
    }

    fn mode(&self) -> Mode {
        let modes = self.modes.borrow();
        match self.direction {
            _ if self.connection < modes.held_connections => Mode::Hold,
            Direction::Requests => modes.requests,
            Direction::Replies => modes.replies,
        }
    }

    fn counter(&self) -> &'a Counter {
        match self.direction {
            Direction::Requests => &self.shared.requests,
            Direction::Replies => &self.shared.replies,
        }
    }
}

/// Sleeps until `due`, or forever if it is `None`.
async fn at(due: Option<Instant>) {
    match due {
        None => pending().await,
        // The timer rounds up to a millisecond, so bypass it for bytes that are already due.
        Some(due) if due <= Instant::now() => ready(()).await,
        Some(due) => sleep_until(due).await,
    }
}
