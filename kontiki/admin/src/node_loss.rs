//! What the loss of each machine or zone would stop, for `kontiki doctor` and the dashboard. Only this file does I/O.

mod analysis;
mod cluster;
mod placement;
mod report;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, fmt::Debug, time::Duration};

use k8s_openapi::api::core::v1::{Node, Pod};
use kontiki_access::store_report::MemberReport;
use kube::api::{Api, ListParams};
use serde::de::DeserializeOwned;

pub use report::Report;

const PAGE: u32 = 500;
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the cluster, and analyses the `chosen` machines, or all if there is none. Without `masters`, the quorum is unchecked.
pub async fn analyse(kube: &kube::Client, masters: &[MemberReport], chosen: &[String]) -> Result<Report, kube::Error> {
    let real = ListParams::default().labels(&format!("!{}", client::simulated::LABEL));
    let nodes = list(kube, real).await?;
    let volumes = list(kube, ListParams::default()).await?;
    let pods = list(kube, ListParams::default().fields("status.phase!=Succeeded,status.phase!=Failed")).await?;
    let masters = masters.to_vec();
    let chosen = chosen.to_vec();
    let now = apimachinery::clock::now();
    let work = move || {
        let cluster = cluster::Cluster::new(nodes, pods, volumes, masters);
        analysis::analyse(&cluster, &chosen, now, placement::BUDGET)
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| kube::Error::Service(error.into()))
}

/// Whether the scheduler would find a node for each running pod with one of these UIDs, among those that `is_target` accepts.
pub(crate) fn check_move(
    nodes: Vec<Node>,
    pods: Vec<Pod>,
    moving: &BTreeSet<&str>,
    is_target: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let (moving, others): (Vec<_>, _) = pods.into_iter().partition(|pod| moving.contains(client::pod::uid(pod)));
    let cluster = cluster::Cluster::new(nodes, others, Vec::new(), Vec::new());
    let targets = BTreeSet::from_iter(cluster.nodes.keys().filter(|name| is_target(name)).cloned());
    let placement = placement::Placement::new(&cluster, placement::BUDGET);
    moving.iter().filter(|_| !targets.is_empty()).try_for_each(|pod| placement.check(pod, &targets))
}

async fn list<K>(kube: &kube::Client, params: ListParams) -> Result<Vec<K>, kube::Error>
where
    K: kube::Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let (api, mut params, mut all) = (Api::<K>::all(kube.clone()), params.limit(PAGE), Vec::new());
    loop {
        let page = tokio::time::timeout(PAGE_TIMEOUT, api.list(&params)).await;
        let page = page.map_err(|elapsed| kube::Error::Service(elapsed.into()))??;
        for mut object in page.items {
            object.meta_mut().managed_fields = None;
            all.push(object);
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(all);
        }
    }
}
