//! gRPC framing of watch responses ("gRPC over HTTP2": Length-Prefixed-Message, Trailers).
//!
//! tonic would copy every answer into a buffer of its stream, which stays as large as the largest one was. Here the small answers of
//! one look are one piece, and a large one is the same bytes on all streams.

use std::{
    collections::VecDeque,
    convert::Infallible,
    future::{Ready, ready},
    mem,
    task::{Context, Poll},
};

use bytes::{BufMut as _, Bytes};
use futures_util::stream;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::{Message as _, encoding::int64};
use proto::etcdserverpb::{WatchRequest, WatchResponse, watch_server::SERVICE_NAME};
use tonic::{Status, Streaming, body::Body, codec::Codec as _, metadata::MetadataMap, server::NamedService};
use tonic_prost::ProstCodec;

use super::Session;
use crate::service::{MESSAGE_BYTES_MAX, Service, grpc, leader::LeaderRequired};

const METHOD: &str = "/etcdserverpb.Watch/Watch";
/// The number of [`WatchResponse::watch_id`].
const WATCH_ID: u32 = 2;
/// Before the rest of an answer: its prefix, and the field with the watch.
const HEAD_BYTES_MAX: usize = grpc::PREFIX_BYTES + 11;
/// An answer that fills a frame of HTTP/2 by itself is not copied.
const SHARED_BYTES_MIN: usize = 16 * 1024;

/// The Watch service.
#[derive(Clone)]
pub(in crate::service) struct WatchServer(pub(in crate::service) Service);

impl NamedService for WatchServer {
    const NAME: &'static str = SERVICE_NAME;
}

impl tower::Service<Request<Body>> for WatchServer {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        ready(Ok(self.begin(request).map_or_else(Status::into_http, response)))
    }
}

impl WatchServer {
    fn begin(&self, request: Request<Body>) -> Result<Session, Status> {
        let (head, body) = request.into_parts();
        if head.uri.path() != METHOD {
            return Err(Status::unimplemented(format!("the only method of this service is {METHOD}")));
        }
        grpc::check_encoding(&head.headers)?;
        let decoder = ProstCodec::<WatchResponse, WatchRequest>::default().decoder();
        let requests = Streaming::new_request(decoder, body, None, Some(MESSAGE_BYTES_MAX));
        let leader = LeaderRequired::new(&self.0.store, &MetadataMap::from_headers(head.headers));
        Ok(Session::new(self.0.clone(), requests, leader))
    }
}

fn response(session: Session) -> Response<Body> {
    // In a box, since it changes hands with each piece.
    let frames = stream::try_unfold(Some(Box::new(session)), |session| async {
        let Some(mut session) = session else { return Ok::<_, Status>(None) };
        let end = match session.next().await {
            Ok(Some(piece)) => return Ok(Some((Frame::data(piece), Some(session)))),
            Ok(None) => Ok(()),
            Err(status) => Err(status),
        };
        Ok(Some((grpc::trailers(end)?, None)))
    });
    grpc::response(Body::new(StreamBody::new(frames)))
}

/// What the connection has not taken yet. A message may end in a later piece than it begins in.
#[derive(Default)]
pub(super) struct Answers {
    pieces: VecDeque<Bytes>,
    /// The piece after those.
    open: Vec<u8>,
    /// An answer did not fit into a message; nothing follows it.
    is_cut: bool,
}

impl Answers {
    pub(super) fn push(&mut self, mut response: WatchResponse) {
        let watch_id = mem::take(&mut response.watch_id);
        self.push_encoded(&[watch_id], &[response.encode_to_vec().into()]);
    }

    /// For each watch all of the answers, which lack just the field with the watch: fields may come in any order.
    pub(super) fn push_encoded(&mut self, watch_ids: &[i64], answers: &[Bytes]) {
        self.is_cut |= answers.iter().any(|rest| u32::try_from(HEAD_BYTES_MAX + rest.len()).is_err());
        if self.is_cut {
            return;
        }
        let copied: usize = answers.iter().map(Bytes::len).filter(|bytes| *bytes < SHARED_BYTES_MIN).sum();
        self.open.reserve(watch_ids.len() * (HEAD_BYTES_MAX + copied));
        for watch_id in watch_ids {
            for rest in answers {
                self.open.put_u8(0);
                self.open.put_uint((int64::encoded_len(WATCH_ID, watch_id) + rest.len()) as u64, 4);
                int64::encode(WATCH_ID, watch_id, &mut self.open);
                if rest.len() < SHARED_BYTES_MIN {
                    self.open.extend_from_slice(rest);
                } else {
                    self.pieces.extend([mem::take(&mut self.open).into(), rest.clone()]);
                }
            }
        }
    }

    /// The next piece, if there is one.
    pub(super) fn pop(&mut self) -> Result<Option<Bytes>, Status> {
        let piece = self.pieces.pop_front().unwrap_or_else(|| mem::take(&mut self.open).into());
        match piece.is_empty() {
            false => Ok(Some(piece)),
            true if self.is_cut => Err(Status::resource_exhausted("a revision of more than 4 GiB: ask for fragments")),
            true => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf as _;

    use super::*;

    #[test]
    fn fragments_of_a_watch_follow_each_other_and_large_ones_are_not_copied() {
        let answer =
            |watch_id, bytes| WatchResponse { watch_id, cancel_reason: "x".repeat(bytes), ..Default::default() };
        let (ids, sizes) = ([0, 300, -1], [1, SHARED_BYTES_MIN, 2]);
        let encoded = sizes.map(|bytes| Bytes::from(answer(0, bytes).encode_to_vec()));
        let mut answers = Answers::default();
        answers.push_encoded(&ids, &encoded);

        let pieces: Vec<Bytes> = std::iter::from_fn(|| answers.pop().unwrap()).collect();
        assert_eq!(pieces.iter().filter(|piece| piece.as_ptr() == encoded[1].as_ptr()).count(), ids.len());
        let mut wire = Bytes::from(pieces.concat());
        for expected in ids.into_iter().flat_map(|id| sizes.map(|bytes| answer(id, bytes))) {
            let (compressed, length) = (wire.get_u8(), wire.get_u32() as usize);
            assert_eq!((compressed, WatchResponse::decode(wire.split_to(length)).unwrap()), (0, expected));
        }
        assert!(wire.is_empty());
    }
}
