//! The requests of `kontiki volume`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use client::{
    local_storage::{DRIVER, REPORT, Report},
    volume_backup::Repository,
};
use http::{Method, Request, header};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{annotation, text};
use crate::connection::{Connection, TargetArgs};

const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(500);
/// How often a command looks at what it waits for.
pub(super) const POLL: Duration = Duration::from_millis(200);
pub(super) const VOLUMES: &str = "/api/v1/persistentvolumes";

pub(super) struct Cluster {
    client: kube::Client,
    _probing: DropGuard,
}

/// A node that has local storage.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) is_ready: bool,
    /// New pods can be placed on it without a toleration.
    pub(super) is_open: bool,
    pub(super) report: Report,
}

pub(super) fn claims_path(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims")
}

pub(super) fn claim_path(name: &Repository) -> String {
    format!("{}/{}", claims_path(&name.namespace), name.claim)
}

pub(super) fn volume_path(volume: &Value) -> String {
    format!("{VOLUMES}/{}", text(&volume["metadata"]["name"]))
}

pub(super) fn has_code(error: &anyhow::Error, code: u16) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == code)
}

impl Cluster {
    pub(super) async fn of(target: &TargetArgs) -> Result<Self> {
        let stop = CancellationToken::new();
        let client = Connection::find(target)?.api()?.client("kontiki-volume", stop.clone()).await?;
        Ok(Self { client, _probing: stop.drop_guard() })
    }

    /// A request is repeated while the masters fail over, so a change must be one that may be made twice.
    pub(super) async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let media = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
            let request = Request::builder().method(&method).uri(path).header(header::CONTENT_TYPE, media);
            let request = request.body(body.map(|body| body.to_string().into_bytes()).unwrap_or_default())?;
            match timeout(TIMEOUT, self.client.request(request)).await.context("the masters do not respond")? {
                Err(error) if !matches!(&error, kube::Error::Api(it) if it.code < 500) && Instant::now() < deadline => {
                    sleep(RETRY).await
                }
                response => return Ok(response?),
            }
        }
    }

    pub(super) async fn get(&self, path: &str) -> Result<Option<Value>> {
        match self.send(Method::GET, path, None).await {
            Err(error) if has_code(&error, 404) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) async fn list(&self, path: &str) -> Result<Vec<Value>> {
        Ok(self
            .get(path)
            .await?
            .and_then(|mut list| list["items"].as_array_mut().map(std::mem::take))
            .unwrap_or_default())
    }

    pub(super) async fn patch(&self, path: &str, patch: &Value) -> Result<Value> {
        self.send(Method::PATCH, path, Some(patch)).await
    }

    /// False if it exists.
    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<bool> {
        match self.send(Method::POST, path, Some(object)).await {
            Err(error) if has_code(&error, 409) => Ok(false),
            created => created.map(|_| true),
        }
    }

    /// Deletes this very object, if it is still there.
    pub(super) async fn delete(&self, path: &str, object: &Value) -> Result<()> {
        // Without a grace period, a pod would go before its containers have ended.
        let grace = (object["spec"]["terminationGracePeriodSeconds"] == 0).then_some(1);
        let options =
            serde_json::json!({"preconditions": {"uid": object["metadata"]["uid"]}, "gracePeriodSeconds": grace});
        match self.send(Method::DELETE, path, Some(&options)).await {
            Err(error) if has_code(&error, 404) || has_code(&error, 409) => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    /// A claim and its local volume.
    pub(super) async fn local_claim(&self, name: &Repository) -> Result<(Value, Value)> {
        let claim = self
            .get(&claim_path(name))
            .await?
            .with_context(|| format!("there is no claim {name}: see `kontiki volume list`"))?;
        let bound = Some(text(&claim["spec"]["volumeName"])).filter(|volume| !volume.is_empty());
        let bound = bound.with_context(|| format!("the claim {name} has no volume yet: see `kontiki why pvc`"))?;
        let volume = self.get(&format!("{VOLUMES}/{bound}")).await?.unwrap_or_default();
        let is_own = volume["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"];
        ensure!(
            is_own && volume["spec"]["csi"]["driver"] == DRIVER,
            "the claim {name} has no volume of {DRIVER}: use its storage's own tools"
        );
        Ok((claim, volume))
    }

    pub(super) async fn local_volumes(&self) -> Result<Vec<Value>> {
        Ok(self.list(VOLUMES).await?.into_iter().filter(|volume| volume["spec"]["csi"]["driver"] == DRIVER).collect())
    }

    pub(super) async fn nodes(&self) -> Result<Vec<Node>> {
        let describe = |node: &Value| {
            let (mut conditions, mut taints) = (items(&node["status"]["conditions"]), items(&node["spec"]["taints"]));
            Node {
                name: text(&node["metadata"]["name"]).to_owned(),
                is_ready: conditions.any(|it| it["type"] == "Ready" && it["status"] == "True"),
                is_open: node["spec"]["unschedulable"] != true
                    && taints.all(|taint| taint["effect"] == "PreferNoSchedule"),
                report: serde_json::from_str(annotation(node, REPORT)).unwrap_or_default(),
            }
        };
        Ok(self.list("/api/v1/nodes").await?.iter().map(describe).collect())
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
