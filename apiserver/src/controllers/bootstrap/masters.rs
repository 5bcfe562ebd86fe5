//! The endpoint reconciler: each master publishes its address under a lease, and the leader copies the addresses to the
//! `kubernetes` Service.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use apimachinery::view::{self, View as _, discovery::v1::EndpointSlice};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use store::{
    Proposal, Symptom, WatchRange,
    etcdserverpb::{LeaseGrantRequest, PutRequest},
};
use tokio::time::sleep;

use super::{changes::Changes, writer::Writer};
use crate::{request::withdrawal, server::Server};

const PREFIX: &str = "/kontiki/masters/";
/// A master that is silent for so long is no endpoint any more.
const LIFETIME_SECONDS: i64 = 10;
const RENEW: Duration = Duration::from_secs(3);
const IMPAIRMENT_POLL: Duration = Duration::from_millis(500);
/// On the slices: the masters' virtual address, which the nodes keep from external IPs.
const VIRTUAL_ADDRESS: &str = "kontiki.io/api-vip";
/// On the slices: `OWN=EXTERNAL,...` for the masters that have an external address, by which clients outside find them.
const EXTERNAL_ADDRESSES: &str = "kontiki.io/external-addresses";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Master {
    name: String,
    address: IpAddr,
    port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    virtual_address: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    external_address: Option<IpAddr>,
}

/// Says where this master is, from when it is ready until it shuts down.
pub(super) async fn publish(server: &Server) {
    let (store, mut lease) = (server.storage.store(), None);
    let stay = async {
        loop {
            // All masters may be slow, so one that is behind stays for as long as its reads succeed at all.
            let is_behind = lease.is_some() && store.withdrawal() == Some(Symptom::Behind);
            if server.failing_checks().is_empty() || is_behind && store.read_index().await.is_ok() {
                match renew(server, lease).await {
                    Ok(id) => lease = Some(id),
                    Err(error) => tracing::warn!(%error, "cannot publish this master's address"),
                }
                sleep(RENEW).await;
            } else {
                sleep(Duration::from_millis(50)).await;
            }
        }
    };
    tokio::select! {
        () = server.shutdown.cancelled() => {}
        () = stay => {}
    }
    if let Some(lease) = lease
        && let Err(error) = store.lease_revoke(lease).await
    {
        tracing::debug!(%error, "cannot withdraw this master's address");
    }
}

fn key(member: u64) -> String {
    format!("{PREFIX}{member:016x}")
}

async fn renew(server: &Server, lease: Option<i64>) -> Result<i64, store::Error> {
    let store = server.storage.store();
    if let Some(id) = lease
        && store.lease_keep_alive(id).await?.ttl > 0
    {
        return Ok(id);
    }
    let id = store.lease_grant(LeaseGrantRequest { ttl: LIFETIME_SECONDS, id: 0 }).await?.id;
    let config = &server.config;
    let master = Master {
        name: config.name.clone(),
        address: config.advertise_address,
        port: config.port,
        virtual_address: server.config.admission.virtual_address,
        external_address: server.config.admission.external_address,
    };
    let put = PutRequest {
        key: key(config.member_id).into(),
        value: json!(master).to_string().into(),
        lease: id,
        ..PutRequest::default()
    };
    store.put(put, Proposal::default()).await?;
    Ok(id)
}

/// Keeps the endpoints what the masters say, as long as this master leads.
pub(super) async fn keep_endpoints(writer: &Writer, server: &Server) {
    let store = server.storage.store();
    loop {
        let mut changes = store.watch(WatchRange::prefix(PREFIX, store.view().revision() + 1));
        let by_port = published(server);
        let objects = slices(&by_port).into_iter().chain([endpoints(&by_port)]);
        let edits = Changes::of_keys(server, objects.filter_map(|object| writer.key(&object)));
        if !write(writer, server, &by_port).await {
            sleep(super::RETRY.first).await;
            continue;
        }
        let verdicts = async {
            while published(server) == by_port {
                store::polls::wait(IMPAIRMENT_POLL).await;
            }
        };
        tokio::select! {
            biased;
            changed = changes.next() => match changed {
                Ok(_) | Err(store::Error::Compacted { .. }) => {}
                Err(_) => return,
            },
            () = edits.settled() => {}
            () = verdicts => {}
        }
    }
}

/// The masters that have published their address, by port. One that is impaired may be unable to take it back, and is left out.
fn published(server: &Server) -> BTreeMap<u16, Vec<Master>> {
    let page = server.storage.view().prefix(PREFIX.as_bytes(), b"", usize::MAX, 0);
    let mut by_port: BTreeMap<u16, Vec<Master>> = BTreeMap::new();
    let mut impaired = server.storage.store().impairments();
    impaired.retain(|it| it.peer.is_none() && withdrawal::is_impairment(it.symptom));
    // A slow leader goes on serving.
    impaired.retain(|it| it.member != server.config.member_id);
    let rows = page.iter().flat_map(|page| &page.kvs).filter(|row| impaired.iter().all(|it| row.key != key(it.member)));
    for master in rows.filter_map(|row| serde_json::from_slice::<Master>(&row.value).ok()) {
        by_port.entry(master.port).or_default().push(master);
    }
    by_port.values_mut().for_each(|masters| masters.sort());
    by_port
}

