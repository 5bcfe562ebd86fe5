//! Byte streams over the simulated network, for clients that speak TLS and HTTP themselves.
//!
//! As with TCP, a cut breaks no connection: what it drops is sent again, each time after twice as long.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};

use super::{Net, Place};

const WINDOW_BYTES: usize = 16 << 10;
/// Constant, because the number of segments depends on TLS keys, which no seed decides.
const LATENCY: Duration = Duration::from_millis(1);
/// Linux's first and longest retransmission timeouts.
pub(crate) const RETRANSMIT_FIRST: Duration = Duration::from_millis(200);
const RETRANSMIT_MAX: Duration = Duration::from_secs(120);

impl Net {
    /// Waits until a handshake gets through, and returns the client's and the server's end.
    pub(crate) async fn stream(&self, client: Place, server: Place) -> (DuplexStream, DuplexStream) {
        self.transmit(client, server).await;
        self.transmit(server, client).await;
        let ((at_client, near), (at_server, far)) = (duplex(WINDOW_BYTES), duplex(WINDOW_BYTES));
        let ((from_client, to_client), (from_server, to_server)) = (split(near), split(far));
        tokio::spawn(self.clone().forward((client, server), from_client, to_server));
        tokio::spawn(self.clone().forward((server, client), from_server, to_client));
        (at_client, at_server)
    }

    async fn forward(
        self,
        (from, to): (Place, Place),
        mut source: ReadHalf<DuplexStream>,
        mut sink: WriteHalf<DuplexStream>,
    ) {
        let mut segment = vec![0; WINDOW_BYTES];
        loop {
            let length = source.read(&mut segment).await.unwrap_or_default();
            self.transmit(from, to).await;
            if length == 0 || sink.write_all(&segment[..length]).await.is_err() {
                // The other end may be gone already.
                drop(sink.shutdown().await);
                return;
            }
        }
    }

    /// Until one segment has arrived.
    async fn transmit(&self, from: Place, to: Place) {
        let mut timeout = RETRANSMIT_FIRST;
        while self.is_cut(from, to) {
            self.note_held(from, to);
            tokio::time::sleep(timeout).await;
            timeout = (timeout * 2).min(RETRANSMIT_MAX);
        }
        tokio::time::sleep(LATENCY).await;
    }
}
