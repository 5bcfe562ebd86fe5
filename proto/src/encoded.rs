//! etcd's Watch service as a server answers it that encodes an answer once, however many wait for it.

use bytes::{Buf, BufMut, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, WireType, int64, skip_field},
};

use crate::etcdserverpb::WatchResponse;

/// The number of [`WatchResponse::watch_id`].
const WATCH_ID: u32 = 2;

/// A [`WatchResponse`] on the wire, where fields may come in any order. It is only ever sent.
#[derive(Clone, Debug)]
pub struct WatchAnswer {
    /// The watch on this stream, or -1 for all of them.
    pub watch_id: i64,
    /// All other fields, encoded.
    pub rest: Bytes,
}

impl From<WatchResponse> for WatchAnswer {
    fn from(mut response: WatchResponse) -> Self {
        Self { watch_id: std::mem::take(&mut response.watch_id), rest: response.encode_to_vec().into() }
    }
}

impl Message for WatchAnswer {
    fn encode_raw(&self, to: &mut impl BufMut) {
        int64::encode(WATCH_ID, &self.watch_id, to);
        to.put_slice(&self.rest);
    }

    fn encoded_len(&self) -> usize {
        int64::encoded_len(WATCH_ID, &self.watch_id) + self.rest.len()
    }

    fn merge_field(
        &mut self,
        tag: u32,
        kind: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(kind, tag, from, context)
    }

    fn clear(&mut self) {
        *self = WatchResponse::default().into();
    }
}

/// The service.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
mod service {
    tonic::include_proto!("etcdserverpb.Watch");
}

pub use service::watch_server;
