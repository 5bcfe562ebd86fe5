//! Reads policies, namespaces and the pods of all nodes from the API.
//!
//! A node may not list pods and namespaces, but it may ask for the policy view of them: labels, addresses and ports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use apimachinery::stored::StoredObject;
use client::changes::Change;
use client::{Resource, Selection, Source, SourceEvent, decode};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::{Request, header};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde::Deserialize;

use super::enforcer::Input;
use super::peer::{Labels, Peer};
use super::policy::Policy;
use crate::lists::{Lists, view_source};

const POLICIES: Resource = Resource::new("networking.k8s.io", "v1", "networkpolicies");
const NAMESPACES: Resource = Resource::new("", "v1", "namespaces");
const PODS: Resource = Resource::new("", "v1", "pods");
/// A pod does not wait longer for a [`Snapshot`]; it then gets the policies that the watch has brought.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(3);
const METADATA_ONLY: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1, application/json";

/// The policies of a namespace by a consistent read. The watch of policies may be behind the watch that brought a new pod.
#[derive(Debug)]
pub struct Snapshot {
    pub(super) namespace: String,
    pub(super) revision: i64,
    /// The revision of each, by name.
    pub(super) policies: BTreeMap<String, i64>,
}

#[derive(Deserialize)]
struct Versioned {
    metadata: Version,
    items: Option<Vec<Versioned>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    #[serde(default)]
    name: String,
    resource_version: String,
}

pub(super) async fn snapshot(client: &kube::Client, namespace: &str) -> Option<Snapshot> {
    let request = Request::get(POLICIES.path(namespace)).header(header::ACCEPT, METADATA_ONLY);
    let response = client.send(request.body(kube::client::Body::empty()).ok()?);
    let body = async { response.await.ok()?.into_body().collect_bytes().await.ok() };
    // The body of an error has no resource version.
    let list: Versioned = serde_json::from_slice(&tokio::time::timeout(SNAPSHOT_LIMIT, body).await.ok()??).ok()?;
    let versions = list.items.into_iter().flatten().map(|item| item.metadata);
    let policies = versions.map(|version| Some((version.name, version.resource_version.parse::<i64>().ok()?)));
    Some(Snapshot {
        namespace: namespace.to_owned(),
        revision: list.metadata.resource_version.parse().ok()?,
        policies: policies.collect::<Option<_>>()?,
    })
}

/// For an agent that enforces no policies.
pub(super) fn forget_all(lists: &dyn Lists) {
    [POLICIES, NAMESPACES, PODS].iter().for_each(|resource| lists.forget(&resource.plural));
}

/// Starts the watches.
pub(super) struct Watches {
    client: kube::Client,
    lists: Arc<dyn Lists>,
}

impl Watches {
    pub(super) fn new(client: kube::Client, lists: Arc<dyn Lists>) -> Self {
        Self { client, lists }
    }

    pub(super) fn forget_namespaces(&self) {
        self.lists.forget(&NAMESPACES.plural);
    }

    pub(super) fn forget_peers(&self) {
        self.lists.forget(&PODS.plural);
    }

    pub(super) fn policies(&self) -> BoxStream<'static, Input> {
        self.follow(POLICIES, |event| change(event, policy).map(|(change, revision)| Input::Policies(change, revision)))
    }

    pub(super) fn namespaces(&self) -> BoxStream<'static, Input> {
        self.follow(NAMESPACES, |event| change(event, namespace).map(|(change, _)| Input::Namespaces(change)))
    }

    pub(super) fn peers(&self) -> BoxStream<'static, Input> {
        self.follow(PODS, |event| change(event, peer).map(|(change, _)| Input::Peers(change)))
    }

    fn follow(&self, resource: Resource, input: fn(SourceEvent) -> Option<Input>) -> BoxStream<'static, Input> {
        let source = view_source(self.client.clone(), "policy");
        let events = self.lists.record(&resource.plural, source.list_and_watch(Selection::all(resource.clone())));
        events.filter_map(move |event| std::future::ready(input(event))).boxed()
    }
}

fn change<T>(event: SourceEvent, read: fn(&StoredObject) -> T) -> Option<(Change<T>, i64)> {
    match event {
        SourceEvent::Reset(all, revision) => Some((Change::Reset(all.iter().map(|it| read(it)).collect()), revision)),
        SourceEvent::Applied(object) => Some((Change::Applied(read(&object)), object.revision())),
        SourceEvent::Deleted(object, revision) => Some((Change::Deleted(read(&object)), revision)),
        SourceEvent::Bookmark(_) => None,
    }
}

/// A policy that cannot be read is not skipped: that would leave its pods open.
pub(super) fn policy(object: &StoredObject) -> Policy {
    let header = object.header();
    let mut policy = Policy::closed(&header.namespace, &header.name, &header.uid, object.revision());
    let typed = decode::decode_as::<NetworkPolicy>("networking.k8s.io/v1", "NetworkPolicy", object.json());
    let spec = typed.map(|typed| typed.spec.unwrap_or_default()).map_err(|error| format!("it cannot be read: {error}"));
    policy.problem = spec.and_then(|spec| policy.read(&spec)).err();
    policy
}

pub(super) fn namespace(object: &StoredObject) -> (String, Labels) {
    let labels = object.header().labels.iter().map(|(key, value)| (key.to_string(), value.to_string()));
    (object.header().name.to_string(), labels.collect_map())
}

/// A pod that cannot be read has no addresses, so no rule allows it.
pub(super) fn peer(object: &StoredObject) -> Peer {
    match client::decoders::listed_pod(object) {
        Ok(pod) => Peer::of(&pod),
        Err(_) => Peer { uid: object.header().uid.to_string(), ..Peer::default() },
    }
}
