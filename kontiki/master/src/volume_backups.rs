//! Serves the restic repositories of claims to the nodes, from `--backup-to`, by restic's REST protocol.
//!
//! So no node has the location's credentials. A node may use a repository only while it has a task for it, and write only for a backup.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use api::status::Reason;
use axum::{
    Json, Router,
    body::Body,
    extract::{Path, Request, State},
    http::{Method, StatusCode, header, request::Parts},
    response::{IntoResponse as _, Response},
    routing::any,
};
use kontiki_access::routes::NO_BACKUP_PLACE;
use kontiki_api::{
    build,
    node_storage::{NodeStorage, Task},
    repository::{ROUTE, Repository, SESSION, Session},
};
use kontiki_backup::{
    key::RecoveryKey,
    location::{Location, PermanentError, Storage},
    restic::{self, CONFIG, is_id},
};
use kube::api::ListParams;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use self::{repositories::Repositories, transfers::Transfers};
use crate::{
    args::BackupArgs,
    join::JoinService,
    origin::{Origin, id_text},
    reply::{Failure, Reply},
};

mod administration;
mod repositories;
mod transfers;

/// The credentials are read again after this time, and a copy looks again whose the location is.
const REOPEN_AFTER: Duration = Duration::from_secs(30);
const KINDS: [&str; 5] = ["data", "index", "keys", "locks", "snapshots"];
const LIST_TYPE: &str = "application/vnd.x.restic.rest.v2";

struct Routes {
    service: Arc<JoinService>,
    client: kube::Client,
    args: BackupArgs,
    storage: Mutex<Option<(Instant, Arc<Storage>)>>,
    /// When this cluster, as a copy, last found that the location is not its original's.
    found_own: Mutex<Option<Instant>>,
    repositories: Repositories,
    transfers: Transfers,
}

pub(crate) fn routes(service: &Arc<JoinService>, args: &BackupArgs) -> Result<Router> {
    let routes = Arc::new(Routes {
        service: service.clone(),
        client: crate::components::reader(&service.api),
        args: args.clone(),
        storage: Mutex::default(),
        found_own: Mutex::default(),
        repositories: Repositories::new(service.store.clone(), RecoveryKey::derive(&service.master_key)?),
        transfers: Transfers::new(),
    });
    Ok(administration::routes(&routes).route(&format!("{ROUTE}{{*path}}"), any(serve)).with_state(routes))
}

/// A node repeats a request after 503, and gives up after 409.
fn failure(error: anyhow::Error) -> Failure {
    if error.is::<PermanentError>() { Failure::new(Reason::Conflict, error) } else { error.into() }
}

