//! The requests of `kontiki volume`.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::view::{
    View as _,
    core::v1::{self, Pod},
    metadata,
};
use http::Method;
use kontiki_access::connection::{Connection, TargetArgs};
use kontiki_api::{
    local_storage::DRIVER,
    node_storage::{NodeStorage, NodeStorageStatus},
    repository::Repository,
};
use kube::Resource as _;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(super) use crate::cluster::{Cluster, has_code};
use crate::volume_objects::{Claim, Volume, is_local};

/// How often a command looks at what it waits for.
pub(super) const POLL: Duration = Duration::from_millis(200);
pub(super) const VOLUMES: &str = "/api/v1/persistentvolumes";

/// A node that has local storage.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) is_ready: bool,
    pub(crate) report: NodeStorageStatus,
}

pub(super) fn claim_path(name: &Repository) -> String {
    format!("/api/v1/namespaces/{}/persistentvolumeclaims/{}", name.namespace, name.claim)
}

impl Cluster {
    pub(super) async fn of(target: &TargetArgs) -> Result<Self> {
        Self::connect(&Connection::find(target)?, "kontiki-volume").await
    }

    /// Deletes this very object, if it is still there.
    pub(super) async fn delete(&self, path: &str, object: &Value) -> Result<()> {
        // Without a grace period, a pod would go before its containers have ended.
        let grace = (Pod::like(object).spec().termination_grace_period_seconds() == Some(0)).then_some(1);
        let options =
            serde_json::json!({"preconditions": {"uid": metadata(object).uid()}, "gracePeriodSeconds": grace});
        match self.send(Method::DELETE, path, Some(&options)).await {
            Err(error) if has_code(&error, 404) || has_code(&error, 409) => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    /// A claim and its local volume.
    pub(super) async fn local_claim(&self, name: &Repository) -> Result<(Value, Value)> {
        let claim = self.get(&claim_path(name)).await?.with_context(|| {
            format!("there is no claim {name}: see `kontiki volume list`; to restore a deleted one, create it first")
        })?;
        let bound = Some(Claim::of(&claim).spec().volume_name()).filter(|volume| !volume.is_empty());
        let bound = bound.with_context(|| format!("the claim {name} has no volume yet: see `kontiki why pvc`"))?;
        let volume = match self.get(&format!("{VOLUMES}/{bound}")).await {
            Err(error) if has_code(&error, 403) => bail!(
                "you may not read PersistentVolumes: ask an administrator. `kubectl get volumebackups` lists the backups of {name}, \
                 and a claim's dataSourceRef restores one"
            ),
            volume => volume?.unwrap_or_default(),
        };
        let is_own = Volume::of(&volume).spec().claim_ref().uid() == metadata(&claim).uid();
        ensure!(
            is_own && is_local(Volume::of(&volume)),
            "the claim {name} has no volume of {DRIVER}: use its storage's own tools"
        );
        Ok((claim, volume))
    }

    /// It is empty if the masters do not know the kind.
    pub(crate) async fn list_of<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>> {
        Ok(serde_json::from_value(self.list(path).await?.into())?)
    }

    pub(super) async fn local_volumes(&self) -> Result<Vec<Value>> {
        Ok(self.list(VOLUMES).await?.into_iter().filter(|volume| is_local(Volume::of(volume))).collect())
    }

    pub(crate) async fn nodes(&self) -> Result<Vec<Node>> {
        let storages: Vec<NodeStorage> = self.list_of(&NodeStorage::url_path(&(), None)).await?;
        let describe = |node: &Value| {
            let node = v1::Node::of(node);
            let name = node.metadata().name();
            let storage = storages.iter().find(|it| it.metadata.name.as_deref() == Some(name));
            Node {
                name: name.to_owned(),
                is_ready: node.status().conditions().iter().any(|it| it.type_() == "Ready" && it.status() == "True"),
                report: storage.and_then(|it| it.status.clone()).unwrap_or_default(),
            }
        };
        Ok(self.list("/api/v1/nodes").await?.iter().map(describe).collect())
    }
}
