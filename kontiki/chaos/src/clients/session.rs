//! The run's own API usage: creating its namespace, reading the final state and cleaning up.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use client::Kubeconfig;
use http::{Method, StatusCode};
use kontiki_access::{
    cluster::Cluster,
    etcd::Access,
    objects::{self, Containers},
};
use kontiki_proxy::{credential, proxy};
use proto::etcdserverpb::{
    DeleteRangeRequest, HashKvRequest, PutRequest, RangeRequest, RangeResponse, kv_client::KvClient,
    maintenance_client::MaintenanceClient,
};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    watchers::{Last, Watchers},
    writer::{Metadata, Object, Place},
};
use crate::{
    api::{Api, PAUSE, TIMEOUT, until},
    faults::pods::Pod,
};

/// What a run's keys begin with, and the names of its namespaces.
const PREFIX: &str = "/kontiki-chaos/";
pub(crate) const NAMESPACE: &str = "kontiki-chaos-";
/// The pause between two writes of a writer.
const PERIOD: Duration = Duration::from_millis(10);
/// In a run with overloads, a writer makes about this many writes, unless that needs longer pauses than the watchers bear.
/// Those of both take under 4 MiB, and a tenant leaves 9 MiB on masters of 512 MiB.
const LIGHT_WRITES: u32 = 2000;
const PERIOD_MAX: Duration = Duration::from_millis(500);
/// A crowded machine may need some hundred milliseconds for a new connection.
const WRITE_TIMEOUT: Duration = Duration::from_millis(800);
/// A list of a long run is larger than what tonic takes by default.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// The way to a cluster.
pub(crate) struct Session {
    pub(crate) access: Access,
    /// The etcd port of each master.
    pub(crate) urls: Vec<String>,
    pub(crate) kube: kube::Client,
    pub(crate) place: Place,
    pub(super) addresses: Vec<SocketAddr>,
    names: Vec<String>,
    pub(super) kubeconfig: Kubeconfig,
    _stop_probing: DropGuard,
}

impl Session {
    /// Opens the way; `number` tells this run's names from those of others.
    pub(crate) async fn open(cluster: &Cluster, number: i64) -> Result<Self> {
        let kubeconfig = Kubeconfig::read(&cluster.dir.join("kubeconfig"))?;
        credential::ensure_proxy(&cluster.dir, proxy::local_address(&kubeconfig)?).await?;
        let stop = CancellationToken::new();
        let balancer = client::Balancer::new(proxy::masters(&kubeconfig, stop.clone())?);
        let addresses: Vec<Ipv4Addr> = cluster.masters().map(|host| host.address).collect();
        Ok(Self {
            access: Access::load(&cluster.dir.join("etcd"))?,
            urls: addresses.iter().map(|address| format!("https://{address}:2379")).collect(),
            kube: client::kube_client::over_balancer(balancer, "kontiki-chaos"),
            place: Place {
                prefix: format!("{PREFIX}{number}/"),
                namespace: format!("{NAMESPACE}{number}"),
                period: PERIOD,
                patience: WRITE_TIMEOUT,
            },
            addresses: addresses.iter().map(|address| (*address, 6443).into()).collect(),
            names: cluster.master_names(),
            kubeconfig,
            _stop_probing: stop.drop_guard(),
        })
    }

    /// Slows the writers for a run of this length, so that their own objects do not fill small masters.
    pub(crate) fn write_lightly(&mut self, length: Duration) {
        self.place.period = (length / LIGHT_WRITES).clamp(PERIOD, PERIOD_MAX);
    }

