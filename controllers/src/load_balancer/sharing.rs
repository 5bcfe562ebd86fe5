//! Which Services may have the same pool address, by MetalLB's annotation `allow-shared-ip`.
//!
//! The key is no secret, so it counts only within a namespace. One node holds an address for all its Services, so they must agree
//! on which nodes can serve.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use client::{Key, load_balancer as status};
use k8s_openapi::api::core::v1::Service;

use super::annotations::METALLB_SHARING;
use super::key;
use super::node_addresses::ports;

/// The Services that may use each address.
pub(super) struct Sharers<'a>(BTreeMap<IpAddr, Group<'a>>);

struct Group<'a> {
    first: &'a Service,
    members: BTreeSet<Key>,
    ports: BTreeSet<(&'a str, i32)>,
}

impl<'a> Sharers<'a> {
    /// Admits each claim, the strongest first, that fits those before it.
    pub(super) fn new(claims: impl Iterator<Item = (IpAddr, &'a Service)>) -> Self {
        let mut groups = BTreeMap::new();
        for (address, service) in claims {
            let new = || Group { first: service, members: BTreeSet::new(), ports: BTreeSet::new() };
            let group = groups.entry(address).or_insert_with(new);
            if group.members.is_empty() || group.obstacle(service).is_none() {
                group.members.insert(key(service));
                group.ports.extend(ports(service));
            }
        }
        Self(groups)
    }

    pub(super) fn admits(&self, address: IpAddr, service: &Service) -> bool {
        self.0.get(&address).is_some_and(|group| group.members.contains(&key(service)))
    }

    /// What a Service that wants to share the address has to change.
    pub(super) fn obstacle(&self, address: IpAddr, service: &Service) -> Option<&'static str> {
        sharing_key(service).and_then(|_| self.0.get(&address)?.obstacle(service))
    }
}

impl Group<'_> {
    fn obstacle(&self, service: &Service) -> Option<&'static str> {
        let [own_pods, first_pods] =
            [service, self.first].map(|it| status::is_local(it).then(|| it.spec.as_ref()?.selector.as_ref()));
        if sharing_key(service).is_none() || sharing_key(service) != sharing_key(self.first) {
            Some("to share it, both need the same namespace and the same value of allow-shared-ip")
        } else if ports(service).iter().any(|port| self.ports.contains(port)) {
            Some("Services that share an address need different ports")
        } else if own_pods != first_pods {
            Some("Services that share an address need the same externalTrafficPolicy, and with Local the same selector")
        } else {
            None
        }
    }
}

fn sharing_key(service: &Service) -> Option<(&Option<String>, &String)> {
    let value = METALLB_SHARING.iter().find_map(|name| service.metadata.annotations.as_ref()?.get(*name))?;
    (!value.is_empty()).then_some((&service.metadata.namespace, value))
}