async fn write(writer: &Writer, server: &Server, by_port: &BTreeMap<u16, Vec<Master>>) -> bool {
    // With no master known there is nothing better to say than what was said before.
    if by_port.is_empty() {
        return true;
    }
    let slices = slices(by_port);
    remove_others(writer, server, &slices).await;
    let mut written = writer.ensure(endpoints(by_port)).await;
    let annotations = annotations(by_port);
    for mut slice in slices {
        let name = view::metadata(&slice).name();
        let present =
            server.storage.local_object(EndpointSlice::TYPE, "discovery.k8s.io", "endpointslices", "default", name);
        for (key, value) in &annotations {
            if value.is_some() || view::metadata(present.as_ref()).annotations().contains_key(key) {
                EndpointSlice::edit(&mut slice).metadata().annotations().entry(key).set_json(value.as_deref());
            }
        }
        written &= writer.ensure(slice).await;
    }
    written
}

fn annotations(by_port: &BTreeMap<u16, Vec<Master>>) -> [(&'static str, Option<String>); 2] {
    let virtual_address = by_port.values().flatten().find_map(|master| master.virtual_address);
    let pair = |master: &Master| master.external_address.map(|external| format!("{}={external}", master.address));
    let pairs: Vec<String> = by_port.values().flatten().filter_map(pair).collect();
    [
        (VIRTUAL_ADDRESS, virtual_address.map(|address| address.to_string())),
        (EXTERNAL_ADDRESSES, (!pairs.is_empty()).then(|| pairs.join(","))),
    ]
}

fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

/// One slice for each port and family; all masters of a cluster usually share both.
fn slices(by_port: &BTreeMap<u16, Vec<Master>>) -> Vec<Value> {
    let mut slices = Vec::new();
    for (port, masters) in by_port {
        for kind in ["IPv4", "IPv6"] {
            let of_kind = masters.iter().filter(|master| family(master.address) == kind);
            let endpoint = |master: &Master| json!({ "addresses": [master.address], "conditions": { "ready": true } });
            let endpoints: Vec<Value> = of_kind.map(endpoint).collect();
            if endpoints.is_empty() {
                continue;
            }
            let name = if slices.is_empty() {
                "kubernetes".to_owned()
            } else {
                format!("kubernetes-{port}-{}", kind.to_lowercase())
            };
            slices.push(json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
                "metadata": {
                    "name": name, "namespace": "default", "labels": { "kubernetes.io/service-name": "kubernetes" },
                },
                "addressType": kind, "endpoints": endpoints,
                "ports": [{ "name": "https", "port": port, "protocol": "TCP" }],
            }));
        }
    }
    slices
}

/// Endpoints may not lead to the reader's own host, so masters that are alone on one stand in the slices only.
fn endpoints(by_port: &BTreeMap<u16, Vec<Master>>) -> Value {
    let subset = |(port, masters): (&u16, &Vec<Master>)| {
        let reachable = masters.iter().filter(|master| !master.address.is_loopback());
        let addresses: Vec<Value> = reachable.map(|master| json!({ "ip": master.address })).collect();
        (!addresses.is_empty())
            .then(|| json!({ "addresses": addresses, "ports": [{ "name": "https", "port": port, "protocol": "TCP" }] }))
    };
    json!({
        "apiVersion": "v1", "kind": "Endpoints",
        "metadata": {
            "name": "kubernetes", "namespace": "default",
            "labels": { "endpointslice.kubernetes.io/skip-mirror": "true" },
        },
        "subsets": by_port.iter().filter_map(subset).collect::<Vec<_>>(),
    })
}

/// Removes slices of ports that no master has any longer.
async fn remove_others(writer: &Writer, server: &Server, wanted: &[Value]) {
    let mut others = Vec::new();
    server.storage.visit_local("discovery.k8s.io", "endpointslices", "default", |_, slice| {
        let header = slice.header();
        let ours =
            header.name.starts_with("kubernetes-") && header.label("kubernetes.io/service-name") == Some("kubernetes");
        if ours && !wanted.iter().any(|slice| view::metadata(slice).name() == &*header.name) {
            others.push(header.name.to_string());
        }
        true
    });
    for name in others {
        writer.delete(&format!("{SLICES}/{name}")).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn master(name: &str, address: &str, port: u16) -> Master {
        let address = address.parse().unwrap();
        Master { name: name.into(), address, port, virtual_address: None, external_address: None }
    }

    #[test]
    fn external_addresses_stand_beside_the_own_ones() {
        let outside = Master { external_address: "203.0.113.2".parse().ok(), ..master("b", "10.0.0.2", 6443) };
        let by_port = BTreeMap::from([(6443, vec![master("a", "10.0.0.1", 6443), outside])]);
        let external = (EXTERNAL_ADDRESSES, Some("10.0.0.2=203.0.113.2".to_owned()));
        assert_eq!(annotations(&by_port), [(VIRTUAL_ADDRESS, None), external]);
    }

    #[test]
    fn all_masters_stand_in_one_slice_when_their_ports_are_equal() {
        let same = BTreeMap::from([(6443, vec![master("a", "10.0.0.1", 6443), master("b", "10.0.0.2", 6443)])]);
        let made = slices(&same);
        assert_eq!(made.len(), 1);
        assert_eq!(made[0]["metadata"]["name"], "kubernetes");
        assert_eq!(made[0]["endpoints"].as_array().unwrap().len(), 2);
        let two = BTreeMap::from([(1, vec![master("a", "10.0.0.1", 1)]), (2, vec![master("b", "10.0.0.1", 2)])]);
        let made = slices(&two);
        assert_eq!(made[1]["metadata"]["name"], "kubernetes-2-ipv4");
        assert_eq!(endpoints(&two)["subsets"].as_array().unwrap().len(), 2);
        let local = BTreeMap::from([(6443, vec![master("a", "127.0.0.1", 6443)])]);
        assert_eq!((slices(&local).len(), &endpoints(&local)["subsets"]), (1, &json!([])));
    }
}
