//! The requests of upgrades and rollouts. They go to whichever master responds, since the masters restart meanwhile.

use std::{fs::File, io::Write as _, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::Method;
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::body::Frame;
use kontiki_access::{api_access::ApiAccess, routes::BACKUP_PATH};
use kontiki_upgrade::{
    plan::Status,
    programs,
    protocol::{PATH, PROGRAMS_PATH, Request, Settings},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{task::block_in_place, time::timeout};

use super::package::Binary;
use crate::{any_master::AnyMaster, snapshot::folder_of};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30 * 60);

pub(crate) struct Masters {
    access: ApiAccess,
    any: AnyMaster,
}

impl Masters {
    pub(crate) async fn of(access: ApiAccess) -> Result<Self> {
        Ok(Self { any: AnyMaster::of(&access).await?, access })
    }

    pub(super) async fn status(&self) -> Result<Status> {
        self.get(PATH).await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.any.ask(|address| self.access.get_json(address, path)).await
    }

    pub(super) async fn request(&self, request: &Request) -> Result<()> {
        self.post(PATH, request).await
    }

    pub(crate) async fn post(&self, path: &str, request: &impl Serialize) -> Result<()> {
        self.any.ask(|address| self.post_to(address, path, request)).await
    }

    async fn post_to(&self, address: SocketAddr, path: &str, request: &impl Serialize) -> Result<()> {
        let body = Full::new(Bytes::from(serde_json::to_vec(request)?));
        self.access.send(address, Method::POST, path, body, REQUEST_TIMEOUT).await.map(drop)
    }

    /// Has a master make a backup, and writes it to a new file.
    pub(super) async fn save_backup(&self, path: &Path) -> Result<()> {
        ensure!(!path.exists(), "{} exists: name another file", path.display());
        let cannot_write = || format!("cannot write {}", path.display());
        let download = async |address| {
            let mut file = tempfile::NamedTempFile::new_in(folder_of(path)).with_context(cannot_write)?;
            let response =
                self.access.send(address, Method::POST, BACKUP_PATH, Empty::<Bytes>::new(), TRANSFER_TIMEOUT);
            let mut pieces = response.await?.into_body().into_data_stream();
            while let Some(piece) = timeout(REQUEST_TIMEOUT, pieces.try_next()).await.context("it has stalled")?? {
                block_in_place(|| file.write_all(&piece)).with_context(cannot_write)?;
            }
            Ok(file)
        };
        let file = self.any.ask(download).await?;
        block_in_place(|| {
            file.as_file().sync_all()?;
            file.persist(path)?;
            File::open(folder_of(path))?.sync_all()
        })
        .with_context(cannot_write)
    }

    /// Sends the binaries to one master, and has it start the upgrade.
    pub(super) async fn start(&self, binaries: &[Binary], settings: Settings) -> Result<()> {
        let request = Request::Start(settings);
        let start = async |address| {
            for binary in binaries {
                let body = StreamBody::new(programs::read(&binary.path).await?.map_ok(Frame::data));
                let path = format!("{PROGRAMS_PATH}{}", binary.digest);
                self.access.send(address, Method::PUT, &path, body, TRANSFER_TIMEOUT).await?;
            }
            self.post_to(address, PATH, &request).await
        };
        self.any.ask(start).await
    }
}
