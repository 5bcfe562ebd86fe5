//! The wait queue that etcd's locks and elections share.
//!
//! Everybody who wants something puts a key of its own below the name; the key that was created first has it, and each
//! of the others waits for the one before it to go. A key hangs on its holder's lease, so it goes with its holder.
//!
//! Calls with one lease share a key, as when a client asks again after its deadline. The key belongs to the call that wrote it last:
//! one that is given up, however late that arrives, does not take away what another one has been granted.

use bytes::Bytes;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
    TxnResponse,
    compare::{CompareTarget, TargetUnion},
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
};
use tokio::sync::oneshot;

use crate::{
    consensus::proposals::Proposal,
    error::Error,
    member::store::Store,
    mvcc::range::KeyRange,
    state_machine::watch::{WatchItem, WatchRange},
};

/// Of a lease that is granted for somebody who brings none, as etcd's sessions have it.
const SESSION_TTL_SECONDS: i64 = 60;

/// Everything that waits for one name.
#[derive(Clone)]
pub(super) struct Queue {
    store: Store,
    prefix: Bytes,
}

/// Somebody's place in the line. Given up when it is dropped before it is kept.
pub(super) struct Place {
    store: Store,
    pub(super) key: Bytes,
    pub(super) lease: i64,
    /// The revision that created the key.
    pub(super) revision: i64,
    /// The revision at which this call wrote it.
    written: i64,
    pub(super) header: Option<ResponseHeader>,
    first: bool,
    kept: bool,
}

impl Queue {
    pub(super) fn new(store: &Store, name: &[u8]) -> Self {
        Self { store: store.clone(), prefix: [name, b"/"].concat().into() }
    }

    fn range(&self) -> RangeRequest {
        let range_end = KeyRange::prefix(&self.prefix).requested_end();
        RangeRequest { key: self.prefix.clone(), range_end, limit: 1, ..RangeRequest::default() }
    }

    /// Whose turn it is.
    pub(super) fn first(&self) -> RangeRequest {
        RangeRequest { sort_order: SortOrder::Ascend.into(), sort_target: SortTarget::Create.into(), ..self.range() }
    }

    /// Takes a place, or takes over the one that the lease has.
    pub(super) async fn enter(&self, lease: i64, value: Bytes) -> Result<Place, Error> {
        // A client that goes away does not stop the write: its place is dropped here then.
        let (queue, (entered, place)) = (self.clone(), oneshot::channel());
        self.store.inner.replica.spawn(async move { drop(entered.send(queue.write_place(lease, value).await)) });
        place.await.map_err(|_| Error::Stopped)?
    }

    async fn write_place(&self, lease: i64, value: Bytes) -> Result<Place, Error> {
        let lease = if lease == 0 { self.new_lease().await? } else { lease };
        let key = Bytes::from([&*self.prefix, hexadecimal(lease).as_bytes()].concat());
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let success = ops([Request::RequestPut(put), Request::RequestRange(get), Request::RequestRange(self.first())]);
        let request = TxnRequest { success, ..TxnRequest::default() };
        let TxnResponse { header, responses, .. } = self.store.txn(request, Proposal::default()).await?;
        let mut found = responses.into_iter().filter_map(|op| match op.response {
            Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
            _ => None,
        });
        let own = found.next().ok_or_else(|| Error::Internal("a place that was just written is missing".to_owned()))?;
        let (revision, written) = (own.create_revision, own.mod_revision);
        let first = found.next().is_none_or(|first| first.create_revision == revision);
        // An earlier call may have been told that it is its turn.
        let kept = first && written != revision;
        Ok(Place { store: self.store.clone(), key, lease, revision, written, header, first, kept })
    }

    async fn new_lease(&self) -> Result<i64, Error> {
        Ok(self.store.lease_grant(LeaseGrantRequest { id: 0, ttl: SESSION_TTL_SECONDS }).await?.id)
    }

