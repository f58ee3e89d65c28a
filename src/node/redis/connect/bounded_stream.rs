//! A stream that passes what it receives through a [`Bound`].

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::bounds::{Bound, Unread};

/// Bytes received at once.
const PIECE: usize = 8 << 10;

/// Bytes received before other tasks get their turn. Otherwise a server that sends without end would keep a thread busy.
const TURN: usize = 16 << 10;

/// A stream with a bound on what it receives.
pub(super) struct Bounded<S> {
    stream: S,
    bound: Bound,
    received: Box<[u8]>,
    /// The bytes to read, and how many of them were read.
    out: Vec<u8>,
    read: usize,
    /// How much was received in this turn.
    turn: usize,
}

impl<S> Bounded<S> {
    pub(super) fn new(stream: S, unread: Arc<Unread>) -> Self {
        let received = vec![0; PIECE].into_boxed_slice();
        Self { stream, bound: Bound::new(unread), received, out: Vec::with_capacity(PIECE), read: 0, turn: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Bounded<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, bound, received, out, read, turn } = self.get_mut();
        // Many pieces of a cut string give nothing to read, and an empty read would mean the end.
        while *read == out.len() {
            out.clear();
            *read = 0;
            ready!(bound.poll_room(cx))?;
            if *turn >= TURN {
                *turn = 0;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let mut piece = ReadBuf::new(received);
            let Poll::Ready(done) = Pin::new(&mut *stream).poll_read(cx, &mut piece) else {
                *turn = 0;
                return Poll::Pending;
            };
            done?;
            *turn += piece.filled().len();
            if piece.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            bound.received(piece.filled(), out)?;
        }
        let unread = out.get(*read..).unwrap_or_default();
        let now = unread.len().min(buf.remaining());
        buf.put_slice(&unread[..now]);
        *read += now;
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
