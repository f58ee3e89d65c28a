//! A stream wrapper that enforces the reply size limits of a [`ReplyLimiter`], and can linger when
//! it is dropped.

use std::io::{self, BufRead, Read};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use redis::io::tcp::socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::bounds::{ReplyLimiter, Unread};
use super::first_error::FirstError;

/// The size of the socket read buffer, in bytes.
const READ_BUFFER_SIZE: usize = 8 << 10;

/// How long a connection may read and parse before it yields. All nodes share one thread, so a
/// server that never stops sending would delay the others' replies. A limit in bytes would not do:
/// short values take far longer to parse than long ones.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// The most lines that the parser gets between two checks of the time. Each value has at least one.
const MAX_LINES_PER_READ: usize = 64;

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
    /// When the present time slice began; `None` after a pending read.
    busy_since: Option<Instant>,
    /// `None` after the first read.
    first_error: Option<FirstError>,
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
            busy_since: None,
            first_error: None,
        }
    }

    pub(super) fn watch_first_error(&mut self) -> FirstError {
        self.first_error.insert(FirstError::default()).clone()
    }
}

impl<S: AsyncRead + Unpin> Bounded<S> {
    /// Passes on the result of a write. A server that hangs up at once can fail the first one
    /// before its reason is read.
    fn written<T>(&mut self, result: io::Result<T>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if result.is_err() && self.first_error.is_some() {
            let _noted = Pin::new(self).poll_read(cx, &mut ReadBuf::new(&mut []));
        }
        Poll::Ready(result)
    }
}

impl<S> Drop for Bounded<S> {
    fn drop(&mut self) {
        if let Some(limit) = self.unread.linger.get() {
            let _ = linger(&(self.socket)(&self.stream), &mut self.received, *limit);
        }
    }
}

/// Discards replies until the server closes the connection. A server that cannot write a reply
/// drops the connection, with all commands that it has not read yet. This blocks, because the
/// runtime is shutting down.
fn linger(socket: &SockRef<'_>, buffer: &mut [u8], limit: Duration) -> io::Result<()> {
    let started = Instant::now();
    socket.set_nonblocking(false)?;
    // A timeout that rounds to zero would mean none.
    while let Some(left) = limit.checked_sub(started.elapsed()).filter(|left| left.as_millis() > 0)
    {
        socket.set_read_timeout(Some(left))?;
        if (&**socket).read(buffer)? == 0 {
            break;
        }
    }
    Ok(())
}

/// The length of the first [`MAX_LINES_PER_READ`] lines, or of all bytes if there are fewer.
fn first_lines_len(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    // Not `\n`, of which a long text has many.
    let lines: usize = (0..MAX_LINES_PER_READ)
        .map_while(|_| rest.skip_until(b'\r').ok().filter(|len| *len > 0))
        .sum();
    bytes.len().min(lines + 1)
}

impl<S: AsyncRead + Unpin> AsyncRead for Bounded<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, limiter, received, out, read, busy_since, first_error, .. } =
            self.get_mut();
        // It stays `None` if this read is pending.
        let mut slice_start = busy_since.take();

        // A chunk in the discarded part of a truncated string produces no output. Keep reading
        // until there is some, because an empty read would signal end of file.
        loop {
            if slice_start.is_some_and(|start| start.elapsed() >= TIME_SLICE) {
                // Unlike waking itself, this lets the runtime poll the other sockets first.
                ready!(pin!(tokio::task::yield_now()).poll(cx));
            }
            if *read < out.len() {
                break;
            }

            out.clear();
            *read = 0;
            ready!(limiter.poll_room(cx))?;
            let mut chunk = ReadBuf::new(received);
            let result = ready!(Pin::new(&mut *stream).poll_read(cx, &mut chunk));
            match first_error.take() {
                Some(first_error) => first_error.note(result.map(|()| chunk.filled()))?,
                None => result?,
            }
            slice_start.get_or_insert_with(Instant::now);

            if chunk.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            limiter.received(chunk.filled(), out)?;
        }

        let unread = out.get(*read..).unwrap_or_default();
        let count = first_lines_len(unread).min(buf.remaining());
        buf.put_slice(&unread[..count]);
        *read += count;
        *busy_since = Some(slice_start.unwrap_or_else(Instant::now));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Bounded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.written(result, cx)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        self.written(result, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn a_flood_yields_once_its_parser_has_used_up_the_time_slice() {
        let flood = b"+OK\r\n".repeat(1_000);
        let mut stream =
            Bounded::new(&flood[..], |_| unreachable!("it does not linger"), &Arc::default());
        let mut buffer = [0; READ_BUFFER_SIZE];
        let mut parsed = Vec::new();
        let mut since_yield = 0;
        while parsed.len() < flood.len() {
            let mut chunk = ReadBuf::new(&mut buffer);
            let polled = Pin::new(&mut stream)
                .poll_read(&mut Context::from_waker(Waker::noop()), &mut chunk);
            since_yield = if polled.is_pending() { 0 } else { since_yield + chunk.filled().len() };
            assert!(since_yield <= 5 * MAX_LINES_PER_READ, "{since_yield} bytes without a yield");
            parsed.extend_from_slice(chunk.filled());
            std::thread::sleep(TIME_SLICE);
        }
        assert_eq!(parsed, flood);
    }
}
