//! Parses a proxy target: `name`, `name:port` or `scheme:name:port`.

use std::net::IpAddr;

use api::status::Status;
use apimachinery::{
    Object,
    view::{
        View as _,
        core::v1::{Container, Pod, Service},
        discovery::v1::{Endpoint, EndpointSlice},
    },
};

use crate::{error::Result, rest::context::RequestContext};

/// Says which service an EndpointSlice belongs to.
const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// Where a request goes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// An address that this server reaches itself.
    Direct { address: IpAddr, port: u16 },
    /// A port of a pod, through its node.
    Pod { node: String, namespace: String, name: String, port: u16, tls: bool },
}

impl Target {
    /// The host and port that the other side is asked under.
    pub(super) fn authority(&self) -> String {
        match self {
            Self::Direct { address, port } => std::net::SocketAddr::new(*address, *port).to_string(),
            Self::Pod { name, port, .. } => format!("{name}:{port}"),
        }
    }
}

/// The parts of the name in the address.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Name<'a> {
    pub(super) object: &'a str,
    /// A number or a name; empty when not given.
    port: &'a str,
    /// Whether it is asked by HTTPS.
    tls: bool,
}

impl<'a> Name<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, object, port) = match parts.as_slice() {
            [object] => ("", *object, ""),
            [object, port] => ("", *object, *port),
            [scheme, object, port] => (*scheme, *object, *port),
            _ => ("", "", ""),
        };
        if object.is_empty() {
            return Err(Status::bad_request(format!("invalid proxy request {text:?}")).into());
        }
        if !matches!(scheme, "" | "http" | "https") {
            return Err(
                Status::bad_request(format!("invalid proxy request {text:?}: its scheme is http or https")).into()
            );
        }
        Ok(Self { object, port, tls: scheme == "https" })
    }

    /// What is not a pod is reached from here, and this server takes no certificate that nobody vouches for.
    pub(super) fn check_direct(&self) -> Result<()> {
        if self.tls {
            return Err(Status::bad_request("this server proxies https requests only to pods").into());
        }
        Ok(())
    }

    /// The port as a number, if one is given.
    pub(super) fn number(&self) -> Result<Option<u16>> {
        if self.port.is_empty() {
            return Ok(None);
        }
        let number = self.port.parse().map_err(|_| Status::bad_request(format!("invalid port {:?}", self.port)))?;
        Ok(Some(number))
    }
}

/// Refuses an address that would lead to this master's own loopback or link. A node can report any address as its own.
pub(super) fn check_address(address: IpAddr) -> Result<()> {
    match apimachinery::names::endpoint_ip(&address.to_string()).first() {
        Some(why) => Err(Status::bad_request(format!("address not allowed: {address} {why}")).into()),
        None => Ok(()),
    }
}

/// A pod, by default at the first port that it names.
pub(super) async fn pod(context: &RequestContext) -> Result<Target> {
    let name = Name::parse(context.name())?;
    let pod = context.proxied(name.object)?.latest().await?.object;
    let ports = Pod::of(&pod).spec().containers().iter().flat_map(Container::ports);
    let mut ports = ports.filter_map(|port| u16::try_from(port.container_port()).ok());
    let port = name.number()?.or_else(|| ports.next()).unwrap_or(80);
    in_pod(&pod, context.namespace(), port, name.tls)
}

fn in_pod(pod: &Object, namespace: &str, port: u16, tls: bool) -> Result<Target> {
    let node = Pod::of(pod).spec().node_name().to_owned();
    if node.is_empty() || Pod::of(pod).status().pod_ip().is_empty() {
        return Err(Status::bad_request("address not allowed").into());
    }
    Ok(Target::Pod { node, namespace: namespace.to_owned(), name: pod.name().to_owned(), port, tls })
}

