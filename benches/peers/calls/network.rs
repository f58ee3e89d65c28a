//! A proxy that delays packets by fractions of a millisecond, as between the zones of a region. The
//! test harness's proxy cannot, because Tokio's timers count whole milliseconds.

use std::collections::VecDeque;
use std::f64::consts::TAU;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use harness::Server;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// The σ of the log-normal factor on each packet's delay.
const JITTER: f64 = 0.15;
/// One in this many packets is also held up, for an exponentially distributed time.
const PACKETS_PER_SPIKE: u32 = 200;
const MEAN_SPIKE: Duration = Duration::from_millis(1);

/// Puts one server behind each round trip, and returns their addresses. The proxy's thread lasts as
/// long as the process.
pub fn start(servers: &[Server], round_trips_ms: &[f64]) -> io::Result<Vec<String>> {
    let mut routes = Vec::new();
    let mut urls = Vec::new();
    for (server, round_trip) in servers.iter().zip(round_trips_ms) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        urls.push(format!("redis://{}", listener.local_addr()?));
        let one_way = Duration::from_secs_f64(round_trip / 2e3);
        routes.push(Route { listener, server_port: server.port(), one_way });
    }
    std::thread::spawn(move || {
        serve(&routes).inspect_err(|error| eprintln!("the proxy has failed: {error}"))
    });
    Ok(urls)
}

struct Route {
    listener: TcpListener,
    server_port: u16,
    one_way: Duration,
}

/// One direction of a connection. Its packets keep their order, as in TCP.
struct Pipe {
    from: TcpStream,
    to: TcpStream,
    one_way: Duration,
    packets: VecDeque<Packet>,
}

struct Packet {
    due: Instant,
    bytes: Vec<u8>,
}

fn serve(routes: &[Route]) -> io::Result<()> {
    // By default, Linux may end a sleep 50 µs late.
    rustix::thread::set_current_timer_slack(Some(NonZeroU64::MIN))?;
    let mut pipes = Vec::<Pipe>::new();
    let mut buffer = vec![0; 1 << 16];
    loop {
        let mut readable = wait(&pipes, routes)?.into_iter();
        pipes.retain_mut(|pipe| {
            let received =
                if readable.next() == Some(true) { pipe.receive(&mut buffer) } else { Ok(()) };
            received.and_then(|()| pipe.deliver()).is_ok()
        });
        for (route, has_client) in routes.iter().zip(readable) {
            if has_client {
                let (client, _) = route.listener.accept()?;
                let server = TcpStream::connect((Ipv4Addr::LOCALHOST, route.server_port))?;
                pipes.push(Pipe::new(client.try_clone()?, server.try_clone()?, route.one_way)?);
                pipes.push(Pipe::new(server, client, route.one_way)?);
            }
        }
    }
}

/// Sleeps until a packet is due or input arrives. Returns for each pipe, and then each route,
/// whether it has input.
fn wait(pipes: &[Pipe], routes: &[Route]) -> io::Result<Vec<bool>> {
    let mut sockets: Vec<_> =
        pipes.iter().map(|pipe| PollFd::new(&pipe.from, PollFlags::IN)).collect();
    sockets.extend(routes.iter().map(|route| PollFd::new(&route.listener, PollFlags::IN)));
    let next = pipes.iter().filter_map(|pipe| pipe.packets.front()).map(|packet| packet.due).min();
    let timeout = next.and_then(|due| Timespec::try_from(due - Instant::now()).ok());
    rustix::io::retry_on_intr(|| poll(&mut sockets, timeout.as_ref()))?;
    Ok(sockets.iter().map(|socket| !socket.revents().is_empty()).collect())
}

impl Pipe {
    fn new(from: TcpStream, to: TcpStream, one_way: Duration) -> io::Result<Self> {
        to.set_nodelay(true)?;
        Ok(Self { from, to, one_way, packets: VecDeque::new() })
    }

    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let due = Instant::now() + with_jitter(self.one_way);
        let length = self.from.read(buffer)?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.packets.push_back(Packet { due, bytes: buffer[..length].to_vec() });
        Ok(())
    }

    fn deliver(&mut self) -> io::Result<()> {
        while let Some(packet) = self.packets.front().filter(|packet| packet.due <= Instant::now())
        {
            self.to.write_all(&packet.bytes)?;
            self.packets.pop_front();
        }
        Ok(())
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        let _ = self.to.shutdown(Shutdown::Both);
    }
}

fn with_jitter(delay: Duration) -> Duration {
    let exponential = || -(1.0 - rand::random::<f64>()).ln();
    // The Box-Muller transform.
    let normal = (2.0 * exponential()).sqrt() * (TAU * rand::random::<f64>()).cos();
    let spike = if rand::random_ratio(1, PACKETS_PER_SPIKE) { exponential() } else { 0.0 };
    delay.mul_f64((JITTER * normal).exp()) + MEAN_SPIKE.mul_f64(spike)
}
