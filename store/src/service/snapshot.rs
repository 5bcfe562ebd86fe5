//! Streams a snapshot to a client, in the format that peers exchange.

use std::{future::ready, io, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use proto::etcdserverpb::SnapshotResponse;
use tonic::{Response, Status};

use super::{ETCD_VERSION, Replies, SNAPSHOT_UP_TO_DATE};
use crate::{error::Error, member::store::Store, raft::snapshot::blocks, storage::snapshot::trailer::TrailerWriter};

/// How long a quorum is waited for. Without one, a snapshot of what this member has is worth more than none.
const QUORUM_WAIT: Duration = Duration::from_secs(2);

/// The stream of one snapshot. Its metadata say whether it holds every write acknowledged before the request.
pub(super) async fn stream(store: &Store) -> Result<Response<Replies<SnapshotResponse>>, Error> {
    let waited = store.inner.replica.read_barrier(QUORUM_WAIT).await;
    store.check_sound()?;
    let (up_to_date, view) = (waited.is_ok(), store.view());
    // After a restart, what is in the log alone counts only once a quorum has confirmed it: nobody should take this for a backup.
    if view.keys() == 0 {
        waited?;
    }
    let expected = view.bytes();
    let source = store.inner.persistence.source(view);
    let header = store.header();
    let blocks = blocks(source, store.inner.replica.env.threads);
    let pieces = with_trailer(blocks).scan(0, move |sent, piece| {
        let piece = piece.map(|(blob, last)| {
            *sent += blob.len() as u64;
            // How well it packs is not known beforehand: clients want to see that there is more, and the end.
            let remaining_bytes = if last { 0 } else { expected.saturating_sub(*sent).max(1) };
            SnapshotResponse { header: Some(header), remaining_bytes, blob, version: ETCD_VERSION.to_owned() }
        });
        ready(Some(piece.map_err(|error| Status::internal(error.to_string()))))
    });
    let mut response = Response::new(pieces.boxed());
    super::tell(&mut response, SNAPSHOT_UP_TO_DATE, &up_to_date);
    Ok(response)
}

/// Yields the blocks, and then the trailer by which etcd's clients know that they have everything.
fn with_trailer(
    blocks: impl Stream<Item = io::Result<Bytes>> + Send,
) -> impl Stream<Item = io::Result<(Bytes, bool)>> + Send {
    let ends = blocks.map(Some).chain(stream::iter([None]));
    ends.scan(Some(TrailerWriter::default()), |writer, block| {
        let piece = match (block, writer.as_mut()) {
            (Some(Ok(block)), Some(writer)) => {
                writer.take(&block);
                Some(Ok((block, false)))
            }
            (Some(Err(error)), _) => {
                *writer = None;
                Some(Err(error))
            }
            (None, _) => writer.take().map(|writer| Ok((writer.finish(), true))),
            (Some(Ok(_)), None) => None,
        };
        ready(piece)
    })
}
