//! Publishes the registered drivers: the CSINode, and the Node's topology labels and driver IDs.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::sync::watch;

use super::{Csi, Driver};
use crate::volumes::{VolumeError, unmet};

const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
/// After a restart of the agent, drivers get this long to register before they are removed from the CSINode.
const GRACE: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_secs(2);

impl Csi {
    /// Publishes after the start, when a driver is removed, and when the Node is created again. Never returns.
    pub(super) async fn keep_publishing(
        &self,
        mut node: watch::Receiver<Option<Node>>,
        mut removed: watch::Receiver<()>,
    ) {
        tokio::time::sleep(GRACE).await;
        let uid = |node: &Option<Node>| node.as_ref().and_then(|node| node.metadata.uid.clone());
        loop {
            let published_for = uid(&node.borrow_and_update());
            if let Err(error) = self.publish_drivers().await {
                tracing::debug!(%error, "cannot publish the CSI drivers; retrying");
                tokio::time::sleep(RETRY).await;
                continue;
            }
            let replaced = async { node.wait_for(|node| uid(node) != published_for).await.is_ok() };
            tokio::select! {
                true = replaced => {}
                _ = removed.changed() => {}
            }
        }
    }

    pub(super) async fn publish_drivers(&self) -> Result<(), VolumeError> {
        let _turn = self.publishing.lock().await;
        self.write_drivers().await
    }

    /// A driver that the API refuses is removed at once, so that it does not keep others from being published.
    pub(super) async fn add_driver(&self, driver: Driver) -> Result<(), VolumeError> {
        let _turn = self.publishing.lock().await;
        let socket = driver.registration.clone();
        let forget = || self.drivers.lock().retain(|known| known.registration != socket);
        forget();
        self.drivers.lock().push(driver);
        let result = self.write_drivers().await;
        if matches!(result, Err(VolumeError::Unmet(_))) {
            forget();
        }
        result
    }

    async fn write_drivers(&self) -> Result<(), VolumeError> {
        let drivers: BTreeMap<String, Driver> =
            self.drivers.lock().iter().map(|driver| (driver.name.clone(), driver.clone())).collect_map();
        let drivers = Vec::from_iter(drivers.into_values());
        let nodes: Api<Node> = Api::all(self.client.clone());
        let node = nodes.get(&self.node_name).await.map_err(|error| self.error(error))?;
        if let Some(patch) = node_patch(&node, &drivers)? {
            let patched = nodes.patch_status(&self.node_name, &PatchParams::default(), &Patch::Merge(patch)).await;
            patched.map_err(|error| self.error(error))?;
        }
        let entries = Vec::from_iter(drivers.iter().map(entry));
        self.write_csi_node(node.metadata.uid.unwrap_or_default(), entries).await.map_err(|error| self.error(error))
    }

    fn error(&self, error: kube::Error) -> VolumeError {
        match error {
            kube::Error::Api(status) if [403, 422].contains(&status.code) => unmet(status.message.clone()),
            error => VolumeError::api("the Node or CSINode", &self.node_name)(error),
        }
    }

    async fn write_csi_node(&self, uid: String, entries: Vec<CSINodeDriver>) -> Result<(), kube::Error> {
        let (api, name): (Api<CSINode>, _) = (Api::all(self.client.clone()), &self.node_name);
        let (api_version, kind) = ("v1".to_owned(), "Node".to_owned());
        let owners = Some(vec![OwnerReference { api_version, kind, name: name.clone(), uid, ..Default::default() }]);
        let Some(old) = api.get_opt(name).await? else {
            let metadata = ObjectMeta { name: Some(name.clone()), owner_references: owners, ..ObjectMeta::default() };
            let object = CSINode { metadata, spec: CSINodeSpec { drivers: entries }, ..CSINode::default() };
            return api.create(&PostParams::default(), &object).await.map(drop);
        };
        if old.spec.drivers == entries && old.metadata.owner_references == owners {
            return Ok(());
        }
        // An entry is immutable, so one that changes is removed first.
        let changes = |new: &CSINodeDriver| old.spec.drivers.iter().any(|old| old.name == new.name && old != new);
        let unchanged = Vec::from_iter(entries.iter().filter(|entry| !changes(entry)).cloned());
        let steps = if unchanged.len() < entries.len() { vec![unchanged, entries] } else { vec![entries] };
        for drivers in steps {
            let patch = json!({ "metadata": { "ownerReferences": owners }, "spec": { "drivers": drivers } });
            api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        }
        Ok(())
    }
}

fn segments(driver: &Driver) -> impl Iterator<Item = (&String, &String)> {
    driver.info.topology.iter().flat_map(|topology| &topology.segments)
}

fn entry(driver: &Driver) -> CSINodeDriver {
    let keys = Vec::from_iter(segments(driver).map(|(key, _)| key.clone()));
    let count = i32::try_from(driver.info.max_volumes).unwrap_or(i32::MAX);
    CSINodeDriver {
        allocatable: (count > 0).then_some(VolumeNodeResources { count: Some(count) }),
        name: driver.name.clone(),
        node_id: driver.info.node_id.clone(),
        topology_keys: Some(keys).filter(|keys| !keys.is_empty()),
    }
}

/// Labels are never removed or changed: volumes may have been placed by them.
fn node_patch(node: &Node, drivers: &[Driver]) -> Result<Option<serde_json::Value>, VolumeError> {
    let (present, mut added) = (node.metadata.labels.clone().unwrap_or_default(), BTreeMap::new());
    for (key, value) in drivers.iter().flat_map(segments) {
        match present.get(key) {
            None => drop(added.insert(key.clone(), value.clone())),
            Some(old) if old == value => {}
            Some(old) => {
                let message =
                    format!("a driver reports {key}={value}, but the node's label is {old}: remove the label");
                return Err(unmet(message));
            }
        }
    }
    let ids = BTreeMap::from_iter(drivers.iter().map(|driver| (&driver.name, &driver.info.node_id)));
    let ids = (!ids.is_empty()).then(|| json!(ids).to_string());
    let is_current = node.metadata.annotations.as_ref().and_then(|all| all.get(NODE_IDS)) == ids.as_ref();
    let patch = json!({ "metadata": { "labels": added, "annotations": { NODE_IDS: ids } } });
    Ok((!added.is_empty() || !is_current).then_some(patch))
}

#[cfg(test)]
mod tests {
    use proto::kubelet::csi::{NodeInfo, Topology};

    use super::*;

    #[test]
    fn a_topology_label_is_added_but_never_changed() {
        let topology = Some(Topology { segments: BTreeMap::from([("zone".to_owned(), "a".to_owned())]) });
        let info = NodeInfo { node_id: "id".to_owned(), max_volumes: 0, topology };
        let drivers = [Driver { name: "d".to_owned(), info, ..Driver::default() }];
        let node = |value| serde_json::from_value::<Node>(value).unwrap();
        let patch = node_patch(&Node::default(), &drivers).unwrap().unwrap();
        let annotations = json!({ NODE_IDS: r#"{"d":"id"}"# });
        assert_eq!(patch, json!({ "metadata": { "labels": { "zone": "a" }, "annotations": annotations } }));
        assert_eq!(node_patch(&node(patch), &drivers).unwrap(), None);
        let error = node_patch(&node(json!({ "metadata": { "labels": { "zone": "b" } } })), &drivers).unwrap_err();
        assert_eq!(error.to_string(), "a driver reports zone=a, but the node's label is b: remove the label");
        assert_eq!(entry(&drivers[0]).allocatable, None);
    }
}
