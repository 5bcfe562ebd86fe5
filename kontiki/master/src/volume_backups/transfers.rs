//! Moves the files of repositories between a node and `--backup-to`. A transfer may take any time as long as it does not stall.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use axum::{
    body::{Body, Bytes, HttpBody as _},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use futures_util::{FutureExt, StreamExt as _};
use kontiki_backup::{
    location::{PermanentError, Storage},
    restic::id_of,
};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::admin_routes::body_holding;

/// These routes are outside flow control, so they have their own limits. Each upload has one file in memory.
const UPLOADS_MAX: usize = 10;
const DOWNLOADS_MAX: usize = 20;
/// In each direction.
const OF_ONE_NODE_MAX: usize = 5;
const FILE_BYTES_MAX: usize = 64 << 20;
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a request waits for an upload of the same file.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A semaphore for each name, which exists while somebody holds it or waits for it.
struct ByName {
    permits: usize,
    all: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl ByName {
    fn new(permits: usize) -> Self {
        Self { permits, all: Mutex::default() }
    }

    fn get(&self, name: &str) -> Arc<Semaphore> {
        let mut all = self.all.lock();
        all.retain(|_, semaphore| semaphore.strong_count() > 0);
        all.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let new = Arc::new(Semaphore::new(self.permits));
            all.insert(name.to_owned(), Arc::downgrade(&new));
            new
        })
    }
}

pub(super) struct Transfers {
    uploads: Arc<Semaphore>,
    uploads_by_node: ByName,
    downloads: Arc<Semaphore>,
    downloads_by_node: ByName,
    /// Held, by a file's path, while that file goes to the location.
    writes: ByName,
}

impl Transfers {
    pub(super) fn new() -> Self {
        Self {
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            uploads_by_node: ByName::new(OF_ONE_NODE_MAX),
            downloads: Arc::new(Semaphore::new(DOWNLOADS_MAX)),
            downloads_by_node: ByName::new(OF_ONE_NODE_MAX),
            writes: ByName::new(1),
        }
    }

    /// Waits for an upload of this file, whose node may have lost its connection meanwhile.
    pub(super) async fn settled(&self, path: &str) -> Result<()> {
        let waited = timeout(SETTLE_TIMEOUT, self.writes.get(path).acquire_owned()).await;
        Ok(waited.ok().context("the file is still on its way to --backup-to")?.map(drop)?)
    }

    /// It does not wait, since a body that nobody reads blocks all other requests on the node's connection.
    fn turn_to_upload(&self, node: &str) -> Result<[OwnedSemaphorePermit; 2]> {
        match [self.uploads_by_node.get(node), self.uploads.clone()].map(Semaphore::try_acquire_owned) {
            [Ok(own), Ok(shared)] => Ok([own, shared]),
            _ => bail!("the master is busy with other uploads"),
        }
    }

    /// Stores a file, which must have the SHA-256 `id` if that is given. So nothing is ever replaced by other content.
    pub(super) async fn receive(
        &self,
        node: &str,
        storage: Arc<Storage>,
        path: String,
        id: Option<String>,
        body: Body,
    ) -> Result<()> {
        let turn = self.turn_to_upload(node)?;
        let (content, write) = (whole(body).await?, self.writes.get(&path));
        // It is finished even if the node's connection breaks, so that the node need not send it again.
        let store = tokio::spawn(FutureExt::boxed(async move {
            let (_held, copy) = ((turn, write.acquire_owned().await?), content.clone());
            match id {
                Some(id) => {
                    let found = tokio::task::spawn_blocking(move || id_of(&copy)).await?;
                    ensure!(
                        found == id,
                        PermanentError::new("the upload is damaged: check the node's memory and disk")
                    );
                }
                None => {
                    ensure!(
                        storage.read(&path, 0..0).await?.is_none(),
                        PermanentError::new("the repository exists already")
                    )
                }
            }
            storage.write(&path, content).await
        }));
        store.await?
    }