    /// Makes the run's namespace, and begins to watch.
    pub(crate) async fn watch(&self) -> Result<Watchers> {
        let namespace =
            format!(r#"{{"apiVersion":"v1","kind":"Namespace","metadata":{{"name":"{}"}}}}"#, self.place.namespace);
        self.ask(Method::POST, "/api/v1/namespaces", namespace).await.context("cannot create a namespace")?;
        let list: List = self.list_objects().await?;
        let version = list.metadata.resource_version.parse().context("a list's resourceVersion")?;
        let revision = self.list_keys().await?.header.context("a response without a header")?.revision;
        Watchers::start(self, revision, version)
    }

    /// Makes the last changes that watchers are to hear of.
    pub(crate) async fn end_marks(&self) -> Result<Last> {
        let put = PutRequest { key: format!("{}end", self.place.prefix).into(), ..PutRequest::default() };
        let answer = self.any_master(async |mut client| Ok(client.put(put.clone()).await?.into_inner())).await?;
        let key = answer.header.context("a response without a header")?.revision;
        let path = self.collection("configmaps");
        let body = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"end"}}"#;
        let (status, answer) = self.ask(Method::POST, &path, body.to_owned()).await?;
        let object = if status == 409 {
            let found = self.objects().await?;
            *found.get("end").context("the last object is gone")?
        } else {
            serde_json::from_slice::<Object>(&answer)?.revision()?
        };
        Ok(Last { key, object })
    }

    /// Every key that is there, without the prefix, with its revision; and the store's revision.
    pub(crate) async fn keys(&self) -> Result<(BTreeMap<String, i64>, i64)> {
        let answer = self.list_keys().await?;
        let name =
            |key: &[u8]| String::from_utf8_lossy(key.get(self.place.prefix.len()..).unwrap_or_default()).into_owned();
        let found = answer.kvs.iter().map(|kv| (name(&kv.key), kv.mod_revision)).collect();
        Ok((found, answer.header.context("a response without a header")?.revision))
    }

    /// Every object that is there, with its revision.
    pub(crate) async fn objects(&self) -> Result<BTreeMap<String, i64>> {
        let list = self.list_objects().await?;
        list.items.iter().map(|item| Ok((item.metadata.name.clone(), item.revision()?))).collect()
    }

    /// The containers of all pods.
    pub(crate) async fn containers(&self) -> Result<BTreeMap<String, Containers>> {
        until(async || objects::containers(&self.kube).await).await
    }

    /// The same, once those of these workers run again, or have had the time to.
    pub(crate) async fn containers_again(&self, rebooted: &BTreeSet<&str>) -> Result<BTreeMap<String, Containers>> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let all = self.containers().await?;
            let run = all.values().all(|pod| pod.run || !rebooted.contains(pod.node.as_str()));
            if run || Instant::now() > deadline {
                return Ok(all);
            }
            sleep(PAUSE).await;
        }
    }

    /// All pods, by namespace, name and UID.
    pub(crate) async fn pods(&self) -> Result<BTreeMap<String, Pod>> {
        let pods = until(async || Pod::list(&self.kube, None).await).await?;
        Ok(pods.into_iter().map(|pod| (format!("{} {}", pod.name(), pod.uid()), pod)).collect())
    }

    /// Since when each node is Ready; nothing for one that is not.
    pub(crate) async fn nodes(&self) -> Result<BTreeMap<String, Option<String>>> {
        let nodes = until(async || objects::nodes(&self.kube).await).await?;
        Ok(nodes.into_iter().map(|node| (node.name, node.ready.then_some(node.since))).collect())
    }

    /// Each member's hash of all keys at this revision.
    pub(crate) async fn hashes(&self, revision: i64) -> Vec<(String, Result<u32, String>)> {
        let all = self.names.iter().zip(&self.urls).map(|(name, url)| async move {
            let hash = until(async || {
                let mut client = MaintenanceClient::new(self.access.channel(url)?);
                Ok(client.hash_kv(HashKvRequest { revision }).await?.into_inner().hash)
            });
            (name.clone(), hash.await.map_err(|error| format!("{error:#}")))
        });
        futures_util::future::join_all(all).await
    }

    /// Removes everything that this run and killed ones before it wrote.
    pub(crate) async fn clean_up(&self) -> Result<()> {
        let delete =
            DeleteRangeRequest { key: PREFIX.into(), range_end: after(PREFIX), ..DeleteRangeRequest::default() };
        self.any_master(async |mut client| Ok(client.delete_range(delete.clone()).await?)).await?;
        for namespace in self.namespaces().await? {
            let path = format!("/api/v1/namespaces/{namespace}");
            // All objects at once: the namespace's own end would take them one by one.
            self.delete_all(&format!("{path}/configmaps")).await?;
            self.delete(&path).await?;
        }
        // The next run is not to take pods that are on their way out for pods that run.
        until(async || match self.namespaces().await?.first() {
            Some(namespace) => bail!("the namespace {namespace} is still there"),
            None => Ok(()),
        })
        .await
    }

    /// Deletes a collection. That of a long run may take longer than one request's timeout, so this goes on while it shrinks.
    async fn delete_all(&self, collection: &str) -> Result<()> {
        let mut before = usize::MAX;
        while let Err(error) = self.delete(collection).await {
            let (_, list) = self.get(collection).await?;
            let left = serde_json::from_slice::<List>(&list)?.items.len();
            if left >= before {
                return Err(error.context(format!("cannot delete {collection}")));
            }
            before = left;
        }
        Ok(())
    }

    /// The namespaces of this run and of killed ones.
    async fn namespaces(&self) -> Result<Vec<String>> {
        let (_, namespaces) = self.get("/api/v1/namespaces").await?;
        let namespaces: List = serde_json::from_slice(&namespaces)?;
        let names = namespaces.items.into_iter().map(|item| item.metadata.name);
        Ok(names.filter(|name| name.starts_with(NAMESPACE)).collect())
    }

    async fn list_keys(&self) -> Result<RangeResponse> {
        let prefix = &self.place.prefix;
        let range = RangeRequest {
            key: prefix.clone().into(),
            range_end: after(prefix),
            keys_only: true,
            ..RangeRequest::default()
        };
        self.any_master(async |client| {
            let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
            Ok(client.range(range.clone()).await?.into_inner())
        })
        .await
    }

    async fn list_objects(&self) -> Result<List> {
        let path = self.collection("configmaps");
        let (_, list) = self.get(&path).await?;
        serde_json::from_slice(&list).context("the response is not a list")
    }

    /// Asks one master after the other until one answers.
    async fn any_master<T>(
        &self,
        mut ask: impl AsyncFnMut(KvClient<tonic::transport::Channel>) -> Result<T>,
    ) -> Result<T> {
        let mut turn = 0;
        until(async || {
            turn += 1;
            ask(KvClient::new(self.access.channel(&self.urls[turn % self.urls.len()])?)).await
        })
        .await
    }

    /// Asks the Kubernetes API until it answers with anything but a failure of its own.
    pub(crate) async fn ask(&self, method: Method, path: &str, body: String) -> Result<(StatusCode, Bytes)> {
        until(async || {
            let mut api = Api::of_kubeconfig(&self.kubeconfig)?;
            let (status, answer) = api.ask(method.clone(), path, body.clone().into()).await?;
            // 404 and 409: what was to be deleted is gone, what was to be made is there.
            if status.is_success() || status == 404 || status == 409 {
                return Ok((status, answer));
            }
            bail!("{method} {path}: status {status}: {}", String::from_utf8_lossy(&answer))
        })
        .await
    }

    pub(crate) async fn get(&self, path: &str) -> Result<(StatusCode, Bytes)> {
        self.ask(Method::GET, path, String::new()).await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(StatusCode, Bytes)> {
        self.ask(Method::DELETE, path, String::new()).await
    }

    /// The object or list at `path`, or the Status that reports it missing.
    pub(super) async fn read(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_slice(&self.get(path).await?.1)?)
    }

    /// Creates an object in the run's namespace, unless it exists.
    pub(super) async fn create(&self, plural: &str, object: &Value) -> Result<()> {
        self.ask(Method::POST, &self.collection(plural), object.to_string()).await.map(drop)
    }

    /// The path of a resource in the run's namespace.
    pub(super) fn collection(&self, plural: &str) -> String {
        let api = match plural {
            "deployments" | "daemonsets" | "statefulsets" => "apis/apps/v1",
            "ingresses" => "apis/networking.k8s.io/v1",
            _ => "api/v1",
        };
        format!("/{api}/namespaces/{}/{plural}", self.place.namespace)
    }

    /// The path of an object in the run's namespace.
    pub(super) fn path(&self, plural: &str, name: &str) -> String {
        format!("{}/{name}", self.collection(plural))
    }
}

/// A list of which only names and versions are read.
#[derive(Deserialize)]
struct List {
    metadata: Metadata,
    items: Vec<Object>,
}

/// The first key after all that begin so.
pub(super) fn after(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}
