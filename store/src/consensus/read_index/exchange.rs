//! A stream to one member, with one request on it at a time.

use futures_util::{StreamExt as _, TryStreamExt as _, stream, stream::BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

/// An open stream. Asking consumes it, so that one whose request was given up is never used again: its next response would be to
/// that request, and says nothing about later reads.
pub(super) struct Exchange<Q, A> {
    pub(super) member: u64,
    requests: mpsc::Sender<Q>,
    responses: BoxStream<'static, Result<A, Status>>,
}

impl<Q: Send + 'static, A: Send + 'static> Exchange<Q, A> {
    /// The stream is opened by the first request, which does not wait for that.
    pub(super) fn new<F>(member: u64, open: impl FnOnce(ReceiverStream<Q>) -> F) -> Self
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>> + Send + 'static,
    {
        let (requests, queue) = mpsc::channel(1);
        let responses = stream::once(open(ReceiverStream::new(queue))).map_ok(Response::into_inner).try_flatten();
        Self { member, requests, responses: responses.boxed() }
    }

    pub(super) async fn ask(mut self, request: Q) -> Result<(A, Self), Status> {
        let ended = || Status::unavailable("the stream ended");
        self.requests.try_send(request).map_err(|_| ended())?;
        let response = self.responses.next().await.ok_or_else(ended)??;
        Ok((response, self))
    }
}
