//! Reads discovery. An aggregated API that does not respond keeps its last known resources, and holds up no other.

use std::time::Duration;

use apimachinery::view::View as _;
use apimachinery::view::apiregistration::v1::APIService;
use client::Resource;
use futures_util::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use serde_json::Value;
use tokio::time::timeout;

use super::{Cached, Served};
use crate::framework::Failure;

const AGGREGATED_TIMEOUT: Duration = Duration::from_secs(5);

/// A group version that an APIService's Service serves.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AggregatedApi {
    pub(crate) group: String,
    pub(crate) version: String,
    /// Why the last discovery failed.
    pub(crate) error: Option<String>,
    /// `None` if it has never responded to this process.
    pub(crate) resources: Option<Vec<APIResource>>,
}

impl AggregatedApi {
    /// The API of an APIService, if that names a Service.
    pub(super) fn of(api_service: &Cached) -> Option<Self> {
        let json: Value = client::decode::decode(api_service.object.json()).ok()?;
        let spec = APIService::of(&json).spec();
        let api = Self { group: spec.group().to_owned(), version: spec.version().to_owned(), ..Self::default() };
        (spec.service().is_set() && !api.group.is_empty() && !api.version.is_empty()).then_some(api)
    }

    pub(crate) fn serves(&self, resource: &Resource) -> bool {
        self.is(&resource.group, &resource.version)
    }

    fn is(&self, group: &str, version: &str) -> bool {
        self.group == group && self.version == version
    }

    /// The resources that a namespace's deletion has to empty, whether or not they can be watched.
    pub(crate) fn namespace_contents(&self) -> impl Iterator<Item = Resource> {
        let is_content = |one: &&APIResource| one.namespaced && can(one, "list") && can(one, "delete");
        self.resources.iter().flatten().filter(is_content).map(|one| resource(&self.group, &self.version, one))
    }
}

/// Asks all of `registered` at the same time. The result is in the same order.
pub(super) async fn refresh(
    client: &kube::Client,
    registered: Vec<AggregatedApi>,
    before: &[AggregatedApi],
) -> Vec<AggregatedApi> {
    let mut asked = Vec::new();
    for api in registered {
        let known = before.iter().find(|known| known.is(&api.group, &api.version));
        asked.push(ask(client, known.cloned().unwrap_or(api)));
    }
    join_all(asked).await
}

async fn ask(client: &kube::Client, api: AggregatedApi) -> AggregatedApi {
    let group_version = format!("{}/{}", api.group, api.version);
    let error = match timeout(AGGREGATED_TIMEOUT, client.list_api_group_resources(&group_version)).await {
        Ok(Ok(list)) => return AggregatedApi { error: None, resources: Some(list.resources), ..api },
        Ok(Err(error)) => Failure::from(error).message,
        Err(_) => "the request timed out".to_owned(),
    };
    AggregatedApi { error: Some(error), ..api }
}

/// Every resource that can be listed and watched.
pub(super) async fn discover(client: &kube::Client, aggregated: &[AggregatedApi]) -> Result<Vec<Served>, kube::Error> {
    let mut served: Vec<Served> = Vec::new();
    collect(&mut served, "", "v1", client.list_core_api_resources("v1").await?.resources);
    for group in client.list_api_groups().await?.groups {
        // One version of each resource is enough, but a custom resource need not have its group's preferred version.
        let mut versions = group.versions;
        versions.sort_by_key(|version| Some(version) != group.preferred_version.as_ref());
        for version in versions {
            let resources = match aggregated.iter().find(|api| api.is(&group.name, &version.version)) {
                Some(api) => api.resources.clone().unwrap_or_default(),
                None => client.list_api_group_resources(&version.group_version).await?.resources,
            };
            collect(&mut served, &group.name, &version.version, resources);
        }
    }
    Ok(served)
}

fn collect(served: &mut Vec<Served>, group: &str, version: &str, resources: Vec<APIResource>) {
    for one in resources.into_iter().filter(|one| can(one, "list") && can(one, "watch")) {
        if !served.iter().any(|known| known.resource.plural == one.name && known.resource.group == group) {
            let (resource, deletable) = (resource(group, version, &one), can(&one, "delete"));
            served.push(Served { resource, kind: one.kind, namespaced: one.namespaced, deletable });
        }
    }
}

/// False for any subresource.
fn can(resource: &APIResource, verb: &str) -> bool {
    !resource.name.contains('/') && resource.verbs.iter().any(|known| known == verb)
}

fn resource(group: &str, version: &str, listed: &APIResource) -> Resource {
    Resource { group: group.to_owned().into(), version: version.to_owned().into(), plural: listed.name.clone().into() }
}
