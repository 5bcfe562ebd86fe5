//! Faults of an application's pods. They act from outside, so an image needs no tools and a pod no privileges.

use std::net::IpAddr;

use anyhow::{Context as _, Result};
use apimachinery::view::{View as _, core::v1};
use kontiki_access::cluster::Cluster;
use kontiki_host::process::Process;
use kontiki_local_cluster::down::in_pod;
use serde_json::Value;

mod injection;
pub(crate) mod network;
pub(crate) mod restart;
pub(crate) mod stress;

pub(crate) use self::injection::PodInjection;

/// What is done to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PodFault {
    Crash,
    Delete,
    Failure,
    Pause,
    Partition,
    Loss,
    Slow,
    Delay,
    DnsError,
    VolumeFull,
    Stress,
    Restart,
}

/// A pod as the API has listed it.
#[derive(Clone, Debug, serde::Deserialize)]
pub(crate) struct Pod(Value);

impl Pod {
    /// The pods of a namespace, or of all.
    pub(crate) async fn list(kube: &kube::Client, namespace: Option<&str>) -> Result<Vec<Self>> {
        #[derive(serde::Deserialize)]
        struct List {
            items: Vec<Pod>,
        }
        let path = namespace.map_or("/api/v1/pods".to_owned(), |name| format!("/api/v1/namespaces/{name}/pods"));
        Ok(kube.request::<List>(http::Request::get(path).body(Vec::new())?).await.context("cannot list pods")?.items)
    }

    pub(crate) fn view(&self) -> v1::Pod<'_> {
        v1::Pod::of(&self.0)
    }

    pub(crate) fn namespace(&self) -> &str {
        self.view().metadata().namespace()
    }

    /// `NAMESPACE/NAME`.
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.namespace(), self.view().metadata().name())
    }

    pub(crate) fn path(&self) -> String {
        format!("/api/v1/namespaces/{}", self.name().replace('/', "/pods/"))
    }

    pub(crate) fn host(&self) -> &str {
        self.view().spec().node_name()
    }

    pub(crate) fn has_condition(&self, name: &str) -> bool {
        self.view().status().conditions().iter().any(|it| it.type_() == name && it.status() == "True")
    }

    pub(crate) fn uid(&self) -> &str {
        self.view().metadata().uid()
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.view().metadata().deletion_timestamp().is_set()
    }

    /// The kind and name of its controller.
    pub(crate) fn controller(&self) -> Option<(&str, &str)> {
        let owners = self.view().metadata().owner_references();
        owners.iter().find(|owner| owner.controller() == Some(true)).map(|owner| (owner.kind(), owner.name()))
    }

    /// The IDs of those of these containers, or of all, that its status reports as running.
    pub(crate) fn running_ids(&self, containers: &[String]) -> Vec<String> {
        let running = self.statuses(containers).filter(|it| it.state().running().present().is_some());
        running.map(|it| it.container_id().to_owned()).collect()
    }

    /// The statuses of these containers, or of all if none is named. Init containers count too.
    fn statuses<'a>(&'a self, containers: &'a [String]) -> impl Iterator<Item = v1::ContainerStatus<'a>> {
        let status = self.view().status();
        let all = status.container_statuses().iter().chain(status.init_container_statuses().iter());
        all.filter(move |it| containers.is_empty() || containers.iter().any(|name| name == it.name()))
    }

    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.view().status().pod_ips().iter().filter_map(|it| it.ip().parse().ok())
    }

    /// Whether this is its name, its name in a headless Service, or its address.
    pub(crate) fn is_called(&self, word: &str) -> bool {
        let rest = word.trim_start_matches("pod/").strip_prefix(self.view().metadata().name());
        let is_here = |rest: &str| rest.split('.').nth(2).is_none_or(|it| it == self.namespace());
        rest.is_some_and(|rest| rest.is_empty() || (rest.starts_with('.') && is_here(rest)))
            || word == self.name()
            || self.addresses().any(|address| word.parse() == Ok(address))
    }

    /// The processes of these containers, or of all. Only the cgroups of this cluster are searched.
    pub(crate) fn processes(&self, cluster: &Cluster, containers: &[String]) -> Vec<Process> {
        let uid = self.uid();
        let ids = self.statuses(containers).filter_map(|it| it.container_id().strip_prefix("kontiki://"));
        let groups = Vec::from_iter(ids.map(|id| format!("/pod{uid}/{id}")));
        let is_inside = |process: &Process| {
            let own = super::process::read(process, "cgroup").unwrap_or_default();
            groups.iter().any(|group| own.contains(group))
        };
        let host = cluster.workers().filter(|host| host.name == self.host());
        host.flat_map(|host| in_pod(cluster, &host.name, uid)).filter(is_inside).collect()
    }
}
