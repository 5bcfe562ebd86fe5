//! Where `kontiki snapshot save` gets a snapshot: from a master's etcd port, or through its API.

use std::{
    cmp::Reverse, fs, io::Write as _, net::SocketAddr, os::unix::fs::OpenOptionsExt as _, path::Path, time::Duration,
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, future::join_all, stream::BoxStream};
use http_body_util::BodyExt as _;
use kontiki_access::{
    api_access::ApiAccess,
    connection::{Connection, ask_masters},
    etcd,
    routes::SNAPSHOT_PATH,
};
use kontiki_host::files::PathContext as _;
use proto::etcdserverpb::SnapshotRequest;
use store::SNAPSHOT_UP_TO_DATE;
use tokio::time::timeout;

/// A master that sends nothing for this long is given up for the next.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// One master.
pub(super) enum Source<'a> {
    Etcd(&'a etcd::Access, &'a str),
    Api(&'a ApiAccess, SocketAddr),
}

/// The masters and their names. Without a quorum it matters which is asked, so the one that has applied most comes first.
pub(super) async fn all(connection: &Connection) -> Result<Vec<(String, Source<'_>)>> {
    let mut sources = Vec::new();
    match connection {
        Connection::Local(_, target) | Connection::Master(_, _, target) => {
            let statuses = join_all(target.masters.iter().map(|(_, url)| target.access.status(url))).await;
            for ((name, url), status) in target.masters.iter().zip(statuses) {
                let applied = status.ok().map(|status| status.raft_applied_index);
                sources.push((applied, name.clone(), Source::Etcd(&target.access, url)));
            }
        }
        Connection::Remote(access) => {
            for (address, report) in ask_masters(access).await? {
                let applied = report.ok().and_then(|report| report.store.reporter_applied);
                sources.push((applied, address.to_string(), Source::Api(access, address)));
            }
        }
    }
    sources.sort_by_key(|(applied, ..)| Reverse(*applied));
    Ok(sources.into_iter().map(|(_, name, source)| (name, source)).collect())
}

impl Source<'_> {
    /// Writes a snapshot to a file. True if a quorum confirmed that it is up to date.
    pub(super) async fn fetch(&self, path: &Path) -> Result<bool> {
        let (up_to_date, mut pieces) = self.open().await?;
        let open = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
        let mut file = open.cannot("write", path)?;
        while let Some(piece) = timeout(STALL_TIMEOUT, pieces.next()).await.context("the transfer has stalled")? {
            let piece = piece?;
            tokio::task::block_in_place(|| file.write_all(&piece))?;
        }
        tokio::task::block_in_place(|| file.sync_all())?;
        Ok(up_to_date)
    }

    async fn open(&self) -> Result<(bool, BoxStream<'static, Result<Bytes>>)> {
        match self {
            Self::Etcd(access, url) => {
                let response = access.snapshots(url)?.snapshot(SnapshotRequest {}).await?;
                let up_to_date = response.metadata().get(SNAPSHOT_UP_TO_DATE).is_some_and(|value| value == "true");
                let pieces = response.into_inner().map_ok(|piece| piece.blob);
                Ok((up_to_date, pieces.map_err(anyhow::Error::from).boxed()))
            }
            Self::Api(access, address) => {
                let response = access.get(*address, SNAPSHOT_PATH).await?;
                let up_to_date = response.headers().get(SNAPSHOT_UP_TO_DATE).is_some_and(|value| value == "true");
                let pieces = response.into_body().into_data_stream();
                Ok((up_to_date, pieces.map_err(anyhow::Error::from).boxed()))
            }
        }
    }
}
