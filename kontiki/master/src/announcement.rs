//! After a restore, the nodes know only the addresses of lost masters. A master of such a cluster tells each node its own.
//!
//! A copy tells nobody until it has taken over, since its original may only be restarting.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use apiserver::NodeDialer;
use client_base::http1::{self, HeaderCase};
use futures_util::{StreamExt as _, stream};
use http::{Request, StatusCode, header};
use kontiki_access::objects::{self, Node};
use store::Store;
use tokio::time::{sleep, timeout};

use crate::{join::JoinService, origin::Origin};

const KUBELET_PORT: u16 = 10250;
const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENCY: usize = 64;
/// The pause between two rounds doubles from the first to the second.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Tells the nodes that exist at the start, until each has responded or is deleted. Later nodes have joined through this cluster.
pub(crate) async fn run(service: Arc<JoinService>, dialer: Arc<dyn NodeDialer>) -> Result<()> {
    let kube = crate::components::reader(&service.api);
    let own = service.api_address;
    if service.settings.predecessors.is_empty() {
        return Ok(());
    }

    until_successor(&service.store).await;
    let (mut waiting, mut pause) = (None::<Vec<String>>, PAUSE.0);
    while waiting.as_ref().is_none_or(|names| !names.is_empty()) {
        if let Ok(mut nodes) = objects::nodes(&kube).await {
            nodes.retain(|node| waiting.as_ref().is_none_or(|names| names.contains(&node.name)));
            let unsettled =
                stream::iter(nodes).map(|node| unless_settled(&dialer, node, own)).buffer_unordered(CONCURRENCY);
            waiting = Some(unsettled.filter_map(std::future::ready).collect().await);
        }
        sleep(pause).await;
        let is_late = pause < PAUSE.1 && 2 * pause >= PAUSE.1;
        if let Some(nodes) = waiting.as_ref().filter(|names| is_late && !names.is_empty()) {
            tracing::warn!(?nodes, "cannot tell these nodes this master's address: give one behind NAT --master");
        }
        pause = (2 * pause).min(PAUSE.1);
    }
    Ok(())
}

/// Returns once a quorum has confirmed that the cluster is no copy. A master that has just joined has no rows yet.
async fn until_successor(store: &Store) {
    let is_successor = || Origin::of(&store.view()).is_ok_and(|origin| !origin.is_copy());
    while !(is_successor() && store.read_index().await.is_ok() && is_successor()) {
        store::polls::wait(PAUSE.0).await;
    }
}

/// The node's name, if it must be told again.
async fn unless_settled(dialer: &Arc<dyn NodeDialer>, node: Node, own: SocketAddr) -> Option<String> {
    match timeout(TIMEOUT, tell(dialer, &node, own)).await {
        Ok(Ok(StatusCode::OK | StatusCode::CONFLICT)) => None,
        _ => Some(node.name),
    }
}

async fn tell(dialer: &Arc<dyn NodeDialer>, node: &Node, own: SocketAddr) -> Result<StatusCode> {
    let stream = dialer.connect(&node.name, node.address.parse()?, KUBELET_PORT).await?;
    let (mut sender, connection) = http1::open(stream, HeaderCase::Lower).await?;
    let path = format!("/masters/{own}?successor").replace('[', "%5B").replace(']', "%5D");
    let request = Request::put(path).header(header::HOST, &node.name).body(String::new())?;
    tokio::select! {
        biased;
        response = sender.send_request(request) => Ok(response?.status()),
        closed = connection => closed.ok().and(None).context("the node closed the connection"),
    }
}
