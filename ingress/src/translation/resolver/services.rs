//! A Service and its EndpointSlices, parsed once for all of their ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::Port;
use crate::route_table::Protocol;
use crate::translation::ingress::foreign;

/// On a Service: the namespaces whose Ingresses may name it in `auth-url`.
pub(in crate::translation) const CONSENT: &str = "kontiki.io/authenticate-for";
const SCHEME: &str = "traefik.ingress.kubernetes.io/service.serversscheme";
const IGNORED_REPORTED_MAX: usize = 8;

api_structs! {
    struct WrittenService {
        metadata: ServiceMetadata,
        spec: ServiceSpec,
    }

    struct ServiceSpec {
        r#type: String,
        ports: Option<Vec<NamedPort>>,
        ip_families: Option<Vec<String>>,
    }

    pub(super) struct NamedPort {
        name: Option<String>,
        pub(super) port: Option<i64>,
        protocol: Option<String>,
        pub(super) app_protocol: Option<String>,
    }

    struct EndpointSlice {
        ports: Option<Vec<NamedPort>>,
        endpoints: Option<Vec<Endpoint>>,
    }

    struct Endpoint {
        addresses: Option<Vec<String>>,
        conditions: Conditions,
    }

    struct Conditions {
        ready: Option<bool>,
        serving: Option<bool>,
        terminating: Option<bool>,
    }

    struct ServiceMetadata {
        annotations: Option<BTreeMap<String, Option<String>>>,
    }
}

impl NamedPort {
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    fn protocol(&self) -> &str {
        self.protocol.as_deref().unwrap_or("TCP")
    }
}

pub(super) struct Service {
    pub(super) is_external_name: bool,
    pub(super) is_ipv6: bool,
    /// See [`CONSENT`].
    pub(super) invited: BTreeSet<String>,
    /// By [`SCHEME`].
    pub(super) scheme: Option<Protocol>,
    /// The other annotations of Ingress controllers.
    pub(super) ignored: Vec<String>,
    /// Sorted by number.
    ports: Vec<NamedPort>,
    /// Indices of the ports, sorted by name.
    by_name: Vec<usize>,
}

impl Service {
    pub(super) fn parse(json: &[u8]) -> Option<Self> {
        let WrittenService { metadata, spec } = serde_json::from_slice(json).ok()?;
        let mut annotations = metadata.annotations.unwrap_or_default();
        let invited = annotations.remove(CONSENT).flatten();
        let scheme = match annotations.get(SCHEME).and_then(Option::as_deref) {
            Some("http") => Some(Protocol::Http1),
            Some("https") => Some(Protocol::Http1Tls),
            Some("h2c") => Some(Protocol::Http2),
            _ => None,
        };
        let is_ignored = |key: &String| foreign::is_of_controller(key) && (key != SCHEME || scheme.is_none());
        let mut ports = spec.ports.unwrap_or_default();
        ports.sort_by_key(|port| port.port);
        let mut by_name: Vec<usize> = (0..ports.len()).collect();
        by_name.sort_by_key(|index| ports[*index].name());
        Some(Self {
            is_external_name: spec.r#type == "ExternalName",
            is_ipv6: spec.ip_families.iter().flatten().next().is_some_and(|family| family == "IPv6"),
            invited: invited.iter().flat_map(|list| list.split(',')).map(|name| name.trim().to_owned()).collect(),
            scheme,
            ignored: annotations.into_keys().filter(is_ignored).take(IGNORED_REPORTED_MAX).collect(),
            ports,
            by_name,
        })
    }

    pub(super) fn named(&self, name: &str) -> Option<&NamedPort> {
        let found = self.by_name.binary_search_by_key(&name, |index| self.ports[*index].name()).ok()?;
        Some(&self.ports[self.by_name[found]])
    }

    pub(super) fn port(&self, port: Port<'_>, protocol: &str) -> Option<&NamedPort> {
        match port {
            Port::Name(name) => self.named(name).filter(|port| port.protocol() == protocol),
            Port::Number(number) | Port::Udp(number) => {
                let from = &self.ports[self.ports.partition_point(|port| port.port < Some(number))..];
                from.iter().take_while(|port| port.port == Some(number)).find(|port| port.protocol() == protocol)
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Slice {
    /// Sorted by name and protocol.
    ports: Vec<NamedPort>,
    ready: Vec<IpAddr>,
    /// Terminating, but still serving.
    draining: Vec<IpAddr>,
}

impl Slice {
    pub(super) fn parse(json: &[u8]) -> Self {
        let EndpointSlice { ports, endpoints } = serde_json::from_slice(json).unwrap_or_default();
        let mut slice = Self { ports: ports.unwrap_or_default(), ..Self::default() };
        slice.ports.sort_by(|one, other| (one.name(), one.protocol()).cmp(&(other.name(), other.protocol())));
        for Endpoint { addresses, conditions } in endpoints.into_iter().flatten() {
            let address = addresses.iter().flatten().next().and_then(|text| text.parse::<IpAddr>().ok());
            if conditions.ready != Some(false) {
                slice.ready.extend(address);
            } else if conditions.serving == Some(true) && conditions.terminating == Some(true) {
                slice.draining.extend(address);
            }
        }
        slice
    }

    /// How many things [`endpoints`] looks at.
    pub(super) fn items(&self) -> usize {
        1 + self.ready.len() + self.draining.len()
    }
}

/// The ready endpoints or, as with kube-proxy, those that are terminating but still serve if there are none.
pub(super) fn endpoints(slices: &[Slice], wanted: &NamedPort, ipv6: bool) -> Vec<SocketAddr> {
    let (mut ready, mut draining) = (BTreeSet::new(), BTreeSet::new());
    for slice in slices {
        let found = slice
            .ports
            .binary_search_by_key(&(wanted.name(), wanted.protocol()), |port| (port.name(), port.protocol()));
        let Some(port) = found.ok().and_then(|index| u16::try_from(slice.ports[index].port?).ok()) else { continue };
        ready.extend(slice.ready.iter().map(|address| SocketAddr::new(*address, port)));
        draining.extend(slice.draining.iter().map(|address| SocketAddr::new(*address, port)));
    }
    let mut chosen = if ready.is_empty() { draining } else { ready };
    // A dual-stack pod is in two slices.
    if chosen.iter().any(|address| address.is_ipv6() == ipv6) {
        chosen.retain(|address| address.is_ipv6() == ipv6);
    }
    chosen.into_iter().collect()
}