/// One of the ready endpoints of a service, chosen by `random`.
pub(super) async fn service(context: &RequestContext, random: u64) -> Result<Target> {
    let name = Name::parse(context.name())?;
    let namespace = context.namespace();
    let service = context.proxied(name.object)?.latest().await?.object;
    let unavailable = || Status::unavailable(format!("no endpoints available for service \"{}\"", name.object));
    let port_name = port_name(Service::of(&service), name.port).ok_or_else(unavailable)?;
    let slices = slices(context, namespace, name.object);
    let ready = endpoints(slices.iter().map(EndpointSlice::of), port_name);
    let count = u64::try_from(ready.len()).unwrap_or(u64::MAX);
    let chosen = random.checked_rem(count).and_then(|index| ready.get(usize::try_from(index).ok()?));
    let (endpoint, port) = chosen.ok_or_else(unavailable)?;
    let pod = endpoint.target_ref();
    if pod.kind() == "Pod"
        && !pod.name().is_empty()
        && let Some(node) = endpoint.node_name()
    {
        let (node, namespace, pod) = (node.to_owned(), namespace.to_owned(), pod.name().to_owned());
        return Ok(Target::Pod { node, namespace, name: pod, port: *port, tls: name.tls });
    }
    name.check_direct()?;
    let address = endpoint.addresses().first().and_then(|address| address.parse().ok());
    Ok(Target::Direct { address: address.ok_or_else(unavailable)?, port: *port })
}

/// The name of the service's port that is meant: by its name, by its number, or the only one.
fn port_name<'a>(service: Service<'a>, asked: &str) -> Option<&'a str> {
    let ports = service.spec().ports();
    let found = match asked {
        "" if ports.len() == 1 => ports.first(),
        _ => ports.iter().find(|port| port.name() == asked || port.port().to_string() == asked),
    };
    Some(found?.name())
}

fn slices(context: &RequestContext, namespace: &str, service: &str) -> Vec<Object> {
    let mut found = Vec::new();
    context.server.storage.visit_local("discovery.k8s.io", "endpointslices", namespace, |_, slice| {
        if slice.header().label(SERVICE_LABEL) == Some(service) {
            found.extend(slice.to_object(EndpointSlice::TYPE).ok());
        }
        true
    });
    found
}

/// The ready endpoints with the number of the named port.
fn endpoints<'a>(slices: impl Iterator<Item = EndpointSlice<'a>>, port_name: &str) -> Vec<(Endpoint<'a>, u16)> {
    let mut found = Vec::new();
    for slice in slices {
        let port = slice.ports().iter().find(|port| port.name().unwrap_or_default() == port_name);
        let Some(port) = port.and_then(|port| u16::try_from(port.port()?).ok()) else { continue };
        let ready = slice.endpoints().iter().filter(|endpoint| endpoint.conditions().ready() != Some(false));
        found.extend(ready.map(|endpoint| (endpoint, port)));
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn names_may_say_scheme_and_port() {
        let parsed = |text| Name::parse(text).map(|name| (name.object.to_owned(), name.port.to_owned())).ok();
        let expected = |object: &str, port: &str| Some((object.to_owned(), port.to_owned()));
        assert_eq!(parsed("web"), expected("web", ""));
        assert_eq!(parsed("web:http"), expected("web", "http"));
        assert_eq!(parsed("http:web:80"), expected("web", "80"));
        assert_eq!(parsed("https:web:443"), expected("web", "443"));
        assert_eq!(["web", "http:web:", "https:web:"].map(|text| Name::parse(text).unwrap().tls), [false, false, true]);
        assert_eq!(parsed("ftp:web:21"), None);
        assert_eq!(parsed(":80"), None);
        assert_eq!(Name::parse("web:8080").unwrap().number().unwrap(), Some(8080));
        assert!(Name::parse("web:http").unwrap().number().is_err());
    }

    #[test]
    fn loopback_and_link_local_addresses_are_refused_in_every_form() {
        let is_allowed = |text: &str| check_address(text.parse().unwrap()).is_ok();
        for text in ["127.0.0.2", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::", "169.254.0.1", "fe80::1"] {
            assert!(!is_allowed(text), "{text}");
        }
        assert!(is_allowed("192.0.2.1") && is_allowed("2001:db8::1"));
    }

    #[test]
    fn only_ready_endpoints_with_the_port_count() {
        let slices = [json!({
            "ports": [{ "name": "http", "port": 8080 }],
            "endpoints": [
                { "addresses": ["10.0.0.1"], "conditions": { "ready": true } },
                { "addresses": ["10.0.0.2"], "conditions": { "ready": false } },
                { "addresses": ["10.0.0.3"] },
            ],
        })];
        let addresses = |name| -> Vec<(Value, u16)> {
            let found = endpoints(slices.iter().map(EndpointSlice::of), name);
            found.into_iter().map(|(one, port)| (json!(one.addresses().first()), port)).collect()
        };
        assert_eq!(addresses("http"), [(json!("10.0.0.1"), 8080), (json!("10.0.0.3"), 8080)]);
        assert!(addresses("grpc").is_empty());
    }
}
