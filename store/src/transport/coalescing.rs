//! Write coalescing: writes that are made together are sent together.
//!
//! A batch of the log becomes many small messages at once: entries, answers, proposals and what becomes of them. HTTP/2 would
//! flush after each that has more than a few bytes: an encrypted record, a call of the kernel, a packet and a wake-up of the other
//! end for every message. Here a flush first lets whoever is ready run, for as long as that brings more, so that what belongs to
//! one batch leaves together. Nothing waits for a clock.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::traffic::{Carried, Meter};

/// Bytes buffered at most: a few records of TLS.
const BUFFER_MAX: usize = 64 * 1024;
/// A write that fills most of a record by itself gains nothing by being copied.
const LARGE: usize = 12 * 1024;
/// How often others may run before the first byte leaves.
const YIELDS_MAX: usize = 16;

/// Coalesces the writes of one moment into one write to the stream below.
#[derive(Debug)]
pub struct WriteCoalescer<S> {
    stream: S,
    buffer: BytesMut,
    /// Something was written since others last ran.
    has_grown: bool,
    yields: usize,
    meter: Option<Meter>,
}

impl<S> WriteCoalescer<S> {
    /// Wraps `stream`, with an empty buffer.
    pub fn new(stream: S) -> Self {
        Self { stream, buffer: BytesMut::new(), has_grown: false, yields: 0, meter: None }
    }

    /// Adds what it carries to a sum.
    pub(crate) fn counted(self, sum: &'static Carried) -> Self {
        Self { meter: Some(Meter::of(sum)), ..self }
    }
}

impl<S: AsyncWrite + Unpin> WriteCoalescer<S> {
    /// Hands bytes to the stream as they are, in one write with what was buffered before them.
    fn poll_pass(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let both = [IoSlice::new(&self.buffer), IoSlice::new(bytes)];
            let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, &both))?;
            let passed = written.saturating_sub(self.buffer.len());
            self.buffer.advance(written - passed);
            if passed > 0 || written == 0 {
                if let Some(meter) = &mut self.meter {
                    meter.sent(passed);
                }
                self.has_grown = false;
                return Poll::Ready(Ok(passed));
            }
        }
    }

    /// Hands what was buffered to the stream.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, &self.buffer))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.buffer.advance(written);
        }
        (self.has_grown, self.yields) = (false, 0);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteCoalescer<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if let Some(meter) = &mut self.meter {
            meter.received(buffer.filled().len() - before);
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteCoalescer<S> {
    // Not vectored: then HTTP/2 puts messages of up to 1 KiB together by itself.
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.len() >= LARGE {
            return self.poll_pass(context, bytes);
        }
        if self.buffer.len() + bytes.len() > BUFFER_MAX {
            ready!(self.poll_drain(context))?;
        }
        if let Some(meter) = &mut self.meter {
            meter.sent(bytes.len());
        }
        self.buffer.extend_from_slice(bytes);
        self.has_grown = true;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.has_grown) && self.yields < YIELDS_MAX {
            self.yields += 1;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        ready!(self.poll_drain(context))?;
        // A connection may be quiet for long, and there may be thousands.
        self.buffer = BytesMut::new();
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Counts the writes that reach it.
    #[derive(Default)]
    struct Counting {
        writes: Vec<Vec<u8>>,
    }

    impl AsyncWrite for Counting {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.writes.push(bytes.to_vec());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn what_is_written_before_a_flush_leaves_at_once() {
        let mut stream = WriteCoalescer::new(Counting::default());
        stream.write_all(b"one").await.unwrap();
        stream.write_all(b"two").await.unwrap();
        assert!(stream.stream.writes.is_empty());
        stream.flush().await.unwrap();
        assert_eq!(stream.stream.writes, [b"onetwo"]);
    }

    #[tokio::test]
    async fn what_is_written_while_a_flush_yields_leaves_with_it() {
        let mut stream = WriteCoalescer::new(Counting::default());
        stream.write_all(b"one").await.unwrap();
        let first = poll_fn(|context| Poll::Ready(Pin::new(&mut stream).poll_flush(context).is_pending())).await;
        assert!(first, "others may run first");
        stream.write_all(b"two").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.stream.writes, [b"onetwo"]);
        stream.write_all(b"three").await.unwrap();
        stream.shutdown().await.unwrap();
        assert_eq!(stream.stream.writes, [&b"onetwo"[..], b"three"], "the end loses nothing");
    }

    #[tokio::test]
    async fn a_trickle_holds_the_first_byte_back_for_a_few_turns_only() {
        let mut stream = WriteCoalescer::new(Counting::default());
        for turn in 0..=YIELDS_MAX {
            stream.write_all(b".").await.unwrap();
            let flushed = poll_fn(|context| Poll::Ready(Pin::new(&mut stream).poll_flush(context).is_ready())).await;
            assert_eq!(flushed, turn == YIELDS_MAX);
        }
        assert_eq!(stream.stream.writes, [[b'.'; YIELDS_MAX + 1]]);
    }

    #[tokio::test]
    async fn large_writes_follow_what_was_buffered() {
        let mut stream = WriteCoalescer::new(Counting::default());
        stream.write_all(b"one").await.unwrap();
        stream.write_all(&vec![7; BUFFER_MAX + 1]).await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.stream.writes, [b"one".to_vec(), vec![7; BUFFER_MAX + 1]]);
    }

    #[tokio::test]
    async fn buffered_bytes_are_bounded() {
        let mut stream = WriteCoalescer::new(Counting::default());
        for _ in 0..=BUFFER_MAX / 1024 {
            stream.write_all(&[7; 1024]).await.unwrap();
        }
        assert_eq!(stream.stream.writes.len(), 1, "what is more than fits has left");
        assert_eq!(stream.stream.writes[0].len(), BUFFER_MAX);
    }

    #[tokio::test]
    async fn a_stream_that_takes_little_at_a_time_gets_all_in_order() {
        let (near, mut far) = tokio::io::duplex(1000);
        let writes = [vec![1; 2500], vec![2; 2 * LARGE], vec![3; 9], vec![4; LARGE]];
        let write = async {
            let mut stream = WriteCoalescer::new(near);
            for bytes in &writes {
                stream.write_all(bytes).await?;
            }
            stream.shutdown().await
        };
        let mut read = Vec::new();
        tokio::try_join!(write, far.read_to_end(&mut read)).unwrap();
        assert!(read == writes.concat());
    }

    #[tokio::test]
    async fn reads_pass_through() {
        let (near, mut far) = tokio::io::duplex(64);
        far.write_all(b"hello").await.unwrap();
        let mut read = [0; 5];
        WriteCoalescer::new(near).read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"hello");
    }
}
