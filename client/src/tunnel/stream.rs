//! An HTTP/2 stream as a socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

/// One connection inside a tunnel.
pub struct Stream {
    send: SendStream<Bytes>,
    receive: RecvStream,
    /// The rest of the last frame.
    unread: Bytes,
    _turn: Option<OwnedSemaphorePermit>,
}

impl Stream {
    pub(super) fn new(send: SendStream<Bytes>, receive: RecvStream, turn: Option<OwnedSemaphorePermit>) -> Self {
        Self { send, receive, unread: Bytes::new(), _turn: turn }
    }

    /// Does nothing on a stream that has ended.
    fn end(&mut self) {
        self.send.send_data(Bytes::new(), true).ok();
    }
}

impl Drop for Stream {
    /// Without an end, h2 would discard what a node has written last, such as a command's exit status.
    fn drop(&mut self) {
        self.end();
    }
}

fn broken(error: h2::Error) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, format!("the stream through the node's tunnel has ended: {error}"))
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() {
            let Some(frame) = ready!(this.receive.poll_data(context)) else { return Poll::Ready(Ok(())) };
            this.unread = frame.map_err(broken)?;
            // It fails only on a stream that has ended, whose last frames are still to be read.
            this.receive.flow_control().release_capacity(this.unread.len()).ok();
        }
        let count = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let send = &mut self.get_mut().send;
        send.reserve_capacity(bytes.len());
        loop {
            let count = send.capacity().min(bytes.len());
            if count > 0 {
                send.send_data(Bytes::copy_from_slice(&bytes[..count]), false).map_err(broken)?;
                return Poll::Ready(Ok(count));
            }
            match ready!(send.poll_capacity(context)) {
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(broken(error))),
                None => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            }
        }
    }

    /// The tunnel's task sends what has been written.
    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().end();
        Poll::Ready(Ok(()))
    }
}
