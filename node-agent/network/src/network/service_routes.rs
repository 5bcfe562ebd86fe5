//! Routes to the Service ranges, on a node that has no default route of their family.
//!
//! The kernel looks for a route before the service proxy sees a packet of the node's own, and fails the connection if there is none.

use std::sync::Arc;
use std::time::Duration;

use client::source::wire;
use client::{Resource, SourceEvent};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use tokio::time::sleep;

use super::cidr::Cidr;
use super::routes::Table;
use super::{NetworkError, PodNetwork, veth};
use crate::lists::Lists;
use crate::tasks::send_if_changed;

const SERVICE_CIDRS: Resource = Resource::new("networking.k8s.io", "v1", "servicecidrs");
/// The ranges are read this often, since more may be added.
const REFRESH: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(5);

/// Reads the Service ranges while this node needs them. Runs until it is dropped.
pub fn run(network: Arc<PodNetwork>, client: kube::Client, lists: &dyn Lists) -> BoxFuture<'static, ()> {
    let reads = stream::unfold((network.clone(), client, Duration::ZERO), async |(network, client, pause)| {
        sleep(pause).await;
        Some((read_when_needed(&network, &client).await, (network, client, REFRESH)))
    });
    let mut events = lists.record(&SERVICE_CIDRS.plural, reads.boxed());
    Box::pin(async move {
        while let Some(SourceEvent::Reset(objects, _)) = events.next().await {
            let typed = objects.iter().filter_map(|object| client::decode::decode::<ServiceCIDR>(object.json()).ok());
            let ranges = typed.filter_map(|object| object.spec?.cidrs).flatten();
            let ranges: Vec<Cidr> = ranges.filter_map(|text| text.parse().ok()).collect();
            if std::mem::replace(&mut *network.service_ranges.lock(), ranges.clone()) != ranges {
                network.routes_in_doubt.notify_one();
            }
        }
    })
}

async fn read_when_needed(network: &PodNetwork, client: &kube::Client) -> SourceEvent {
    let read = async || -> Result<Vec<_>, Box<dyn std::error::Error + Send + Sync>> {
        let request = http::Request::get(SERVICE_CIDRS.path("")).body(Vec::new())?;
        let text = client.request_text(request).await?;
        let list: k8s_openapi::List<ServiceCIDR> = serde_json::from_str(&text)?;
        list.items.iter().map(|item| Ok(Arc::new(wire::stored_object(&serde_json::to_string(item)?)?))).collect()
    };
    loop {
        network.lacks_default_route.subscribe().wait_for(|is_needed| *is_needed).await.ok();
        match read().await {
            Ok(objects) => return SourceEvent::Reset(objects, 0),
            Err(error) => tracing::debug!(%error, "cannot read the Service ranges"),
        }
        sleep(RETRY).await;
    }
}

impl PodNetwork {
    /// One pass, for a node with these pod CIDRs.
    pub(super) async fn route_services(&self, table: &Table, own: &[Cidr]) -> Result<(), NetworkError> {
        let Some(uplink) = self.uplink.as_ref().filter(|_| self.source.is_some()) else { return Ok(()) };
        let lacks_default = |cidr: &Cidr| !table.has_default_route(cidr.network());
        let is_needed = own.iter().any(lacks_default);
        send_if_changed(&self.lacks_default_route, is_needed);
        table.remove_needless_service_routes(&self.host).await?;
        let ranges = self.service_ranges.lock().clone();
        let is_used = |range: &Cidr| own.iter().any(|own| own.family() == range.family());
        for range in
            ranges.into_iter().filter(|range| is_used(range) && lacks_default(range) && !table.has_service_route(range))
        {
            if let Some(index) = veth::index_of(self.host.handle(), uplink).await? {
                super::routes::add_service_route(&self.host, range, index).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::reconcile::Topology;
    use crate::network::tests::{TestHost, sh, uplink};

    #[test]
    fn the_route_exists_while_there_is_no_default_route() {
        TestHost::new().run(|settings| async move {
            uplink("192.168.77.1").await;
            let network = PodNetwork::open(settings).await.unwrap();
            let topology = Topology { own: vec!["10.244.1.0/24".parse().unwrap()], ..Topology::default() };
            *network.service_ranges.lock() = vec!["10.96.0.0/16".parse().unwrap()];
            for (change, is_needed) in [("true", true), ("ip route add default via 192.168.77.2", false)] {
                sh(change);
                network.reconcile(&topology).await.unwrap();
                assert_eq!(*network.lacks_default_route.borrow(), is_needed);
                assert_eq!(sh("ip route").contains("10.96.0.0/16 dev up0"), is_needed);
            }
            sh("ip route del default");
            let network = network.without_built_in();
            for was_gone in [false, true] {
                network.stand_aside(&topology.own, was_gone).await.unwrap();
            }
            assert!(sh("ip route").contains("10.96.0.0/16 dev up0"), "a plugin's installer needs it to reach the API");
            network.clean_up().await.unwrap();
        });
    }
}
