//! Resolves a Service's ports once for all pods that give its named ports the same numbers.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointPort;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::pod_digest::backend::Backend;

/// The numbers that a pod has for a Service's named target ports, by name and protocol.
pub(crate) type Named<'a> = BTreeMap<(&'a str, &'a str), i32>;

pub(crate) struct Ports<'a> {
    all: &'a [ServicePort],
    names: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Ports<'a> {
    pub(crate) fn of(service: &'a Service) -> Self {
        let all = service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
        let names = all.iter().filter_map(|port| match &port.target_port {
            Some(IntOrString::String(name)) => Some((name.as_str(), protocol(port.protocol.as_deref()))),
            _ => None,
        });
        Self { all, names: names.collect() }
    }

    pub(crate) fn count(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn named<'p>(&self, pod: &'p Backend) -> Named<'p> {
        let mut named = Named::new();
        for port in &pod.ports {
            let key = (&*port.name, protocol(Some(&port.protocol)));
            if self.names.contains(&key) {
                named.entry(key).or_insert(port.number);
            }
        }
        named
    }

    /// A port that the pod does not name is left out.
    pub(crate) fn resolve(&self, named: &Named<'_>) -> Vec<EndpointPort> {
        let resolve = |port: &ServicePort| {
            let protocol = protocol(port.protocol.as_deref());
            let number = match &port.target_port {
                None | Some(IntOrString::Int(0)) => port.port,
                Some(IntOrString::Int(number)) => *number,
                Some(IntOrString::String(name)) => *named.get(&(name.as_str(), protocol))?,
            };
            Some(EndpointPort {
                name: Some(port.name.clone().unwrap_or_default()),
                protocol: Some(protocol.to_owned()),
                port: Some(number),
                app_protocol: port.app_protocol.clone(),
            })
        };
        self.all.iter().filter_map(resolve).collect()
    }
}

fn protocol(protocol: Option<&str>) -> &str {
    protocol.filter(|protocol| !protocol.is_empty()).unwrap_or("TCP")
}
