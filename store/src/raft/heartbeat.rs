//! The stream of heartbeats to one follower.
//!
//! openraft sends the next heartbeat only after the response to the last. A follower that is far away, or whose response waits for
//! its disk, would hear nothing in between. So a heartbeat is repeated until it is acknowledged. Only a response to the current
//! heartbeat or to one of its repeats counts: all of those were sent after openraft asked for it.

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use openraft::{
    errors::RPCError,
    raft::{AppendError, AppendResult},
};
use parking_lot::Mutex;
use proto::raftpb::{Frame, raft_client::RaftClient};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{
    codec,
    network::{CallKind, broken, unreachable},
    type_config::Types,
};
use crate::env::PeerChannel;

/// Heartbeats that the connection has not taken yet.
const QUEUE_MAX: usize = 4;

/// An open stream: opening one for each heartbeat would cost more than the heartbeat.
pub(super) struct Heartbeats {
    requests: mpsc::Sender<Frame>,
    /// Never locked: the mutex only makes the type `Sync`.
    responses: Mutex<BoxStream<'static, Result<Frame, Status>>>,
    /// Requests without a response.
    outstanding: usize,
}

impl Heartbeats {
    /// The stream is opened by the first heartbeat, which does not wait for that.
    pub(super) fn new(mut client: RaftClient<PeerChannel>, call: Request<()>) -> Self {
        let (requests, queue) = mpsc::channel(QUEUE_MAX);
        let open =
            async move { client.append(call.map(|()| ReceiverStream::new(queue))).await.map(Response::into_inner) };
        Self::over(requests, stream::once(open).try_flatten().boxed())
    }

    fn over(requests: mpsc::Sender<Frame>, responses: BoxStream<'static, Result<Frame, Status>>) -> Self {
        Self { requests, responses: Mutex::new(responses), outstanding: 0 }
    }

    /// Sends `body` now and after each `interval`, until there is a response. After an error or a refusal the stream is unusable.
    pub(super) async fn send(
        &mut self,
        kind: impl Fn() -> CallKind,
        body: Bytes,
        interval: Duration,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let mut earlier = self.outstanding;
        let mut repeat = tokio::time::Instant::now();
        loop {
            let now = tokio::time::Instant::now();
            if now >= repeat {
                // When the queue is full, another heartbeat in it would tell the follower nothing.
                let frame = Frame { kind: kind() as u32, body: body.clone() };
                self.outstanding += usize::from(self.requests.try_send(frame).is_ok());
                repeat = now + interval;
            }
            let Ok(frame) = tokio::time::timeout_at(repeat, self.responses.get_mut().next()).await else { continue };
            let frame = frame.ok_or_else(ended)?.map_err(unreachable)?;
            let response = codec::decode_answer(frame.body).map_err(broken)?;
            self.outstanding = self.outstanding.saturating_sub(1);
            match response {
                Ok(_) if earlier > 0 => earlier -= 1,
                // openraft would take it for a conflict at the position of this heartbeat.
                Err(AppendError::Conflict { .. }) if earlier > 0 => return Err(ended()),
                response => return Ok(response),
            }
        }
    }
}

fn ended() -> RPCError<Types> {
    broken(io::Error::new(io::ErrorKind::UnexpectedEof, "the heartbeat stream ended"))
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_is_repeated_and_responses_to_earlier_ones_do_not_count() {
        let ms = Duration::from_millis;
        let (requests, mut queue) = mpsc::channel::<Frame>(QUEUE_MAX);
        let (respond, responses) = mpsc::channel(64);
        let follower = tokio::spawn(async move {
            let mut heard = Vec::new();
            while let Some(frame) = queue.recv().await {
                heard.push(frame.body);
                let respond = respond.clone();
                tokio::spawn(async move {
                    sleep(ms(150)).await;
                    drop(respond.send(Ok(Frame { kind: 0, body: codec::encode_answer(&Ok(None)) })).await);
                });
            }
            heard
        });
        let mut heartbeats = Heartbeats::over(requests, ReceiverStream::new(responses).boxed());
        for body in ["a", "b"] {
            let sent = Instant::now();
            let response = heartbeats.send(|| CallKind::Append, body.into(), ms(40)).await;
            assert!(matches!(response, Ok(Ok(None))));
            assert_eq!(sent.elapsed(), ms(150), "{body} takes a whole round trip");
        }
        drop(heartbeats);
        assert_eq!(follower.await.unwrap(), ["a", "a", "a", "a", "b", "b", "b", "b"]);
    }
}
