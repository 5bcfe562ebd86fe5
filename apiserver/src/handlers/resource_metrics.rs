//! `metrics.k8s.io`: get and list of NodeMetrics and PodMetrics.
//!
//! Nodes and pods are selected in the local replica, and only the nodes concerned are asked. What a node does not report in
//! time is left out. A pod's figures are taken only from the node that it is bound to.

mod render;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use api::status::{Grouped, Status};
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use tokio::time::{Instant, timeout_at};

use crate::{
    access::authorization::authorized::Authorized,
    discovery::resource_metrics::{GROUP, VERSIONS},
    error::Result,
    registry::{resource::Resource, storage::read::Selection},
    remote::node_usage::Report,
    request::flow_control::{Cost, Load},
    request::{
        info::RequestInfo,
        negotiation::{Encoding, Forms, MediaType},
        options::{ListOptions, VersionMatch},
    },
    response::{
        encode::{self, Show},
        headers::respond,
    },
    server::Server,
};
use apimachinery::stored::StoredObject;
use render::Item;

const CONCURRENT_NODES: usize = 128;
/// For all nodes of one request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A request mostly waits for nodes.
pub(crate) const COST: Cost = Cost { bytes: 0, response_bytes: 0, load: Load::Unknown };

/// Whether the request is for this API, and no APIService replaces it.
pub(crate) fn is_requested(server: &Server, info: &RequestInfo) -> bool {
    info.group() == GROUP && VERSIONS.contains(&info.version()) && server.custom.catalog().has_built_in_metrics()
}

pub(crate) async fn serve(server: &Server, request: &Authorized) -> Result<Response> {
    let info = request.info();
    let resource = route(server, info)?;
    let query = info.query();
    let encoding = Encoding::choose(request.headers(), query, false, Forms { protobuf: false, table: true });
    let mut encoding = encoding.ok_or_else(|| Status::not_acceptable(&["application/json", "application/yaml"]))?;
    if encoding.media == MediaType::Protobuf {
        encoding.media = MediaType::Json;
    }
    let mut options = ListOptions::parse(query, false)?;
    let show = Show::parse(&options.include_object, encoding)?;
    // Like metrics-server, it returns whole lists of the present.
    options.limit = 0;
    options.continue_token.clear();
    "0".clone_into(&mut options.resource_version);
    options.version_match = VersionMatch::Unset;
    let is_get = info.verb() == "get";
    if is_get {
        options.only(info.name());
    }
    let selection = Selection::parse(&resource, &options)?;
    let objects = server.list(&resource, info.namespace(), &options, &selection).await?.objects;
    let items = measure(server, &resource, &objects).await;
    let form =
        render::Form { version: info.version(), of_pods: info.resource() == "pods", target: encoding.target, show };
    let body = match items.first() {
        Some(item) if is_get => form.one(item),
        None if is_get => return Err(Status::not_found(Grouped::new(GROUP, info.resource()), info.name()).into()),
        _ => form.list(&items),
    };
    Ok(respond(StatusCode::OK, encoding, encode::finish(body, encoding).into()))
}

/// The core resource that the request asks about.
fn route(server: &Server, info: &RequestInfo) -> Result<Arc<Resource>> {
    server.storage.store().check_sound()?;
    let is_known = match info.resource() {
        "nodes" => info.namespace().is_empty(),
        "pods" => info.verb() != "get" || !info.namespace().is_empty(),
        _ => false,
    };
    let resource =
        server.storage.resources().get("", info.resource()).filter(|_| is_known && info.subresource().is_empty());
    let resource = resource.ok_or_else(Status::no_such_resource)?;
    if !matches!(info.verb(), "get" | "list") {
        return Err(Status::method_not_supported(Grouped::new(GROUP, info.resource()), info.verb()).into());
    }
    Ok(resource)
}

/// The objects for which there are figures.
async fn measure<'a>(server: &Server, resource: &Resource, objects: &'a [StoredObject]) -> Vec<Item<'a>> {
    let of_pods = resource.kind.is_namespaced();
    let mut placed: Vec<(&StoredObject, &str)> = Vec::new();
    for object in objects {
        let header = object.header();
        if !of_pods {
            placed.push((object, &*header.name));
        } else if resource.field(header, "status.phase") == Some("Running") {
            placed.extend(resource.field(header, "spec.nodeName").map(|node| (object, node)));
        }
    }
    let mut nodes = Vec::from_iter(placed.iter().map(|(_, node)| *node));
    nodes.sort_unstable();
    nodes.dedup();
    let nodes = Vec::from_iter(nodes.into_iter().filter_map(|node| Some((node.to_owned(), address(server, node)?))));
    let reports = reports(server, nodes).await;
    let mut items = Vec::new();
    for (object, node) in placed {
        let Some(report) = reports.get(node) else { continue };
        items.extend(if of_pods {
            report.pods.get(&*object.header().uid).and_then(|containers| Item::of_pod(object.header(), containers))
        } else {
            report.node.map(|usage| Item::of_node(object.header(), usage))
        });
    }
    items
}

/// `None` for a node without an agent to ask, such as a simulated one.
fn address(server: &Server, node: &str) -> Option<IpAddr> {
    kontiki_api::node_network::agent_address(&server.storage.local_json("", "nodes", "", node)?)
}

async fn reports(server: &Server, nodes: Vec<(String, IpAddr)>) -> BTreeMap<String, Arc<Report>> {
    let deadline = Instant::now() + TIMEOUT;
    server.node_usage.forget_expired();
    let mut requests = Vec::new();
    for (node, address) in nodes {
        requests.push(async move {
            let report = server.node_usage.report(&*server.config.dialer, &node, address).await;
            (node, report)
        });
    }
    let mut pending = stream::iter(requests).buffer_unordered(CONCURRENT_NODES);
    let mut reports = BTreeMap::new();
    while let Ok(Some((node, report))) = timeout_at(deadline, pending.next()).await {
        reports.insert(node, report);
    }
    reports
}