/// What a path in a repository names.
#[derive(Debug, PartialEq, Eq)]
enum Target<'a> {
    Repository,
    Session,
    Directory(&'a str),
    /// Its path in the repository, and the SHA-256 of its content unless it is the configuration.
    File(String, Option<&'a str>),
}

fn parse(path: &str) -> Option<(Repository, Target<'_>)> {
    let parts: Vec<&str> = path.split('/').collect();
    let ([namespace, claim], rest) = parts.split_first_chunk()?;
    let target = match *rest {
        [""] => Target::Repository,
        [SESSION] => Target::Session,
        [CONFIG] => Target::File(CONFIG.to_owned(), None),
        [kind, ""] if KINDS.contains(&kind) => Target::Directory(kind),
        ["data", name] if is_id(name) => Target::File(format!("data/{}/{name}", &name[..2]), Some(name)),
        [kind, name] if KINDS.contains(&kind) && is_id(name) => Target::File(format!("{kind}/{name}"), Some(name)),
        _ => return None,
    };
    Some((Repository { namespace: (*namespace).to_owned(), claim: (*claim).to_owned() }, target))
        .filter(|it| it.0.is_valid())
}

/// The repository from which a task restores.
fn read_by(task: &Task) -> Option<&Repository> {
    match task {
        Task::Restore(task) | Task::Rehearse(task) => Some(&task.repository),
        _ => None,
    }
}

fn only_reads(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

fn allows(task: &Task, wanted: &Repository, method: &Method) -> bool {
    matches!(task, Task::Backup(task) if task.repository == *wanted)
        || (read_by(task) == Some(wanted) && only_reads(method))
}

async fn serve(State(routes): State<Arc<Routes>>, Path(path): Path<String>, request: Request) -> Reply {
    let (parts, body) = request.into_parts();
    let node = routes.service.calling_node_name(&parts.extensions)?;
    let (repository, target) =
        parse(&path).ok_or_else(|| Failure::bad_request("this is no path of a restic repository"))?;

    let tasks = routes.tasks_of(&node).await.map_err(failure)?;
    if !tasks.iter().any(|task| allows(task, &repository, &parts.method)) {
        return Err(Failure::new(Reason::Forbidden, format!("node {node} has no such task for {repository}")));
    }
    routes.carry_out(&node, &repository, target, &parts, body).await.map_err(failure)
}

impl Routes {
    async fn tasks_of(&self, node: &str) -> Result<Vec<Task>> {
        let storage = kube::Api::<NodeStorage>::all(self.client.clone()).get_opt(node).await?.unwrap_or_default();
        Ok(storage.spec.tasks.into_values().collect())
    }

    async fn is_being_read(&self, name: &Repository) -> Result<bool> {
        let storages = kube::Api::<NodeStorage>::all(self.client.clone()).list(&ListParams::default()).await?;
        Ok(storages.items.iter().flat_map(|it| it.spec.tasks.values()).any(|task| read_by(task) == Some(name)))
    }

    fn location(&self) -> Result<&Location> {
        Ok(self.args.destination().ok_or_else(|| PermanentError::new(NO_BACKUP_PLACE))?)
    }

    fn storage(&self) -> Result<Arc<Storage>> {
        if let Some((_, storage)) = self.storage.lock().as_ref().filter(|(opened, _)| opened.elapsed() < REOPEN_AFTER) {
            return Ok(storage.clone());
        }
        let storage = Arc::new(self.args.open(self.location()?)?);
        *self.storage.lock() = Some((Instant::now(), storage.clone()));
        Ok(storage)
    }

    /// Fails if this cluster is a copy, and the location is its original's.
    async fn check_writable(&self, storage: &Storage) -> Result<()> {
        let origin = Origin::of(&self.service.store.view())?;
        if origin.is_copy() && self.found_own.lock().is_none_or(|found| found.elapsed() > REOPEN_AFTER) {
            origin.check(self.location()?, &storage.list().await?)?;
            *self.found_own.lock() = Some(Instant::now());
        }
        Ok(())
    }

    async fn session(&self, storage: &Storage, name: &Repository, is_for_backup: bool) -> Result<Session> {
        let key = match is_for_backup {
            true => Some(self.repositories.prepare(storage, name).await?),
            false => self.repositories.open(storage, name).await?,
        };
        let settings = &self.service.settings;
        Ok(build!(Session {
            password: key
                .as_ref()
                .map_or_else(|| self.repositories.own_password(name), |key| key.password().to_owned()),
            exists: key.is_some(),
            key_hint: key.as_ref().and_then(restic::Key::quick_id).unwrap_or_default().to_owned(),
            cluster: id_text(settings.cluster_id),
            predecessors: Origin::of(&self.service.store.view())?.succeeded(settings),
            is_being_read: self.is_being_read(name).await?,
        }))
    }

    async fn carry_out(
        &self,
        node: &str,
        name: &Repository,
        target: Target<'_>,
        request: &Parts,
        body: Body,
    ) -> Result<Response> {
        let storage = self.storage()?;
        if !only_reads(&request.method) {
            self.check_writable(&storage).await?;
        }
        let (repository, done) = (restic::Repository::new(&storage, &name.to_string()), StatusCode::OK.into_response());
        Ok(match (target, request.method.as_str()) {
            (Target::Session, method @ ("GET" | "POST")) => {
                Json(self.session(&storage, name, method == "POST").await?).into_response()
            }
            // restic refuses to create a repository where an interrupted attempt has left a key.
            (Target::Repository, "POST") => {
                ensure!(repository.header().await?.is_none(), PermanentError::new("the repository exists already"));
                for id in repository.ids("keys").await? {
                    storage.remove(&repository.path(&format!("keys/{id}"))).await?;
                }
                done
            }
            (Target::Directory(kind), "GET") => {
                let files = storage.files(&repository.path(kind)).await?.into_iter().filter(|file| is_id(&file.name));
                let list = Vec::from_iter(files.map(|file| json!({"name": file.name, "size": file.bytes})));
                ([(header::CONTENT_TYPE, LIST_TYPE)], serde_json::to_vec(&list)?).into_response()
            }
            (Target::File(file, _), "HEAD") => {
                self.transfers.settled(&repository.path(&file)).await?;
                match storage.read(&repository.path(&file), 0..0).await? {
                    Some((size, _)) => [(header::CONTENT_LENGTH, size.to_string())].into_response(),
                    None => StatusCode::NOT_FOUND.into_response(),
                }
            }
            (Target::File(file, _), "GET") => {
                self.transfers.send(node, &storage, &repository.path(&file), &request.headers).await?
            }
            (Target::File(file, id), "POST") => {
                let (path, id) = (repository.path(&file), id.map(str::to_owned));
                self.transfers.receive(node, storage.clone(), path, id, body).await.map(|()| done)?
            }
            (Target::File(file, Some(_)), "DELETE") if !file.starts_with("keys/") => {
                self.transfers.settled(&repository.path(&file)).await?;
                storage.remove(&repository.path(&file)).await.map(|()| done)?
            }
            _ => StatusCode::METHOD_NOT_ALLOWED.into_response(),
        })
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::node_storage::RestoreTask;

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
        let task = build!(RestoreTask { repository: repository("own") });
        for task in [Task::Restore(task.clone()), Task::Rehearse(task)] {
            assert!(allows(&task, &repository("own"), &Method::GET));
            assert!(!allows(&task, &repository("own"), &Method::POST));
            assert!(!allows(&task, &repository("other"), &Method::GET));
        }
    }
}
