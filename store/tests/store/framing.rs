//! gRPC framing, tested with a raw client.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{
    future::{join_all, try_join_all},
    stream,
};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use proto::{
    etcdserverpb::{LeaseGrantRequest, PutRequest, PutResponse, RangeRequest},
    v3lockpb::LockRequest,
};
use tonic::{Code, Status, body::Body};

use crate::{
    cluster::{Cluster, get, until},
    target::DEADLINE,
};

const PUT: &str = "/etcdserverpb.KV/Put";
const LOCK: &str = "/v3lockpb.Lock/Lock";

/// One member, and a connection to it.
async fn connected() -> (Cluster, SendRequest<Body>) {
    let mut cluster = Cluster::new();
    cluster.init().await;
    let (tls, address) = (cluster.authority.client("raw"), cluster.nodes[&1].config.client_listen);
    let stream = TokioIo::new(cluster.authority.connect(&tls, address).await.unwrap());
    let (calls, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    (cluster, calls)
}

fn framed(message: &impl Message) -> Vec<u8> {
    [&[0], &(message.encoded_len() as u32).to_be_bytes()[..], &message.encode_to_vec()].concat()
}

/// Sends each piece in a frame of its own; the code, and what came before it.
async fn call(calls: &SendRequest<Body>, path: &str, headers: &[(&str, &str)], pieces: &[&[u8]]) -> (Code, Bytes) {
    let frames = pieces.iter().map(|piece| Ok::<_, Infallible>(Frame::data(Bytes::copy_from_slice(piece))));
    let body = Body::new(StreamBody::new(stream::iter(frames.collect::<Vec<_>>())));
    let request = http::Request::post(format!("https://member{path}")).header("content-type", "application/grpc");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let answer = async {
        let (head, body) = calls.clone().send_request(request.body(body).unwrap()).await.unwrap().into_parts();
        let body = body.collect().await.unwrap();
        (Status::from_header_map(body.trailers().unwrap_or(&head.headers)).unwrap().code(), body.to_bytes())
    };
    tokio::time::timeout(DEADLINE, answer).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_may_come_in_any_pieces_and_one_that_is_no_message_changes_nothing() {
    let (cluster, calls) = connected().await;
    let put = framed(&PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() });
    let compressed = [&[1], &put[1..]].concat();
    let broken: [&[&[u8]]; 5] =
        [&[], &[&put[..put.len() - 1]], &[&put, &put], &[&compressed], &[&[0, 0, 0, 0, 1, 255]]];
    for pieces in broken {
        assert_eq!(call(&calls, PUT, &[], pieces).await.0, Code::Internal, "{pieces:?}");
    }
    assert_eq!(call(&calls, PUT, &[("grpc-encoding", "gzip")], &[&compressed]).await.0, Code::Unimplemented);
    assert_eq!(call(&calls, "/etcdserverpb.KV/Patch", &[], &[&put]).await.0, Code::Unimplemented);
    assert_eq!(get(cluster.store(1), "k").await.unwrap(), None);

    let (code, answer) = call(&calls, PUT, &[], &put.chunks(1).collect::<Vec<_>>()).await;
    assert_eq!((code, &*answer), (Code::Ok, &*framed(&PutResponse::decode(&answer[5..]).unwrap())));
    assert_eq!(get(cluster.store(1), "k").await.unwrap().as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_end_at_their_deadline_though_their_client_does_not_end_them() {
    // More than hyper lets a connection have by itself.
    const WAITING: i64 = 250;
    let (cluster, calls) = connected().await;
    let store = cluster.store(1);
    let in_line = async || {
        store
            .range(RangeRequest { key: "m/".into(), range_end: "m0".into(), ..RangeRequest::default() })
            .await
            .unwrap()
            .count
    };
    let lock = async |lease, timeout: &str| {
        call(&calls, LOCK, &[("grpc-timeout", timeout)], &[&framed(&LockRequest { name: "m".into(), lease })]).await.0
    };
    let (holder, hasty) = (1, 2 + WAITING);
    try_join_all((holder..=hasty).map(|id| store.lease_grant(LeaseGrantRequest { id, ttl: 600 }))).await.unwrap();
    assert_eq!(lock(holder, "1H").await, Code::Ok);
    let patient = join_all((holder + 1..hasty).map(|lease| lock(lease, "1H")));
    let hasty = async {
        until(async || in_line().await == 1 + WAITING).await;
        let (start, revision) = (Instant::now(), store.view().revision());
        assert_eq!(lock(hasty, "200m").await, Code::DeadlineExceeded);
        assert!(start.elapsed() >= Duration::from_millis(200));
        // It took a place, and gave it up.
        until(async || store.view().revision() == revision + 2).await;
        assert_eq!(in_line().await, 1 + WAITING);
    };
    tokio::select! {
        codes = patient => panic!("they have to wait, and got {codes:?}"),
        () = hasty => {}
    }
}
