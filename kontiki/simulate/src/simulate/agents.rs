//! On Kontiki, gives each simulated node the connections of a real agent: its probes of all masters, and its watches, as that node.

use std::{path::Path, sync::Arc};

use anyhow::{Context as _, Result};
use apimachinery::node_network;
use client::{HttpSource, Resource, Selection, Source as _};
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, Method, Request};
use kontiki_access::{
    api_access::{ApiAccess, Transport},
    kubeconfig::{self, Merged},
};
use kube::client::Body;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::requests::Api;

/// Makes the agents.
pub(super) struct Agents(Arc<ApiAccess>);

/// One node's connections, which close when it is dropped.
pub(super) struct Agent {
    pub(super) api: Api,
    node: String,
    _connections: DropGuard,
}

impl Agents {
    /// Fails unless the kubeconfig's user reaches the masters and may impersonate this node.
    pub(super) async fn new(file: Option<&Path>, context: Option<&str>, node: &str) -> Result<Self> {
        let files = file.map(|file| vec![file.to_owned()]).or_else(kubeconfig::from_environment);
        let files = files.or_else(|| Some(vec![kubeconfig::in_home()?])).context("there is no kubeconfig")?;
        let agents = Self(Arc::new(Merged::read(&files)?.access(context)?));
        agents.start(node).await?.api.send(Method::GET, "/version", "").await?;
        // Each node has a connection to each master, and one more for its requests.
        kontiki_host::machine::use_all_descriptors();
        Ok(agents)
    }

    pub(super) async fn start(&self, node: &str) -> Result<Agent> {
        let stop = CancellationToken::new();
        let transport = Transport::start(&self.0, stop.clone()).await?;
        transport.masters().spread_by(node);
        let user = HeaderValue::try_from(format!("system:node:{node}"))?;
        let send = move |mut request: Request<Body>| {
            request.headers_mut().insert("impersonate-user", user.clone());
            request.headers_mut().insert("impersonate-group", HeaderValue::from_static("system:nodes"));
            request.headers_mut().insert("kontiki-view", HeaderValue::from_static("routes"));
            transport.clone().send(request)
        };
        let client = client::kube_client::over(tower::service_fn(send), "kontiki-simulate");
        Ok(Agent { api: Api::over(client, String::new()), node: node.to_owned(), _connections: stop.drop_guard() })
    }
}

impl Agent {
    /// Watches what an agent does in a cluster without NetworkPolicies, and discards it. Runs until it is dropped.
    pub(super) async fn watch(&self) {
        let all = |group, plural| Selection::all(Resource::new(group, "v1", plural));
        let named = |all: Selection, name: &str| all.with_fields(format!("metadata.name={name}"));
        let setting = |name| named(all("", "configmaps").in_namespace(node_network::NAMESPACE), name);
        let selections = [
            all("", "nodes"),
            all("", "services"),
            all("discovery.k8s.io", "endpointslices"),
            all("networking.k8s.io", "networkpolicies"),
            all("", "pods").with_fields(format!("spec.nodeName={}", self.node)),
            named(all("kontiki.io", "nodestorages"), &self.node),
            setting(node_network::CONFIG_MAP),
            setting("coredns-custom"),
        ];
        let source = HttpSource::new(self.api.client.clone());
        stream::select_all(selections.map(|selection| source.list_and_watch(selection))).count().await;
    }
}
