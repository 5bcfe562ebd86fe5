//! Discovers masters from the EndpointSlice `default/kubernetes`, or from [`DISCOVERY_PATH`] if the user may not read that.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::time::{Instant, sleep, timeout};

use super::{DISCOVERY_PATH, Masters, SERVER_NAME};
use crate::connection::Connection;
use crate::tls;

const PATH: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
/// On the slice: `OWN=EXTERNAL,...` for the masters that have an external address.
const EXTERNAL_ADDRESSES: &str = "kontiki.io/external-addresses";
const PERIOD: Duration = Duration::from_secs(5);
/// A cluster that has just been made grows: whoever joined it early must know the others before the first one is lost.
const EARLY: Duration = Duration::from_secs(30);
const EARLY_PERIOD: Duration = Duration::from_millis(500);
/// For a new connection and a linearizable read: up to six round trips.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(masters: Masters) {
    let (started, mut asked) = (Instant::now(), None);
    loop {
        let now = Instant::now();
        // The read is linearizable, so it shows every change that an ETag has announced.
        let is_due = masters.shared.table.lock().may_have_news(asked, Duration::ZERO);
        if is_due && let Ok(Some(addresses)) = timeout(TIMEOUT, ask(&masters)).await {
            asked = Some(now);
            if !addresses.is_empty() {
                masters.set(addresses);
            }
        }
        if started.elapsed() < EARLY {
            timeout(EARLY_PERIOD, masters.shared.new_etag.notified()).await.ok();
        } else {
            sleep(PERIOD).await;
        }
    }
}

/// The list is empty for a client that may not know it.
async fn ask(masters: &Masters) -> Option<Vec<SocketAddr>> {
    let master = masters.pick(Instant::now() + TIMEOUT).await.ok()?;
    let tls = tls::speaking(&masters.tls(), b"http/1.1");
    let mut connection = Connection::open(masters.dial(), master.address, masters.server_name(), tls).await.ok()?;
    let (status, body) = connection.get(SERVER_NAME, PATH).await.ok()?;
    if status == http::StatusCode::FORBIDDEN {
        let (status, body) = connection.get(SERVER_NAME, DISCOVERY_PATH).await.ok()?;
        return serde_json::from_slice(&body).ok().filter(|_| status.is_success());
    }
    if !status.is_success() {
        tracing::debug!(%status, "could not discover the masters: not authenticated, or no EndpointSlice yet");
        return (status == http::StatusCode::UNAUTHORIZED).then(Vec::new);
    }
    let slice: EndpointSlice = crate::decode::decode(&body).ok()?;
    let (mut listed, external) = (addresses(&slice), external_addresses(&slice));
    // Whoever reaches such a master at its own address is in the masters' network.
    if !external.contains_key(&master.address) {
        listed.extend(external.values());
    }
    masters.shared.table.lock().external = external.into_values().collect();
    Some(listed)
}

/// By the masters' own addresses.
fn external_addresses(slice: &EndpointSlice) -> BTreeMap<SocketAddr, SocketAddr> {
    let text = slice.metadata.annotations.as_ref().and_then(|all| all.get(EXTERNAL_ADDRESSES));
    let pair = |text: &str| -> Option<(IpAddr, IpAddr)> {
        let (own, external) = text.split_once('=')?;
        Some((own.parse().ok()?, external.parse().ok()?))
    };
    let pairs: BTreeMap<IpAddr, IpAddr> = text.map_or("", String::as_str).split(',').filter_map(pair).collect_map();
    let with_external = |own: SocketAddr| Some((own, SocketAddr::new(*pairs.get(&own.ip())?, own.port())));
    addresses(slice).into_iter().filter_map(with_external).collect_map()
}

fn addresses(slice: &EndpointSlice) -> Vec<SocketAddr> {
    let ports = slice.ports.as_deref().unwrap_or_default();
    let port = ports.iter().find(|port| port.name.as_deref() == Some("https")).or(ports.first());
    let Some(port) = port.and_then(|port| u16::try_from(port.port?).ok()) else { return Vec::new() };
    let endpoints = slice.endpoints.as_deref().unwrap_or_default();
    let addresses = endpoints.iter().flat_map(|endpoint| endpoint.addresses.iter());
    addresses
        .filter_map(|address| address.parse::<IpAddr>().ok())
        .map(|address| SocketAddr::new(address, port))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_of_the_slice_is_a_master() {
        let slice = serde_json::from_value(serde_json::json!({
            "metadata": {"annotations": {EXTERNAL_ADDRESSES: "10.0.0.2=203.0.113.2,10.0.0.9=203.0.113.9,wrong"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"]}],
            "ports": [{"name": "https", "port": 6443}],
        }))
        .unwrap();
        let expect: Vec<SocketAddr> = vec!["10.0.0.1:6443".parse().unwrap(), "10.0.0.2:6443".parse().unwrap()];
        assert_eq!(addresses(&slice), expect);
        let external: SocketAddr = "203.0.113.2:6443".parse().unwrap();
        assert_eq!(external_addresses(&slice), BTreeMap::from([(expect[1], external)]));
    }
}
