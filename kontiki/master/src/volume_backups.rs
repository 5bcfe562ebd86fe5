//! Serves the restic repositories of claims to the nodes, from `--backup-to`, by restic's REST protocol.
//!
//! So no node has the location's credentials. A node may use a repository only while it has a task for it, and write only for a backup.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use api::status::{Reason, Status};
use axum::{
    Json, Router,
    body::{Body, Bytes, to_bytes},
    extract::{Path, Request, State},
    http::{HeaderMap, Method, StatusCode, header},
    response::{IntoResponse as _, Response},
    routing::any,
};
use client::storage_tasks::{NAMESPACE, secret_name, tasks_in};
use k8s_openapi::api::core::v1::Secret;
use kontiki_api::{
    node_storage::{NodeStorage, Task},
    repository::{ACCESS, Access, ROUTE, Repository},
};
use kontiki_backup::{
    key::RecoveryKey,
    location::{Storage, VOLUMES},
};
use kontiki_pki::join::service::JoinService;
use serde_json::json;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, timeout},
};

use crate::{
    admin_routes::{body_holding, failure, respond},
    args::BackupArgs,
};

/// These routes are outside flow control, so they have their own limits. Each transfer has one file in memory.
const TRANSFERS_MAX: usize = 6;
const FILE_BYTES_MAX: usize = 64 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(240);
const PIECE_BYTES: usize = 256 << 10;
/// The credentials are read again after this time.
const REOPEN_AFTER: Duration = Duration::from_secs(30);
const KINDS: [&str; 5] = ["data", "index", "keys", "locks", "snapshots"];
const CONFIG: &str = "config";
const LIST_TYPE: &str = "application/vnd.x.restic.rest.v2";

struct Routes {
    service: Arc<JoinService>,
    client: kube::Client,
    args: BackupArgs,
    key: RecoveryKey,
    storage: Mutex<Option<(Instant, Arc<Storage>)>>,
    transfers: Arc<Semaphore>,
}

pub(crate) fn routes(service: &Arc<JoinService>, args: &BackupArgs) -> Result<Router> {
    let routes = Routes {
        service: service.clone(),
        client: crate::components::reader(&service.api),
        args: args.clone(),
        key: RecoveryKey::derive(&service.master_key)?,
        storage: Mutex::default(),
        transfers: Arc::new(Semaphore::new(TRANSFERS_MAX)),
    };
    Ok(Router::new().route(&format!("{ROUTE}{{*path}}"), any(serve)).with_state(Arc::new(routes)))
}