    /// Passes a file, or the range of it that is asked for, on as it arrives.
    pub(super) async fn send(
        &self,
        node: &str,
        storage: &Storage,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<Response> {
        let asked = headers.get(header::RANGE).and_then(|it| it.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
        let start = asked.map_or(Ok(0), |(start, _)| start.parse::<u64>());
        let end = asked.and_then(|(_, last)| last.parse::<u64>().ok()).map(|last| last.saturating_add(1));
        // Some servers refuse a range that ends near the largest number.
        let end = end.unwrap_or(u32::MAX.into());
        let Some(start) = start.ok().filter(|start| *start < end) else {
            return Ok(StatusCode::RANGE_NOT_SATISFIABLE.into_response());
        };
        let own = self.downloads_by_node.get(node).acquire_owned().await?;
        let turn = self.downloads.clone().acquire_owned().await?;
        let Some((size, pieces)) = storage.stream(path, start..end).await? else {
            return Ok(StatusCode::NOT_FOUND.into_response());
        };
        let end = end.min(size);
        let body = body_holding((own, turn), pieces);
        let mut response = ([(header::CONTENT_LENGTH, end.saturating_sub(start).to_string())], body).into_response();
        match asked {
            Some(_) if start >= end => return Ok(StatusCode::RANGE_NOT_SATISFIABLE.into_response()),
            Some(_) => {
                *response.status_mut() = StatusCode::PARTIAL_CONTENT;
                let range = format!("bytes {start}-{}/{size}", end - 1);
                response.headers_mut().insert(header::CONTENT_RANGE, range.try_into()?);
            }
            None => {}
        }
        Ok(response)
    }
}

async fn whole(body: Body) -> Result<Bytes> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let (mut content, mut pieces) = (Vec::with_capacity(announced.min(FILE_BYTES_MAX)), body.into_data_stream());
    while let Some(piece) = timeout(STALL_TIMEOUT, pieces.next()).await.ok().context("the upload has stalled")? {
        let piece = piece?;
        let fits = content.len() + piece.len() <= FILE_BYTES_MAX;
        ensure!(fits, PermanentError::new("a file of a repository may have at most 64 MiB"));
        content.extend_from_slice(&piece);
    }
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use kontiki_backup::location::{Access, Location};
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn one_node_leaves_turns_for_the_others() {
        let transfers = Transfers::new();
        let held = Vec::from_iter((0..UPLOADS_MAX).filter_map(|_| transfers.turn_to_upload("greedy").ok()));
        assert_eq!(held.len(), OF_ONE_NODE_MAX);
        assert!(transfers.turn_to_upload("other").is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_may_take_hours_but_not_stall() {
        let body = |pause: Duration| {
            let piece = move |_| sleep(pause).map(|()| Ok::<_, std::io::Error>("x"));
            Body::from_stream(stream::iter(0..200).then(piece))
        };
        assert_eq!(whole(body(STALL_TIMEOUT / 2)).await.unwrap().len(), 200);
        assert!(whole(body(STALL_TIMEOUT * 2)).await.unwrap_err().to_string().contains("stalled"));
    }

    #[tokio::test]
    async fn a_received_upload_is_finished_without_its_node() {
        let (dir, transfers, content) = (tempfile::tempdir().unwrap(), Transfers::new(), vec![7; 100_000]);
        let storage = Location::of_directory(dir.path()).open_limited(&Access::default(), &"1Mbit".parse().unwrap());
        let storage = Arc::new(storage.unwrap());
        let upload = transfers.receive("n", storage.clone(), "a/b".into(), Some(id_of(&content)), content.into());
        assert!(timeout(Duration::from_millis(100), upload).await.is_err(), "the limit holds it up");
        transfers.settled("a/b").await.unwrap();

        let headers = HeaderMap::from_iter([(header::RANGE, "bytes=99990-".try_into().unwrap())]);
        let rest = transfers.send("n", &storage, "a/b", &headers).await.unwrap();
        assert_eq!(rest.headers()[header::CONTENT_RANGE], "bytes 99990-99999/100000");
        assert_eq!(whole(rest.into_body()).await.unwrap(), vec![7; 10]);
    }
}
