//! etcd's KV service.

use std::iter;

use bytes::Bytes;
use http::{Request, Response};
use prost::Message;
use proto::etcdserverpb::{
    RangeRequest, RangeResponse, RangeStreamResponse,
    range_request::{SortOrder, SortTarget},
};
use tonic::{Status, body::Body};

use super::{grpc, request_id::proposal};
use crate::{
    command::validate_range, consensus::proposals::Proposal, member::store::Store, mvcc::range::KeyRange,
    state_machine::View,
};

/// Bytes of keys and values in one part of a streamed range.
const PART_BYTES: usize = 1024 * 1024;

type Answer = Result<Response<Body>, Status>;

/// The body of a call. Its head is looked at before anything waits, so that no future has to carry it.
fn body(request: Request<Body>) -> Result<Body, Status> {
    grpc::check_encoding(request.headers())?;
    Ok(request.into_body())
}

/// The same of a write, and how that is proposed.
fn write(request: Request<Body>) -> Result<(Proposal, Body), Status> {
    Ok((proposal(request.headers())?, body(request)?))
}

fn unary(answer: &impl Message) -> Answer {
    Ok(grpc::answer(iter::once(grpc::framed(answer)?).map(Ok)))
}

pub(super) fn range(store: Store, request: Request<Body>) -> impl Future<Output = Answer> {
    let body = body(request);
    async move { unary(&store.range(grpc::request(body?).await?).await?) }
}

/// One moment's keys in parts: what is written meanwhile is not in them.
pub(super) async fn range_stream(store: Store, request: Request<Body>) -> Answer {
    let request = grpc::request(body(request)?).await?;
    validate_range(&request)?;
    refuse_other_orders(&request)?;
    store.check_sound()?;
    if !request.serializable {
        store.read_index().await?;
    }
    let mut parts = Some(Parts::new(store.view(), store, &request)?);
    Ok(grpc::answer(iter::from_fn(move || {
        let (part, last) = parts.as_mut()?.next();
        parts.take_if(|_| last);
        Some(grpc::framed(&RangeStreamResponse { range_response: Some(part) }))
    })))
}

pub(super) fn put(store: Store, request: Request<Body>) -> impl Future<Output = Answer> {
    let write = write(request);
    async move {
        let (proposal, body) = write?;
        unary(&store.put(grpc::request(body).await?, proposal).await?)
    }
}

pub(super) fn delete_range(store: Store, request: Request<Body>) -> impl Future<Output = Answer> {
    let write = write(request);
    async move {
        let (proposal, body) = write?;
        unary(&store.delete_range(grpc::request(body).await?, proposal).await?)
    }
}

pub(super) fn txn(store: Store, request: Request<Body>) -> impl Future<Output = Answer> {
    let write = write(request);
    async move {
        let (proposal, body) = write?;
        unary(&store.txn(grpc::request(body).await?, proposal).await?)
    }
}

pub(super) async fn compact(store: Store, request: Request<Body>) -> Answer {
    unary(&store.compact(grpc::request(body(request)?).await?).await?)
}

/// As in etcd: a stream comes in the order of the keys, and takes no revision filters.
fn refuse_other_orders(request: &RangeRequest) -> Result<(), Status> {
    let (order, target) = (request.sort_order(), request.sort_target());
    if order != SortOrder::None && !(target == SortTarget::Key && order == SortOrder::Ascend) {
        return Err(Status::unimplemented("RangeStream does not support custom sort orders"));
    }
    let RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } = request;
    if [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision].iter().any(|bound| **bound != 0) {
        return Err(Status::unimplemented("RangeStream does not support revision filters"));
    }
    Ok(())
}

/// A range on its way out.
struct Parts {
    store: Store,
    view: View,
    revision: i64,
    range: KeyRange,
    /// The keys of the range that are still to come, whatever the limit.
    remaining: usize,
    limit: usize,
    count: i64,
    count_only: bool,
    keys_only: bool,
}

impl Parts {
    fn new(view: View, store: Store, request: &RangeRequest) -> Result<Self, Status> {
        let revision = view.state().mvcc.readable(request.revision)?;
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let count = view.state().mvcc.count(&range, revision);
        Ok(Self {
            store,
            view,
            revision,
            range,
            remaining: count,
            limit: usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX),
            count: i64::try_from(count).unwrap_or(i64::MAX),
            count_only: request.count_only,
            keys_only: request.keys_only,
        })
    }

    /// The next part, and whether it is the last one: that one says what is known of the whole.
    fn next(&mut self) -> (RangeResponse, bool) {
        let mut part = RangeResponse::default();
        if !self.count_only {
            let mut bytes = 0;
            for record in self.view.state().mvcc.iter_at(&self.range, self.revision).take(self.limit) {
                let mut kv = record.kv.clone();
                if self.keys_only {
                    kv.value = Bytes::new();
                }
                bytes += kv.encoded_len();
                part.kvs.push(kv);
                if bytes >= PART_BYTES {
                    break;
                }
            }
            self.limit -= part.kvs.len();
            self.remaining -= part.kvs.len();
        }
        let last = self.count_only || self.limit == 0 || self.remaining == 0;
        if last {
            part.header = Some(self.store.header_at(self.view.revision()));
            part.more = !self.count_only && self.remaining > 0;
            part.count = self.count;
        } else if let Some(kv) = part.kvs.last() {
            let after = [&*kv.key, &[0]].concat();
            self.range = self.range.clone().from(&after);
        }
        (part, last)
    }
}
