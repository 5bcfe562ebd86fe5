//! Finds the endpoints of a target in the local replica.

use apimachinery::{
    stored::Part,
    view::{View as _, core::v1::ServiceSpec, discovery::v1::EndpointSlice},
};

use super::{DialError, Target};
use crate::registry::storage::Storage;

const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// One instance of a server.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// An IP address or a DNS name.
    pub host: String,
    pub port: u16,
    /// Set if the endpoint is reached through an agent.
    pub pod: Option<Pod>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pod {
    pub node: String,
    pub namespace: String,
    pub name: String,
}

/// At least one endpoint.
pub(super) fn resolve(storage: &Storage, target: &Target) -> Result<Vec<Endpoint>, DialError> {
    let (namespace, name, port) = match target {
        Target::Host { host, port } => return Ok(vec![Endpoint { host: host.clone(), port: *port, pod: None }]),
        Target::Service { namespace, name, port } => (namespace, name, *port),
    };
    let service = storage.local("", "services", namespace, name);
    let spec = service.and_then(|service| service.decode_part(Part::Spec, ServiceSpec::TYPE).ok());
    let spec = ServiceSpec::of(spec.as_ref()).present().ok_or_else(|| DialError::NoService(name.clone()))?;
    if spec.type_() == "ExternalName" {
        return Ok(vec![Endpoint { host: spec.external_name().to_owned(), port, pod: None }]);
    }
    let service_port = spec.ports().iter().find(|one| one.port() == i64::from(port) && one.protocol() == "TCP");
    let service_port = service_port.ok_or_else(|| DialError::NoPort(name.clone(), port))?;
    let mut slices = Vec::new();
    storage.visit_local_containing("discovery.k8s.io", "endpointslices", namespace, name, |_, slice| {
        if slice.header().label(SERVICE_LABEL) == Some(name.as_str()) {
            slices.extend(slice.to_object(EndpointSlice::TYPE).ok());
        }
        true
    });
    let found = usable(slices.iter().map(EndpointSlice::of), namespace, service_port.name());
    if found.is_empty() { Err(DialError::NoEndpoints(name.clone())) } else { Ok(found) }
}

/// The ready endpoints or, as in the service proxy, those that still serve while they terminate.
fn usable<'a>(slices: impl Iterator<Item = EndpointSlice<'a>>, namespace: &str, port_name: &str) -> Vec<Endpoint> {
    let (mut ready, mut terminating) = (Vec::new(), Vec::new());
    for slice in slices {
        let port = slice.ports().iter().find(|port| port.name().unwrap_or_default() == port_name);
        let Some(port) = port.and_then(|port| u16::try_from(port.port()?).ok()) else { continue };
        for endpoint in slice.endpoints() {
            let Some(host) = endpoint.addresses().first() else { continue };
            let target = endpoint.target_ref();
            let node = endpoint.node_name().unwrap_or_default();
            let is_local_pod = target.kind() == "Pod" && ["", namespace].contains(&target.namespace());
            let pod = (is_local_pod && !node.is_empty()).then(|| Pod {
                node: node.to_owned(),
                namespace: namespace.to_owned(),
                name: target.name().to_owned(),
            });
            let conditions = endpoint.conditions();
            let list = if conditions.ready() != Some(false) {
                &mut ready
            } else if conditions.serving() == Some(true) && conditions.terminating() == Some(true) {
                &mut terminating
            } else {
                continue;
            };
            // A pod of a dual-stack Service is in two slices.
            if pod.is_none() || !list.iter().any(|known: &Endpoint| known.pod == pod) {
                list.push(Endpoint { host: host.to_owned(), port, pod });
            }
        }
    }
    if ready.is_empty() { terminating } else { ready }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn terminating_endpoints_are_used_only_when_none_is_ready() {
        let terminating = json!({ "addresses": ["10.0.0.2"], "conditions": { "ready": false, "serving": true, "terminating": true } });
        let unready = json!({ "addresses": ["10.0.0.3"], "conditions": { "ready": false } });
        let ready = json!({ "addresses": ["10.0.0.1"], "nodeName": "n", "targetRef": { "kind": "Pod", "name": "p" } });
        let found = |endpoints: Value, port: &str| -> Vec<(String, bool)> {
            let slices = [json!({ "ports": [{ "name": "https", "port": 8443 }], "endpoints": endpoints })];
            usable(slices.iter().map(EndpointSlice::of), "ns", port)
                .into_iter()
                .map(|endpoint| (endpoint.host, endpoint.pod.is_some()))
                .collect()
        };
        assert_eq!(found(json!([ready, terminating, unready, ready]), "https"), [("10.0.0.1".to_owned(), true)]);
        assert_eq!(found(json!([terminating, unready]), "https"), [("10.0.0.2".to_owned(), false)]);
        assert!(found(json!([ready]), "metrics").is_empty());
    }
}
