//! gRPC's framing ("gRPC over HTTP2": Length-Prefixed-Message, Trailers), for the two services that are called all the time.
//!
//! tonic gives each call a buffer of 8 KiB in either direction, and passes it through a router and half a dozen boxes: about the work
//! that a put is for the member that applies it. Here a request that came in one piece is decoded where it is, and an answer is
//! as large as it has to be (docs/decisions/0036).

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Response, header::CONTENT_TYPE};
use http_body::Frame;
use http_body_util::BodyExt as _;
use prost::Message;
use tonic::{
    Status,
    body::Body,
    metadata::{GRPC_CONTENT_TYPE, MetadataValue},
};

use super::MESSAGE_BYTES_MAX;

/// Before each message: whether it is compressed, and its length.
pub(super) const PREFIX_BYTES: usize = 1 + 4;

/// Refuses a call whose messages are compressed.
pub(super) fn check_encoding(headers: &HeaderMap) -> Result<(), Status> {
    if headers.get("grpc-encoding").is_none_or(|encoding| encoding == "identity") {
        return Ok(());
    }
    let mut status = Status::unimplemented("compressed requests are not supported: turn compression off");
    status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
    Err(status)
}

/// The only message of a request. Its bytes may share a buffer of the connection: whoever keeps them for long makes a copy.
pub(super) async fn request<M: Message + Default>(mut body: Body) -> Result<M, Status> {
    let (mut first, mut joined) = (Bytes::new(), BytesMut::new());
    while let Some(frame) = body.frame().await {
        let Some(piece) = frame?.into_data().ok().filter(|piece| !piece.is_empty()) else { continue };
        if first.is_empty() && joined.is_empty() {
            first = piece;
            missing(&first)?;
        } else {
            // It grows with what comes, not by what is announced.
            joined.put(std::mem::take(&mut first).chain(piece));
            missing(&joined)?;
        }
    }
    let mut bytes = if joined.is_empty() { first } else { joined.freeze() };
    if missing(&bytes)? > 0 {
        return Err(Status::internal("grpc: the request ends before its message does"));
    }
    bytes.advance(PREFIX_BYTES);
    M::decode(bytes).map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
}

/// How many more bytes, at least, a request needs that begins with these.
fn missing(bytes: &[u8]) -> Result<usize, Status> {
    let Some(([compressed, length @ ..], message)) = bytes.split_first_chunk::<PREFIX_BYTES>() else {
        return Ok(PREFIX_BYTES - bytes.len());
    };
    let length = u32::from_be_bytes(*length) as usize;
    if *compressed != 0 {
        return Err(Status::internal("grpc: compressed flag set with identity or empty encoding"));
    }
    if length > MESSAGE_BYTES_MAX {
        let words = format!("grpc: received message larger than max ({length} vs. {MESSAGE_BYTES_MAX})");
        return Err(Status::resource_exhausted(words));
    }
    length.checked_sub(message.len()).ok_or_else(|| Status::internal("grpc: this call takes one message, and got more"))
}

/// A message with its prefix.
pub(super) fn framed(message: &impl Message) -> Result<Bytes, Status> {
    let length = u32::try_from(message.encoded_len());
    let length = length.map_err(|_| Status::resource_exhausted("a response of more than 4 GiB: set a limit"))?;
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length as usize);
    bytes.put_u8(0);
    bytes.put_u32(length);
    // Not `encode`, which would find the length once more.
    message.encode_raw(&mut bytes);
    Ok(bytes.into())
}

/// The answer to a call that went well: these messages, each made when the connection has room for it.
pub(super) fn answer(messages: impl Iterator<Item = Result<Bytes, Status>> + Send + Unpin + 'static) -> Response<Body> {
    response(Body::new(Messages(Some(messages))))
}

/// The head of an answer whose body ends with its status.
pub(super) fn response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// The last frame of an answer.
pub(super) fn trailers(end: Result<(), Status>) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    match end {
        Ok(()) => drop(trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"))),
        Err(status) => status.add_header(&mut trailers)?,
    }
    Ok(Frame::trailers(trailers))
}

/// Those that are still to come; `None` after the trailers.
struct Messages<I>(Option<I>);

impl<I: Iterator<Item = Result<Bytes, Status>> + Unpin> http_body::Body for Messages<I> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let end = match self.0.as_mut().map(Iterator::next) {
            None => return Poll::Ready(None),
            Some(Some(Ok(message))) => return Poll::Ready(Some(Ok(Frame::data(message)))),
            Some(Some(Err(status))) => Err(status),
            Some(None) => Ok(()),
        };
        self.0 = None;
        Poll::Ready(Some(trailers(end)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _, stream};
    use http_body_util::StreamBody;
    use proptest::prelude::*;
    use proto::etcdserverpb::PutRequest;
    use tonic::Code;

    use super::*;

    /// What becomes of bytes that arrive in pieces of these lengths, and then the rest. `None` while it waits for an end that
    /// does not come.
    fn read(bytes: &[u8], lengths: &[usize], ends: bool) -> Option<Result<PutRequest, Code>> {
        let mut rest = Bytes::copy_from_slice(bytes);
        let pieces = lengths.iter().chain([&usize::MAX]).map(|length| rest.split_to(rest.len().min(*length)));
        let frames: Vec<_> = pieces.map(|piece| Ok::<_, Status>(Frame::data(piece))).collect();
        let frames = stream::iter(frames).chain(stream::pending().take(usize::from(!ends)));
        let read = request(Body::new(StreamBody::new(frames))).now_or_never();
        read.map(|read| read.map_err(|status| status.code()))
    }

    proptest! {
        #[test]
        fn a_request_is_the_same_however_it_is_cut(
            value in prop::collection::vec(any::<u8>(), 0..40),
            lengths in prop::collection::vec(0usize..12, 0..8),
        ) {
            let put = PutRequest { value: value.into(), ..PutRequest::default() };
            let bytes = framed(&put).unwrap();
            prop_assert_eq!(read(&bytes, &lengths, true), Some(Ok(put)));
            for end in 0..bytes.len() {
                prop_assert_eq!(read(&bytes[..end], &lengths, true), Some(Err(Code::Internal)));
            }
        }

        #[test]
        fn what_any_bytes_give_does_not_depend_on_their_pieces(
            bytes in prop::collection::vec(prop_oneof![3 => 0u8..3, 1 => any::<u8>()], 0..12),
            lengths in prop::collection::vec(0usize..6, 0..6),
        ) {
            prop_assert_eq!(read(&bytes, &lengths, true), read(&bytes, &[], true));
        }
    }

    #[test]
    fn what_is_too_much_is_refused_without_waiting_for_more() {
        assert_eq!(read(&[0, 0, 32, 0, 0], &[], false), None, "the longest message");
        assert_eq!(read(&[0, 0, 32, 0, 1], &[2], false), Some(Err(Code::ResourceExhausted)));
        assert_eq!(read(&[0, 0, 0, 0, 0, 0], &[5], false), Some(Err(Code::Internal)), "a second message");
    }
}
