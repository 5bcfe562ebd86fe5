//! A storage system with its CSI attacher and the nodes' volume managers. It notices what would destroy data.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use apiserver::UserInfo;
use http::Method;
use kontiki_api::node_identity::{NODE_PREFIX, NODES};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{CLAIMS, ONE_NODE, PODS, POLL, WHILE_MOUNTED, items};
use crate::{
    cluster::Cluster,
    control_plane::{
        client::{Answer, Client},
        node::FIRST_NODE,
    },
    rng::Rng,
};

pub(super) const DRIVER: &str = "disks.example.com";
pub(super) const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";

/// Clones are the same one.
#[derive(Clone, Default)]
pub(super) struct StorageSystem(Arc<Mutex<Disks>>);

/// Pairs are a volume and a node.
#[derive(Default)]
struct Disks {
    attached: BTreeSet<(String, String)>,
    mounted: BTreeSet<(String, String)>,
    mounts: usize,
    violations: Vec<String>,
}

impl Disks {
    fn check(&mut self) {
        if !self.violations.is_empty() {
            return;
        }
        let volumes: BTreeSet<&String> = self.attached.iter().map(|(volume, _)| volume).collect();
        if volumes.len() < self.attached.len() {
            self.violations.push(format!("{ONE_NODE}: {:?}", self.attached));
        }
        if let Some((volume, node)) = self.mounted.difference(&self.attached).next() {
            self.violations.push(format!("{WHILE_MOUNTED}: {node} has mounted {volume}, which is not attached"));
        }
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn unique_name(volume: &str) -> String {
    format!("kubernetes.io/csi/{DRIVER}^{volume}")
}

impl StorageSystem {
    /// How many volumes are mounted now.
    pub(super) fn mounted(&self) -> usize {
        self.0.lock().mounted.len()
    }

    /// How often one has been mounted.
    pub(super) fn mounts(&self) -> usize {
        self.0.lock().mounts
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.0.lock().violations.clone()
    }

    fn change(&self, change: impl FnOnce(&mut Disks)) {
        let mut disks = self.0.lock();
        change(&mut disks);
        disks.check();
    }

    /// The attacher. As the usual one, it holds a finalizer for as long as the volume may be attached.
    pub(super) async fn attach(self, client: Client) {
        loop {
            sleep(POLL / 2).await;
            for attachment in items(&client, ATTACHMENTS).await.unwrap_or_default() {
                let (metadata, spec) = (&attachment["metadata"], &attachment["spec"]);
                let pair = (text(&spec["source"]["persistentVolumeName"]), text(&spec["nodeName"]));
                let mut patch = json!({"metadata": {"resourceVersion": metadata["resourceVersion"]}});
                let mut path = format!("{ATTACHMENTS}/{}", text(&metadata["name"]));
                if !metadata["deletionTimestamp"].is_null() {
                    self.change(|disks| disks.attached.retain(|other| *other != pair));
                    patch["metadata"]["finalizers"] = json!([]);
                } else if metadata["finalizers"][0].is_null() {
                    patch["metadata"]["finalizers"] = json!(["example.com/attacher"]);
                } else if attachment["status"]["attached"] != true {
                    self.change(|disks| disks.attached.extend([pair]));
                    patch["status"] = json!({"attached": true});
                    path += "/status";
                } else {
                    continue;
                }
                client.send(Method::PATCH, &path, Some(&patch)).await;
            }
        }
    }

    /// A node's volume manager: it says that it uses a volume, and only then looks whether the volume is attached.
    pub(super) async fn mount(self, cluster: Cluster, rng: Rng, number: u64) {
        let node = format!("n{number}");
        let user = UserInfo::new(&*format!("{NODE_PREFIX}{node}"), [NODES]);
        let client = Client::new(&cluster, rng.fork(), FIRST_NODE + number, user, "kontiki-agent");
        let (mut volumes, mut settled) = (BTreeMap::new(), None);
        loop {
            sleep(rng.millis(200..900)).await;
            let Some(wanted) = wanted(&client, &node, &mut volumes).await else { continue };
            if settled.as_ref() == Some(&wanted) {
                continue;
            }
            settled = None;
            self.change(|disks| disks.mounted.retain(|(volume, on)| *on != node || wanted.contains(volume)));
            let patch = json!({"status": {"volumesInUse": Vec::from_iter(wanted.iter().map(|it| unique_name(it)))}});
            let path = format!("/api/v1/nodes/{node}/status");
            let Answer::Done(stored) = client.send(Method::PATCH, &path, Some(&patch)).await else { continue };
            let listed = stored["status"]["volumesAttached"].as_array().cloned().unwrap_or_default();
            let is_listed = |volume: &&String| listed.iter().any(|attached| attached["name"] == unique_name(volume));
            for volume in wanted.iter().filter(is_listed) {
                self.change(|disks| disks.mounts += usize::from(disks.mounted.insert((volume.clone(), node.clone()))));
            }
            if wanted.iter().all(|volume| is_listed(&volume)) {
                settled = Some(wanted);
            }
        }
    }
}

/// The volumes of the node's pods. `known` has that of each pod that was seen before, by uid.
async fn wanted(client: &Client, node: &str, known: &mut BTreeMap<String, String>) -> Option<BTreeSet<String>> {
    let mut wanted = BTreeSet::new();
    for pod in items(client, &format!("{PODS}?fieldSelector=spec.nodeName%3D{node}")).await? {
        let uid = text(&pod["metadata"]["uid"]);
        if !known.contains_key(&uid) {
            let path = format!("{CLAIMS}/{}", text(&pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"]));
            let Answer::Done(claim) = client.send(Method::GET, &path, None).await else { return None };
            known.insert(uid.clone(), text(&claim["spec"]["volumeName"]));
        }
        wanted.insert(known[&uid].clone());
    }
    Some(wanted)
}