/// What a path in a repository names.
#[derive(Debug, PartialEq, Eq)]
enum Target<'a> {
    Repository,
    Access,
    Directory(&'a str),
    /// Its path in the repository, and the SHA-256 of its content unless it is the configuration.
    File(String, Option<&'a str>),
}

fn is_digest(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn parse(path: &str) -> Option<(Repository, Target<'_>)> {
    let parts: Vec<&str> = path.split('/').collect();
    let ([namespace, claim], rest) = parts.split_first_chunk()?;
    let target = match *rest {
        [""] => Target::Repository,
        [ACCESS] => Target::Access,
        [CONFIG] => Target::File(CONFIG.to_owned(), None),
        [kind, ""] if KINDS.contains(&kind) => Target::Directory(kind),
        ["data", name] if is_digest(name) => Target::File(format!("data/{}/{name}", &name[..2]), Some(name)),
        [kind, name] if KINDS.contains(&kind) && is_digest(name) => Target::File(format!("{kind}/{name}"), Some(name)),
        _ => return None,
    };
    Some((Repository { namespace: (*namespace).to_owned(), claim: (*claim).to_owned() }, target))
        .filter(|it| it.0.is_valid())
}

fn allows(task: &Task, wanted: &Repository, method: &Method) -> bool {
    match task {
        Task::Backup(task) => task.repository == *wanted,
        Task::Restore(task) => task.repository == *wanted && matches!(*method, Method::GET | Method::HEAD),
        _ => false,
    }
}

async fn serve(State(routes): State<Arc<Routes>>, Path(path): Path<String>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let node = match routes.service.calling_node_name(&parts.extensions) {
        Ok(node) => node,
        Err(refusal) => return failure(&refusal),
    };
    let Some((repository, target)) = parse(&path) else {
        return failure(&Status::failure(Reason::BadRequest, "this is no path of a restic repository"));
    };
    match routes.tasks_of(&node).await.map(|tasks| tasks.iter().any(|task| allows(task, &repository, &parts.method))) {
        Ok(true) => respond(routes.carry_out(&repository, target, &parts.method, &parts.headers, body).await),
        Ok(false) => {
            failure(&Status::failure(Reason::Forbidden, format!("node {node} has no such task for {repository}")))
        }
        Err(error) => respond(Err(error)),
    }
}

impl Routes {
    /// Those of its NodeStorage, and those that are still in the Secret of an earlier release.
    async fn tasks_of(&self, node: &str) -> Result<Vec<Task>> {
        let secrets = kube::Api::<Secret>::namespaced(self.client.clone(), NAMESPACE);
        // A task moves from the Secret to the object, so this order finds it in one of them.
        let secret = secrets.get_opt(&secret_name(node).context("the node's name is too long")?).await?;
        let storage = kube::Api::<NodeStorage>::all(self.client.clone()).get_opt(node).await?.unwrap_or_default();
        Ok(secret.map(tasks_in).unwrap_or_default().into_values().chain(storage.spec.tasks.into_values()).collect())
    }

    async fn storage(&self) -> Result<Arc<Storage>> {
        let mut cached = self.storage.lock().await;
        if let Some((_, storage)) = cached.as_ref().filter(|(opened, _)| opened.elapsed() < REOPEN_AFTER) {
            return Ok(storage.clone());
        }
        let location = self.args.destination().context("volume backups need a place: give every master --backup-to")?;
        let storage = Arc::new(location.open(&self.args.bucket.access())?);
        Ok(cached.insert((Instant::now(), storage)).1.clone())
    }

    async fn carry_out(
        &self,
        repository: &Repository,
        target: Target<'_>,
        method: &Method,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response> {
        let (storage, path) = (self.storage().await?, |inside: &str| format!("{VOLUMES}/{repository}/{inside}"));
        let exists = async || Ok::<_, anyhow::Error>(storage.read(&path(CONFIG), 0..0).await?.is_some());
        Ok(match (target, method.as_str()) {
            (Target::Access, "GET") => {
                // Only a listing tells a missing bucket from a missing file.
                let exists = !storage.files(&path("keys")).await?.is_empty() && exists().await?;
                let is_damaged = !exists && !storage.files(&path("data")).await?.is_empty();
                ensure!(!is_damaged, "{} has lost its config or its keys: put them back, or move it aside", path(""));
                Json(Access { password: self.key.repository_password(&repository.to_string()), exists }).into_response()
            }
            // restic refuses to create a repository where an interrupted attempt has left a key.
            (Target::Repository, "POST") => {
                ensure!(
                    !exists().await? && storage.files(&path("data")).await?.is_empty(),
                    "the repository exists already"
                );
                for key in storage.files(&path("keys")).await?.iter().filter(|key| is_digest(&key.name)) {
                    storage.remove(&path(&format!("keys/{}", key.name))).await?;
                }
                StatusCode::OK.into_response()
            }
            (Target::Directory(kind), "GET") => {
                let files = storage.files(&path(kind)).await?.into_iter().filter(|file| is_digest(&file.name));
                let list = Vec::from_iter(files.map(|file| json!({"name": file.name, "size": file.bytes})));
                ([(header::CONTENT_TYPE, LIST_TYPE)], serde_json::to_vec(&list)?).into_response()
            }
            (Target::File(file, _), "HEAD") => match storage.read(&path(&file), 0..0).await? {
                Some((size, _)) => [(header::CONTENT_LENGTH, size.to_string())].into_response(),
                None => StatusCode::NOT_FOUND.into_response(),
            },
            (Target::File(file, _), "GET") => self.send(&storage, &path(&file), headers).await?,
            (Target::File(file, digest), "POST") => {
                let _turn = self.transfers.acquire().await?;
                let content =
                    timeout(BODY_TIMEOUT, to_bytes(body, FILE_BYTES_MAX)).await.context("the upload is too slow")??;
                // So nothing is ever replaced by other content.
                match digest {
                    Some(digest) => ensure!(sha256(content.clone()).await? == digest, "the upload is damaged"),
                    None => ensure!(!exists().await?, "the repository exists already"),
                }
                storage.write(&path(&file), content).await.map(|()| StatusCode::OK.into_response())?
            }
            (Target::File(file, Some(_)), "DELETE") if !file.starts_with("keys/") => {
                storage.remove(&path(&file)).await.map(|()| StatusCode::OK.into_response())?
            }
            _ => StatusCode::METHOD_NOT_ALLOWED.into_response(),
        })
    }

    async fn send(&self, storage: &Storage, path: &str, headers: &HeaderMap) -> Result<Response> {
        let asked = headers.get(header::RANGE).and_then(|it| it.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
        let start = asked.map_or(Ok(0), |(start, _)| start.parse::<u64>())?;
        let limit = start.saturating_add(FILE_BYTES_MAX as u64);
        let end = asked.and_then(|(_, last)| last.parse::<u64>().ok()).map(|last| last.saturating_add(1));
        let turn = self.transfers.clone().acquire_owned().await?;
        let Some((size, part)) = storage.read(path, start..end.unwrap_or(limit).min(limit)).await? else {
            return Ok(StatusCode::NOT_FOUND.into_response());
        };
        let (length, last) = (part.len(), (start + part.len() as u64).saturating_sub(1));
        ensure!(end.unwrap_or(size).min(size) <= limit, "a file of the repository is larger than 64 MiB");
        let pieces = (0..length).step_by(PIECE_BYTES).map(move |at| part.slice(at..(at + PIECE_BYTES).min(length)));
        let body = body_holding(turn, futures_util::stream::iter(pieces.map(Ok::<_, std::io::Error>)));
        let mut response = ([(header::CONTENT_LENGTH, length.to_string())], body).into_response();
        if asked.is_some() {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            response.headers_mut().insert(header::CONTENT_RANGE, format!("bytes {start}-{last}/{size}").try_into()?);
        }
        Ok(response)
    }
}

async fn sha256(content: Bytes) -> Result<String> {
    let digest = tokio::task::spawn_blocking(move || ring::digest::digest(&ring::digest::SHA256, &content)).await?;
    Ok(digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use kontiki_api::{build, node_storage::RestoreTask};

    use super::*;

    #[test]
    fn a_path_stays_in_its_repository() {
        let name = "ab".repeat(32);
        let pack = format!("a/c/data/{name}");
        assert_eq!(parse(&pack).unwrap().1, Target::File(format!("data/ab/{name}"), Some(&name)));
        for bad in ["a/c", "a/../config", "../c/config", "a/c/data/..", "a/c/other/", "a/c/keys/x/y", "a//config"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_restore_may_only_read_and_only_its_own_repository() {
        let repository = |claim: &str| Repository { namespace: "a".into(), claim: claim.into() };
        let task = Task::Restore(build!(RestoreTask { repository: repository("own") }));
        assert!(allows(&task, &repository("own"), &Method::GET));
        assert!(
            !allows(&task, &repository("own"), &Method::DELETE) && !allows(&task, &repository("other"), &Method::GET)
        );
    }
}
