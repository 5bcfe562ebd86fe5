//! A gRPC check: `grpc.health.v1.Health/Check` over HTTP/2.

use proto::healthpb::health_check_response::ServingStatus;
use proto::healthpb::{HealthCheckRequest, HealthCheckResponse};
use tonic::Code;

use super::check::Outcome;
use super::connection::{Endpoint, USER_AGENT_NAME};
use crate::base::grpc::{self, Call};

/// A response has a few bytes.
const RESPONSE_MAX: usize = 4096;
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
    let stream = address.connect(with_tls, true).await;
    let stream = stream.map_err(|error| format!("failed to connect service {address}: {error}"))?;
    let call = Call {
        origin: &format!("{}://{address}", if with_tls { "https" } else { "http" }),
        method: "/grpc.health.v1.Health/Check",
        user_agent: USER_AGENT_NAME,
        timeout: None,
        response_max: RESPONSE_MAX,
    };
    match call.send(stream, HealthCheckRequest { service: service.to_owned() }).await {
        Ok(HealthCheckResponse { status }) => Ok(status),
        Err(status) if status.code() == Code::Unimplemented => {
            Err(format!("service {address} does not implement grpc.health.v1.Health"))
        }
        Err(status) => Err(format!("the health check of service {address} failed: {}", grpc::describe(&status))),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::HeaderMap;
    use axum::routing::post;
    use bytes::Bytes;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    fn local(port: u16) -> Endpoint {
        Endpoint { host: "127.0.0.1".to_owned(), port }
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
