//! A stream that brings no more than it may: a server that answers without end must not fill the doctor's memory.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// All that a node may tell over one connection. An honest one tells some kilobytes, and names of counters.
const MOST: u64 = 4 * 1024 * 1024;

/// A stream of which so much may still be read.
pub struct Bounded<S> {
    stream: S,
    left: u64,
}

impl<S> Bounded<S> {
    pub fn new(stream: S) -> Self {
        Self { stream, left: MOST }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Bounded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        let read = (buf.filled().len() - before) as u64;
        match self.left.checked_sub(read) {
            Some(left) => self.left = left,
            None => return Poll::Ready(Err(io::Error::other("it sent more than 4 MiB, and was given up"))),
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    /// What is within the bound passes; what is beyond it ends the stream with that reason.
    #[tokio::test]
    async fn a_stream_without_end_is_given_up() {
        let mut endless = Bounded::new(tokio::io::repeat(7));
        let mut bytes = vec![0; 1024 * 1024];
        for _ in 0..4 {
            assert_eq!(endless.read_exact(&mut bytes).await.expect("within the bound"), bytes.len());
        }
        let error = endless.read_exact(&mut bytes).await.expect_err("beyond it");
        assert!(error.to_string().contains("4 MiB"), "{error}");
    }
}
