//! A TCP stream with delayed ACKs disabled.
//!
//! sshd leaves Nagle's algorithm enabled for forwarded channels, so the last, small segment of a response
//! waits until the earlier segments are acknowledged. Linux delays that ACK by 40 ms if it has nothing to
//! send, which would delay every large response. Sources: RFC 1122, 4.2.3.2 and 4.2.3.4; tcp(7),
//! `TCP_QUICKACK`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Sets `TCP_QUICKACK` after every read on Linux; a plain TCP stream on other systems.
#[derive(Debug)]
pub(super) struct QuickAckStream(pub(super) TcpStream);

impl QuickAckStream {
    /// The kernel reverts to delayed ACKs automatically, so the option must be set again after each read.
    #[cfg(target_os = "linux")]
    fn enable_quickack(&self) {
        if let Err(error) = rustix::net::sockopt::set_tcp_quickack(&self.0, true) {
            // A failure only adds latency.
            tracing::trace!(%error, "cannot set TCP_QUICKACK");
        }
    }
}

impl AsyncRead for QuickAckStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.0).poll_read(cx, buf);
        if matches!(read, Poll::Ready(Ok(()))) {
            #[cfg(target_os = "linux")]
            self.enable_quickack();
        }
        read
    }
}

impl AsyncWrite for QuickAckStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
