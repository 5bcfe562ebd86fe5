//! The ports that no Service gets as a node port, even if the range covers them. Kubernetes reserves none.

use std::collections::BTreeMap;

use apimachinery::view::core::v1::Node;
use kontiki_api::node_network::{DEFAULT_PORT, RECORD, Record};

use crate::{
    admission::{
        Change,
        external_ips::{NODE_PORTS, master_sockets, wireguard_ports},
    },
    config::Config,
    error::Result,
    registry::storage::object_of,
};

const DNS_PORT: i64 = 10053;
const INGRESS_PORTS: [i64; 2] = [80, 443];

/// Who uses each port. A node port is allocated for all protocols at once, so they make no difference.
pub(super) type Reserved = BTreeMap<i64, &'static str>;

pub(super) fn all(change: &Change<'_>) -> Result<Reserved> {
    let mut reserved = Reserved::from([(DNS_PORT, "cluster DNS")]);
    reserved.extend(NODE_PORTS.map(|((_, port), user)| (port, user)));
    reserved.extend(master_sockets(change).iter().map(|socket| (i64::from(socket.port()), "the masters")));
    if !change.config.admission.disabled.split(',').any(|name| name == "ingress") {
        reserved
            .extend(INGRESS_PORTS.map(|port| (port, "the Ingress proxy, unless the cluster has --disable=ingress")));
    }

    let mut wireguard = vec![DEFAULT_PORT];
    // Reading every Node is slow in a large cluster, and the default range is known to belong to Services.
    if change.config.node_ports != Config::NODE_PORTS {
        for node in change.storage.lookup_containing("", "nodes", "", RECORD)? {
            if let Some(Ok(record)) = object_of(&node, Node::TYPE)?.annotation(RECORD).map(Record::parse) {
                wireguard.push(record.port);
            }
        }
    }
    reserved.extend(wireguard.into_iter().flat_map(wireguard_ports).map(|(_, port)| (port, "WireGuard")));
    Ok(reserved)
}
