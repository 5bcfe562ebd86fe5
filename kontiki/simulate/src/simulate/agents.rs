//! On Kontiki, gives each simulated node the connections of a real agent: its probes of all masters, and its watches, as that node.
//!
//! The masters send it all that they send to an agent. It reads their heartbeats only once a second, and decodes no objects but NetworkPolicies.

use std::path::Path;

use anyhow::{Context as _, Result};
use client::{HttpSource, Resource, Selection, Source as _, SourceEvent};
use futures_util::{
    StreamExt,
    future::join_all,
    stream::{self, BoxStream},
};
use http::{HeaderMap, HeaderValue, Method, Request};
use kontiki_access::{
    api_access::{ApiAccess, Transport},
    kubeconfig::{self, Merged},
};
use kontiki_api::node_network;
use kube::client::Body;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::requests::Api;

/// How many nodes connect and list at a time. Each lists all Nodes, so a thousand at once would be a load that no real cluster has.
const CONNECTING_MAX: usize = 4;

/// Makes the agents.
pub(super) struct Agents {
    access: ApiAccess,
    /// A permit for each node that may connect. There are none until [`Self::admit`].
    turns: Semaphore,
}

/// One node's connections, which close when it is dropped.
pub(super) struct Agent {
    pub(super) api: Api,
    transport: Transport,
    node: String,
    _connections: DropGuard,
}

/// The watches that an agent has in every cluster.
pub(super) struct Watches {
    policies: BoxStream<'static, SourceEvent>,
    others: Vec<BoxStream<'static, SourceEvent>>,
}

impl Agents {
    /// Fails unless the kubeconfig's user reaches the masters and may impersonate this node.
    pub(super) async fn new(file: Option<&Path>, context: Option<&str>, node: &str) -> Result<Self> {
        let files = file.map(|file| vec![file.to_owned()]).or_else(kubeconfig::from_environment);
        let files = files.or_else(|| Some(vec![kubeconfig::in_home()?])).context("there is no kubeconfig")?;
        let agents = Self { access: Merged::read(&files)?.access(context)?, turns: Semaphore::new(0) };
        agents.start(node).await?.api.send(Method::GET, "/version", "").await?;
        // Each node has a connection to each master, and one more for its requests.
        kontiki_host::machine::use_all_descriptors();
        Ok(agents)
    }

    /// Lets the nodes connect. Called when all are registered, because a list costs less than an event for each later node.
    pub(super) fn admit(&self) {
        self.turns.add_permits(CONNECTING_MAX);
    }

    /// Waits for the node's turn, and returns when it has made its first lists.
    pub(super) async fn connect(&self, node: &str) -> Result<(Agent, Watches)> {
        let _turn = self.turns.acquire().await?;
        let agent = self.start(node).await?;
        let mut watches = agent.watches()?;
        join_all(watches.others.iter_mut().map(StreamExt::next)).await;
        Ok((agent, watches))
    }

    async fn start(&self, node: &str) -> Result<Agent> {
        let stop = CancellationToken::new();
        let transport = Transport::start(&self.access, stop.clone()).await?;
        transport.masters().spread_by(node);
        transport.masters().be_lenient();
        let api = Api::over(client_of(node, &transport, None)?, String::new());
        Ok(Agent { api, transport, node: node.to_owned(), _connections: stop.drop_guard() })
    }
}

/// A client that impersonates the node, and asks for a view of objects that a node may not read whole.
fn client_of(node: &str, transport: &Transport, view: Option<&'static str>) -> Result<kube::Client> {
    let mut headers = HeaderMap::new();
    headers.insert("impersonate-user", format!("system:node:{node}").try_into()?);
    headers.insert("impersonate-group", HeaderValue::from_static("system:nodes"));
    if let Some(view) = view {
        headers.insert("kontiki-view", HeaderValue::from_static(view));
    }

    let transport = transport.clone();
    let send = move |mut request: Request<Body>| {
        request.headers_mut().extend(headers.clone());
        transport.clone().send(request)
    };
    Ok(client::kube_client::over(tower::service_fn(send), "kontiki-simulate"))
}

fn all(group: &'static str, plural: &'static str) -> Selection {
    Selection::all(Resource::new(group, "v1", plural))
}

impl Agent {
    fn discarding(&self, view: Option<&'static str>) -> Result<HttpSource> {
        Ok(HttpSource::new(client_of(&self.node, &self.transport, view)?).discarding())
    }

    fn watches(&self) -> Result<Watches> {
        let named = |all: Selection, name: &str| all.with_fields(format!("metadata.name={name}"));
        let setting = |name| named(all("", "configmaps").in_namespace(node_network::NAMESPACE), name);
        let selections = [
            all("", "services"),
            all("discovery.k8s.io", "endpointslices"),
            all("", "pods").with_fields(format!("spec.nodeName={}", self.node)),
            named(all("kontiki.io", "nodestorages"), &self.node),
            setting(node_network::CONFIG_MAP),
            setting("coredns-custom"),
        ];
        let source = self.discarding(None)?;
        let mut others = Vec::from(selections.map(|selection| source.list_and_watch(selection)));
        others.push(self.discarding(Some("routes"))?.list_and_watch(all("", "nodes")));

        let policies =
            HttpSource::new(self.api.client.clone()).list_and_watch(all("networking.k8s.io", "networkpolicies"));
        Ok(Watches { policies, others })
    }

    /// Runs the watches until it is dropped.
    ///
    /// From the first NetworkPolicy on, it also watches all namespaces and pods. A real agent watches all pods only while a policy with
    /// peers selects one of its own, so this is the most that policies can cost.
    pub(super) async fn watch(&self, watches: Watches) -> Result<()> {
        let Watches { mut policies, others } = watches;
        let view = self.discarding(Some("policy"))?;
        let for_policies = async {
            while policies.next().await.is_some_and(|event| !shows_an_object(&event)) {}
            let namespaces = view.list_and_watch(all("", "namespaces"));
            let pods = view.list_and_watch(all("", "pods"));
            stream::select_all([policies, namespaces, pods]).count().await;
        };
        tokio::join!(stream::select_all(others).count(), for_policies);
        Ok(())
    }
}

fn shows_an_object(event: &SourceEvent) -> bool {
    match event {
        SourceEvent::Reset(objects, _) => !objects.is_empty(),
        SourceEvent::Applied(_) => true,
        SourceEvent::Deleted(..) | SourceEvent::Bookmark(_) => false,
    }
}