    /// Waits until everybody who came before is gone. `false` when the place itself is gone then: its lease ended.
    pub(super) async fn wait(&self, place: &mut Place) -> Result<bool, Error> {
        if place.first {
            return Ok(true);
        }
        loop {
            let before = RangeRequest {
                max_create_revision: place.revision - 1,
                sort_order: SortOrder::Descend.into(),
                sort_target: SortTarget::Create.into(),
                ..self.range()
            };
            let response = self.store.range(before).await?;
            let Some(last) = response.kvs.first() else { break };
            let seen = response.header.as_ref().map_or(0, |header| header.revision);
            self.wait_for_deletion(last.key.clone(), seen + 1).await?;
        }
        let own = RangeRequest { key: place.key.clone(), ..RangeRequest::default() };
        let response = self.store.range(own).await?;
        place.header = response.header;
        let Some(own) = response.kvs.first().filter(|kv| kv.create_revision == place.revision) else {
            return Ok(false);
        };
        if own.mod_revision == place.written {
            return Ok(true);
        }
        // Another call has taken it over, and could still give it up.
        let put =
            PutRequest { key: place.key.clone(), ignore_value: true, ignore_lease: true, ..PutRequest::default() };
        let taken = provided(&self.store, created_at(&place.key, place.revision), Request::RequestPut(put)).await?;
        place.header = taken.header;
        Ok(taken.succeeded)
    }

    /// Returns too when the history was compacted meanwhile: the caller looks anyhow.
    async fn wait_for_deletion(&self, key: Bytes, start_revision: i64) -> Result<(), Error> {
        let mut watch = self.store.watch(WatchRange { key, start_revision, no_put: true, ..WatchRange::default() });
        match watch.next().await {
            Ok(WatchItem::Events(_) | WatchItem::Progress(_)) | Err(Error::Compacted { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Place {
    /// The place outlives the call.
    pub(super) fn keep(&mut self) {
        self.kept = true;
    }
}

impl Drop for Place {
    /// The call ended early, mostly because the client is gone: those behind must not wait for it.
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        let (store, key) = (self.store.clone(), std::mem::take(&mut self.key));
        let target_union = Some(TargetUnion::ModRevision(self.written));
        let is_ours =
            Compare { key: key.clone(), target: CompareTarget::Mod.into(), target_union, ..Compare::default() };
        self.store.inner.replica.spawn(async move {
            if let Err(error) = provided(&store, is_ours, deletion(key)).await {
                tracing::debug!(%error, "a place in a queue is left to its lease");
            }
        });
    }
}

/// Deletes a place, unless it is somebody else's by now.
pub(super) async fn leave(store: &Store, key: Bytes, revision: i64) -> Result<TxnResponse, Error> {
    provided(store, created_at(&key, revision), deletion(key)).await
}

/// Changes what a place holds, unless it is somebody else's by now.
pub(super) async fn change(
    store: &Store,
    key: Bytes,
    revision: i64,
    lease: i64,
    value: Bytes,
) -> Result<TxnResponse, Error> {
    let put = PutRequest { key, value, lease, ..PutRequest::default() };
    provided(store, created_at(&put.key, revision), Request::RequestPut(put)).await
}

async fn provided(store: &Store, condition: Compare, request: Request) -> Result<TxnResponse, Error> {
    let request = TxnRequest { compare: vec![condition], success: ops([request]), failure: Vec::new() };
    store.txn(request, Proposal::default()).await
}

fn deletion(key: Bytes) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}

fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}

fn ops<const N: usize>(requests: [Request; N]) -> Vec<RequestOp> {
    requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
}

/// A lease as etcd's clients write it, sign included.
fn hexadecimal(lease: i64) -> String {
    let sign = if lease < 0 { "-" } else { "" };
    format!("{sign}{:x}", lease.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_are_written_as_by_etcd() {
        assert_eq!([hexadecimal(0x1f), hexadecimal(-0x1f)], ["1f", "-1f"]);
    }
}
