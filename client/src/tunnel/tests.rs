//! Both ends of a tunnel over a pipe. Time is paused, so a timeout passes only when nothing else can happen.

use futures_util::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, copy_bidirectional, duplex, split};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::*;

const DEADLINE: Duration = Duration::from_secs(60);

struct Tunnel {
    opener: Opener,
    accepted: mpsc::Receiver<Box<dyn Socket>>,
    /// The master's and the node's.
    ends: [JoinHandle<io::Error>; 2],
    /// From then on the link carries nothing, and stays open.
    cut: CancellationToken,
}

impl Tunnel {
    async fn start() -> Self {
        let ((master, mut left), (node, mut right)) = (duplex(1 << 16), duplex(1 << 16));
        let cut = CancellationToken::new();
        let link = cut.clone();
        tokio::spawn(async move {
            link.run_until_cancelled(copy_bidirectional(&mut left, &mut right)).await;
            std::future::pending::<()>().await;
        });
        let (sender, accepted) = mpsc::channel(1);
        let accept = move |stream: Box<dyn Socket>| {
            let sender = sender.clone();
            async move { assert!(sender.send(stream).await.is_ok()) }.boxed()
        };
        let node = tokio::spawn(serve(Box::new(node), Arc::new(accept)));
        let (opener, run) = Opener::new(Box::new(master)).await.unwrap();
        Self { opener, accepted, ends: [tokio::spawn(run), node], cut }
    }

    /// The master's and the node's end of a new stream.
    async fn stream(&mut self) -> (Stream, Box<dyn Socket>) {
        (self.opener.open().await.unwrap(), self.accepted.recv().await.unwrap())
    }

    /// Sends several windows of data to the node and back.
    async fn check_echo(&mut self) {
        let (master, node) = self.stream().await;
        let ((mut from_node, mut to_node), (mut from_master, mut to_master)) = (split(master), split(node));
        let sent: Vec<u8> = (0..=250).cycle().take(3 * STREAM_WINDOW as usize).collect();
        let mut received = Vec::new();
        let send = async {
            to_node.write_all(&sent).await?;
            to_node.shutdown().await
        };
        let echo = async {
            copy(&mut from_master, &mut to_master).await?;
            to_master.shutdown().await
        };
        let all = async { tokio::try_join!(send, echo, from_node.read_to_end(&mut received)) };
        timeout(DEADLINE, all).await.unwrap().unwrap();
        assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_carries_data_both_ways_also_after_a_long_silence() {
    let mut tunnel = Tunnel::start().await;
    tunnel.check_echo().await;
    assert!(timeout(DEADLINE, &mut tunnel.ends[0]).await.is_err(), "pings keep it open");
    tunnel.check_echo().await;
    assert!(tunnel.opener.is_idle());
}

#[tokio::test(start_paused = true)]
async fn what_a_node_writes_last_arrives_and_a_dropped_stream_ends_at_the_other_end() {
    let mut tunnel = Tunnel::start().await;
    let (mut master, mut node) = tunnel.stream().await;
    node.write_all(b"exit status").await.unwrap();
    drop(node);
    let mut last = String::new();
    timeout(DEADLINE, master.read_to_string(&mut last)).await.unwrap().unwrap();
    assert_eq!(last, "exit status");

    let (master, mut node) = tunnel.stream().await;
    drop(master);
    assert!(timeout(DEADLINE, copy(&mut tokio::io::repeat(0), &mut node)).await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn stalled_readers_stop_their_writers_and_no_other_stream() {
    let (mut tunnel, mut stalled) = (Tunnel::start().await, Vec::new());
    // The short lines are those of `kubectl logs --follow`.
    for line in [40, 1 << 14, 1 << 14, 1 << 20] {
        let ((master, mut node), line, mut written) = (tunnel.stream().await, vec![b'x'; line], 0);
        while let Ok(count) = timeout(Duration::from_secs(1), node.write(&line)).await {
            written += count.unwrap();
            assert!(written <= STREAM_WINDOW as usize);
        }
        stalled.push((master, node, written));
    }
    tunnel.check_echo().await;
    for (mut master, node, written) in stalled {
        drop(node);
        assert_eq!(timeout(DEADLINE, master.read_to_end(&mut Vec::new())).await.unwrap().unwrap(), written);
    }
}

#[tokio::test(start_paused = true)]
async fn both_ends_notice_a_silent_peer_and_their_streams_fail() {
    let mut tunnel = Tunnel::start().await;
    let (mut master, mut node) = tunnel.stream().await;
    tunnel.cut.cancel();
    for end in &mut tunnel.ends {
        let error = timeout(2 * (PING_PERIOD + TIMEOUT), end).await.unwrap().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
    assert!(master.read_u8().await.is_err() && node.read_u8().await.is_err());
    assert!(tunnel.opener.open().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_stream_past_the_limit_is_refused_by_name() {
    let tunnel = Tunnel::start().await;
    let _all = tunnel.opener.streams.try_acquire_many(STREAMS_MAX.into()).unwrap();
    let error = tunnel.opener.open().await.err().unwrap();
    assert!(error.kind() == io::ErrorKind::QuotaExceeded && error.to_string().contains("4000 streams"), "{error}");
}
