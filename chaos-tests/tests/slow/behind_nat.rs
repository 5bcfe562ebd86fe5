//! Nodes behind NAT when a router gets another address or drops large packets, an agent restarts, and keys are replaced.

use crate::{
    nat_site::{MASTERS, NODES, Site},
    traffic::{Flow, MARKER, RECORD, await_annotation, await_peer, replace_keys, step},
};

const NEW_ADDRESS: &str = "198.51.100.11";

#[test]
fn nodes_behind_nat_follow_a_new_address_and_new_keys() {
    let site = &Site::install();
    step(site, Site::await_default_paths);
    step(site, all_recovers_when_a_router_changes_its_address);
    step(site, keys_are_replaced_without_loss);
    step(site, a_restarted_agent_is_reached_again);
    step(site, a_small_mtu_is_named);
}

/// Connections of the pod on `w1`: a direct one, and a relayed one.
fn streams(site: &Site) -> [Flow; 2] {
    ["m1", "w2"].map(|other| Flow::stream(site.pod("w1").connect(site.pod(other), 0), MARKER))
}

fn all_recovers_when_a_router_changes_its_address(site: &Site) {
    let streams = streams(site);
    site.routers[0].set_address(NEW_ADDRESS);
    await_annotation(&site.kubectl(), "w1", RECORD, |record| record["nat"] == NEW_ADDRESS);
    for master in MASTERS {
        site.await_workers(master);
    }
    site.await_default_paths();
    streams.into_iter().for_each(Flow::end);
    site.kubectl().ok("wait --for=condition=Ready nodes --all --timeout=60s");
}

fn keys_are_replaced_without_loss(site: &Site) {
    let flows = ["m1", "w2"].map(|other| Flow::datagrams(site.pod("w1"), site.pod(other), 0));
    replace_keys(&site.kubectl(), &NODES, || drop(site.kontiki("rotate wireguard-keys")));
    site.await_default_paths();
    flows.into_iter().for_each(Flow::end);
}

fn a_restarted_agent_is_reached_again(site: &Site) {
    let (streams, worker) = (streams(site), site.host("w1"));
    worker.ok(&format!("kill -KILL {}", worker.pid("agent")));
    streams[1].goes_on(1000);
    worker.ok("kontiki install agent");
    for master in MASTERS {
        site.await_workers(master);
    }
    site.await_default_paths();
    streams.into_iter().for_each(Flow::end);
}

fn a_small_mtu_is_named(site: &Site) {
    let chain = "type filter hook forward priority 0; ip protocol udp meta length > 1300 drop;";
    site.routers[0].ok(&format!("nft 'table ip planted {{ chain faults {{ {chain} }}; }}'"));
    await_peer(&site.kubectl(), "w1", "m1", |peer| {
        peer["problem"].as_str().is_some_and(|problem| problem.to_lowercase().contains("mtu"))
    });
    site.routers[0].ok("nft delete table ip planted");
    site.await_default_paths();
}
