//! A gRPC check: `grpc.health.v1.Health/Check` over HTTP/2.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use proto::healthpb::health_check_response::ServingStatus;
use proto::healthpb::{HealthCheckRequest, HealthCheckResponse};

use super::check::Outcome;
use super::connection::{Endpoint, USER_AGENT_NAME};

/// An answer has a few bytes.
const ANSWER_MAX: usize = 4096;
const SERVING: i32 = ServingStatus::Serving as i32;

pub(super) async fn check(address: &Endpoint, service: &str, with_tls: bool) -> Outcome {
    match ask(address, service, with_tls).await {
        Ok(SERVING) => Outcome::Success,
        Ok(status) => Outcome::Failure(format!("service unhealthy (responded with {:?})", name(status))),
        Err(why) => Outcome::Failure(why),
    }
}

fn name(status: i32) -> &'static str {
    ServingStatus::try_from(status).unwrap_or(ServingStatus::Unknown).as_str_name()
}

async fn ask(address: &Endpoint, service: &str, with_tls: bool) -> Result<i32, String> {
    let failed = |error: &dyn std::fmt::Display| format!("failed to connect service {address}: {error}");
    let stream = address.connect(with_tls, true).await.map_err(|error| failed(&error))?;
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(|error| failed(&error))?;
    let scheme = if with_tls { "https" } else { "http" };
    let request = Request::post(format!("{scheme}://{address}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", USER_AGENT_NAME)
        .body(Full::new(message(service)))
        .map_err(|error| failed(&error))?;
    let exchange = async {
        let answer = sender.send_request(request).await.map_err(|error| failed(&error))?;
        let headers = answer.headers().clone();
        let body = Limited::new(answer.into_body(), ANSWER_MAX).collect().await.map_err(|error| failed(&error))?;
        // A refusal without a body has its code in the head already.
        let code = body.trailers().and_then(|trailers| trailers.get("grpc-status")).or(headers.get("grpc-status"));
        match code.and_then(|code| code.to_str().ok()) {
            Some("0") => serving_status(body.to_bytes()).ok_or_else(|| "no health check response".to_owned()),
            Some("12") => Err(format!("service {address} does not implement grpc.health.v1.Health")),
            Some(code) => Err(format!("service {address} responded with gRPC code {code}")),
            None => Err(format!("service {address} does not speak gRPC")),
        }
    };
    // The connection lives as long as the exchange.
    tokio::select! {
        answer = exchange => answer,
        ended = connection => Err(match ended {
            Ok(()) => failed(&"the connection was closed"),
            Err(error) => failed(&error),
        }),
    }
}

/// A `HealthCheckRequest` with gRPC's prefix: not compressed, and its length.
fn message(service: &str) -> Bytes {
    let body = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let mut framed = BytesMut::with_capacity(5 + body.len());
    framed.put_u8(0);
    framed.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    framed.put_slice(&body);
    framed.freeze()
}

/// The status in a `HealthCheckResponse` with gRPC's prefix.
fn serving_status(mut framed: Bytes) -> Option<i32> {
    if framed.len() < 5 || framed.get_u8() != 0 {
        return None;
    }
    let length = usize::try_from(framed.get_u32()).ok()?;
    HealthCheckResponse::decode(framed.get(..length)?).ok().map(|response| response.status)
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::HeaderMap;
    use axum::routing::post;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    fn local(port: u16) -> Endpoint {
        Endpoint { host: "127.0.0.1".to_owned(), port }
    }

    #[test]
    fn messages_have_their_wire_form() {
        assert_eq!(message("")[..], [0, 0, 0, 0, 0]);
        assert_eq!(message("ab")[..], [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
        assert_eq!(serving_status(Bytes::from_static(&[0, 0, 0, 0, 2, 8, 1])), Some(SERVING));
        assert_eq!(serving_status(Bytes::from_static(&[0, 0, 0, 0, 0])), Some(0));
        for bad in [&[][..], &[1, 0, 0, 0, 0], &[0, 0, 0, 0, 9, 8, 1], &[0, 0, 0, 0, 1, 8]] {
            assert_eq!(serving_status(Bytes::copy_from_slice(bad)), None, "{bad:?}");
        }
    }

    #[tokio::test]
    async fn the_served_status_decides() {
        let answer = |status: u8| {
            move || async move {
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", "0".parse().unwrap());
                let frames = [Frame::data(Bytes::from(vec![0, 0, 0, 0, 2, 8, status])), Frame::trailers(trailers)];
                let frames = frames.map(Ok::<_, std::io::Error>);
                axum::response::Response::new(Body::new(StreamBody::new(tokio_stream::iter(frames))))
            }
        };
        for (status, expected) in [
            (1, Outcome::Success),
            (2, Outcome::Failure("service unhealthy (responded with \"NOT_SERVING\")".to_owned())),
        ] {
            let router = axum::Router::new().route("/grpc.health.v1.Health/Check", post(answer(status)));
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = local(listener.local_addr().unwrap().port());
            let server = tokio::spawn(async move { axum::serve(listener, router).await });
            assert_eq!(check(&address, "", false).await, expected);
            let with_tls = check(&address, "", true).await;
            assert!(matches!(&with_tls, Outcome::Failure(why) if why.contains("TLS with")), "{with_tls:?}");
            server.abort();
        }
        assert!(matches!(check(&local(1), "", false).await, Outcome::Failure(_)));
    }
}
