//! Mutual TLS over TCP: the real implementation of [`crate::env::Network`].

pub(crate) mod coalescing;
pub(crate) mod http2;
pub(crate) mod listener;
mod stall;
pub(crate) mod tcp;
pub(crate) mod tls;
pub(crate) mod traffic;

use futures_util::stream::BoxStream;
use tonic::{Response, Status};

/// The outcome of a gRPC call.
pub(crate) type Reply<T> = Result<Response<T>, Status>;
/// The messages of a gRPC call that answers with a stream.
pub(crate) type Replies<T> = BoxStream<'static, Result<T, Status>>;
