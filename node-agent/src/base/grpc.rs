//! One gRPC call, by tonic, on a connection that the caller has opened and that ends with the call.

mod authority;
pub(crate) mod server;
pub(crate) mod unix;

use std::time::Duration;

use http::header::USER_AGENT;
use http::uri::PathAndQuery;
use http::{HeaderValue, Uri};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tonic::client::Grpc;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

/// Everything about a call but its connection and its message.
pub(crate) struct Call<'a> {
    /// The scheme and the authority: `http://localhost`.
    pub(crate) origin: &'a str,
    /// `/package.Service/Method`.
    pub(crate) method: &'a str,
    pub(crate) user_agent: &'static str,
    /// The deadline that the server is told. The caller enforces it.
    pub(crate) timeout: Option<Duration>,
    /// In bytes.
    pub(crate) response_max: usize,
}

impl Call<'_> {
    pub(crate) async fn send<M: Message + 'static, R: Message + Default + 'static>(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        message: M,
    ) -> Result<R, Status> {
        let mut responses: Streaming<R> = self.watch(stream, message).await?;
        let response = responses.message().await?.ok_or_else(|| Status::internal("the response has no message"))?;
        responses.trailers().await?;
        Ok(response)
    }

    /// For a method with a stream of responses. The connection lasts as long as that.
    async fn watch<M: Message + 'static, R: Message + Default + 'static>(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        message: M,
    ) -> Result<Streaming<R>, Status> {
        let invalid = |error: http::uri::InvalidUri| Status::internal(error.to_string());
        let (origin, path) = (Uri::try_from(self.origin).map_err(invalid)?, PathAndQuery::try_from(self.method));
        let handshake = client_base::http2::open(stream);
        let (mut sender, connection) = handshake.await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut until_return = JoinSet::new();
        until_return.spawn(connection);
        let user_agent = HeaderValue::from_static(self.user_agent);
        let service = tower::service_fn(move |mut request: http::Request<tonic::body::Body>| {
            request.headers_mut().insert(USER_AGENT, user_agent.clone());
            let response = sender.send_request(request);
            async { response.await.map_err(|error| Status::unavailable(error.to_string())) }
        });
        let mut request = Request::new(message);
        if let Some(timeout) = self.timeout {
            request.set_timeout(timeout);
        }
        let mut client = Grpc::with_origin(service, origin).max_decoding_message_size(self.response_max);
        Ok(client.server_streaming(request, path.map_err(invalid)?, ProstCodec::default()).await?.into_inner())
    }
}

/// A failure in the words of Kubernetes' components, with at most 700 characters of the server's message.
pub(crate) fn describe(status: &Status) -> String {
    let message = String::from_iter(status.message().chars().take(700));
    // Go spells this one differently.
    let code = format!("{:?}", status.code()).replace("Cancelled", "Canceled");
    format!("rpc error: code = {code} desc = {message}")
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use hyper_util::service::TowerToHyperService;
    use tonic::Code;

    use super::*;

    async fn call(headers: &'static [(&str, &str)], body: &'static [u8]) -> Result<(), Status> {
        let (near, far) = tokio::io::duplex(4096);
        let server = axum::Router::new().fallback(move || async move {
            let response = headers.iter().fold(http::Response::builder(), |all, one| all.header(one.0, one.1));
            response.body(Body::from(body)).unwrap()
        });
        let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(connection.serve_connection(TokioIo::new(far), TowerToHyperService::new(server)));
        let call = Call { origin: "http://a", method: "/a.B/C", user_agent: "test", timeout: None, response_max: 16 };
        call.send(near, ()).await
    }

    #[tokio::test]
    async fn a_status_reads_as_in_kubernetes() {
        let status = call(&[("grpc-status", "16"), ("grpc-message", "100%25 full%0Acaf%C3%A9")], b"").await;
        assert_eq!(describe(&status.unwrap_err()), "rpc error: code = Unauthenticated desc = 100% full\ncafé");
    }

    #[tokio::test]
    async fn what_is_no_bounded_grpc_response_is_an_error() {
        assert!(call(&[], b"").await.is_err());
        assert!(call(&[], b"<html>hello</html>").await.is_err());
        assert_eq!(call(&[], &[0, 0, 0, 0, 17]).await.unwrap_err().code(), Code::OutOfRange);
    }
}
