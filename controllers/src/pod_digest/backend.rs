//! What the endpoint controllers read of a pod.

use apimachinery::facts::pod::is_terminal;
use apimachinery::stored::{Part, StoredObject};
use apimachinery::view::View as _;
use apimachinery::view::core::v1::{PodSpec, PodStatus};
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use serde_json::json;

use super::ready_condition;

/// A pod behind a Service. The whole pod can be a thousand times as large.
#[derive(Debug, PartialEq)]
pub(crate) struct Backend {
    namespace: Box<str>,
    name: Box<str>,
    uid: Box<str>,
    node: Box<str>,
    hostname: Box<str>,
    subdomain: Box<str>,
    addresses: Box<[Box<str>]>,
    /// Those of its containers, and then those of its sidecars.
    pub(crate) ports: Box<[NamedPort]>,
    pub(crate) is_ready: bool,
    pub(crate) is_terminating: bool,
    pub(crate) is_finished: bool,
}

#[derive(Debug, PartialEq)]
pub(crate) struct NamedPort {
    pub(crate) name: Box<str>,
    pub(crate) protocol: Box<str>,
    pub(crate) number: i32,
}

impl Backend {
    /// A pod that needs a [repair](client::decode) is decoded whole. One that cannot be read is reported.
    pub(crate) fn of(object: &StoredObject) -> Option<Self> {
        Self::of_parts(object).or_else(|| client::decoders::pod(object).ok().as_ref().map(Self::of_typed))
    }

    fn of_parts(object: &StoredObject) -> Option<Self> {
        let spec = object.decode_part(Part::Spec, PodSpec::TYPE).ok()?;
        let status = object.decode_part(Part::Status, PodStatus::TYPE).ok()?;
        let header = object.header();
        let identity = [&*header.namespace, &*header.name, &*header.uid];
        Some(Self::new(identity, header.deleting, PodSpec::of(&spec), PodStatus::of(&status)))
    }

    pub(crate) fn of_typed(Pod { metadata, spec, status }: &Pod) -> Self {
        let identity = [&metadata.namespace, &metadata.name, &metadata.uid].map(|it| it.as_deref().unwrap_or_default());
        let is_terminating = metadata.deletion_timestamp.is_some();
        Self::new(identity, is_terminating, PodSpec::of(&json!(spec)), PodStatus::of(&json!(status)))
    }

    fn new([namespace, name, uid]: [&str; 3], is_terminating: bool, spec: PodSpec<'_>, status: PodStatus<'_>) -> Self {
        let sidecars = spec.init_containers().iter().filter(|container| container.restart_policy() == Some("Always"));
        let ports = spec.containers().iter().chain(sidecars).flat_map(|container| container.ports());
        let ports = ports.filter(|port| !port.name().is_empty()).map(|port| NamedPort {
            name: port.name().into(),
            protocol: port.protocol().into(),
            number: i32::try_from(port.container_port()).unwrap_or_default(),
        });
        let addresses = status.pod_ips().iter().map(|address| address.ip()).chain([status.pod_ip()]);
        Self {
            namespace: namespace.into(),
            name: name.into(),
            uid: uid.into(),
            node: spec.node_name().into(),
            hostname: spec.hostname().into(),
            subdomain: spec.subdomain().into(),
            addresses: addresses.filter(|address| !address.is_empty()).map(Box::from).collect(),
            ports: ports.collect(),
            is_ready: ready_condition(status).is_some(),
            is_terminating,
            is_finished: is_terminal(status.phase()),
        }
    }

    /// Its address of a family.
    pub(crate) fn address(&self, family: &str) -> Option<&str> {
        self.addresses.iter().map(|address| &**address).find(|address| address.contains(':') == (family == "IPv6"))
    }

    /// What refers to it.
    pub(crate) fn target(&self) -> ObjectReference {
        ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: unless_empty(&self.namespace),
            name: unless_empty(&self.name),
            uid: unless_empty(&self.uid),
            ..ObjectReference::default()
        }
    }

    /// The name under which it is found below that of a Service, if it asked for one.
    pub(crate) fn hostname(&self, service: Option<&str>) -> Option<String> {
        unless_empty(&self.hostname).filter(|_| service == Some(&self.subdomain))
    }

    pub(crate) fn node_name(&self) -> Option<String> {
        unless_empty(&self.node)
    }
}

fn unless_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
