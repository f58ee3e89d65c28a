//! A stream wrapper that enforces the reply size limits of a [`ReplyLimiter`], and can linger when it is dropped.

use std::io::{self, Read};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use redis::io::tcp::socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::bounds::{ReplyLimiter, Unread};

/// The size of the socket read buffer, in bytes.
const READ_BUFFER_SIZE: usize = 8 << 10;

/// Bytes to read before yielding to other tasks. Otherwise a server that never stops sending would
/// monopolize a thread.
const MAX_BYTES_PER_POLL: usize = 16 << 10;

/// Returns the socket below a stream.
type Socket<S> = fn(&S) -> SockRef<'_>;

/// A stream whose incoming data passes through a [`ReplyLimiter`].
pub(super) struct Bounded<S> {
    stream: S,
    socket: Socket<S>,
    unread: Arc<Unread>,
    limiter: ReplyLimiter,
    received: Box<[u8]>,
    /// Bytes that have passed the limiter. The first `read` of them have been given to the caller.
    out: Vec<u8>,
    read: usize,
    /// Bytes received since the task last yielded.
    since_yield: usize,
}

impl<S> Bounded<S> {
    pub(super) fn new(stream: S, socket: Socket<S>, unread: &Arc<Unread>) -> Self {
        let received = vec![0; READ_BUFFER_SIZE].into_boxed_slice();
        Self {
            stream,
            socket,
            limiter: ReplyLimiter::new(unread.clone()),
            unread: unread.clone(),
            received,
            out: Vec::with_capacity(READ_BUFFER_SIZE),
            read: 0,
            since_yield: 0,
        }
    }
}

impl<S> Drop for Bounded<S> {
    fn drop(&mut self) {
        if let Some(limit) = self.unread.linger.get() {
            let _ = linger(&(self.socket)(&self.stream), &mut self.received, *limit);
        }
    }
}

/// Discards replies until the server closes the connection. A server that cannot write a reply drops the
/// connection, with all commands that it has not read yet. This blocks, because the runtime is shutting down.
fn linger(socket: &SockRef<'_>, buffer: &mut [u8], limit: Duration) -> io::Result<()> {
    let started = Instant::now();
    socket.set_nonblocking(false)?;
    // A timeout that rounds to zero would mean none.
    while let Some(left) = limit.checked_sub(started.elapsed()).filter(|left| left.as_millis() > 0) {
        socket.set_read_timeout(Some(left))?;
        if (&**socket).read(buffer)? == 0 {
            break;
        }
    }
    Ok(())
}

impl<S: AsyncRead + Unpin> AsyncRead for Bounded<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, limiter, received, out, read, since_yield, .. } = self.get_mut();
        // A chunk in the discarded part of a truncated string produces no output. Keep reading until there is some,
        // because an empty read would signal end of file.
        while *read == out.len() {
            out.clear();
            *read = 0;
            ready!(limiter.poll_room(cx))?;
            if *since_yield >= MAX_BYTES_PER_POLL {
                *since_yield = 0;
                // Unlike waking itself, this lets the runtime poll the other sockets first.
                ready!(pin!(tokio::task::yield_now()).poll(cx));
            }
            let mut chunk = ReadBuf::new(received);
            let Poll::Ready(done) = Pin::new(&mut *stream).poll_read(cx, &mut chunk) else {
                *since_yield = 0;
                return Poll::Pending;
            };
            done?;
            *since_yield += chunk.filled().len();
            if chunk.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            limiter.received(chunk.filled(), out)?;
        }
        let unread = out.get(*read..).unwrap_or_default();
        let count = unread.len().min(buf.remaining());
        buf.put_slice(&unread[..count]);
        *read += count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Bounded<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
