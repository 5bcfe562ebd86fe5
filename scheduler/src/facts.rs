//! Projections of the caches: what the scheduler keeps of each object.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use apimachinery::quantity::Quantity;
use apimachinery::stored::{Part, StoredObject};
use client::decoders;
use client::resource_claims::PodClaim;
use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::{Node, Pod, PodAffinityTerm, PodSpec, Taint, WeightedPodAffinityTerm};

use crate::placed::{HostPort, Placed, PodFacts};
use crate::resources::{Resources, assumed_use, requests};
use crate::selectors::{PodSelector, Selector, equals};

pub(crate) mod devices;
pub(crate) mod storage;

use storage::PodVolumes;

/// The profile of pods that name none.
pub(crate) const DEFAULT_SCHEDULER: &str = "default-scheduler";
/// The reason of the DisruptionTarget condition on a victim of preemption.
pub(crate) const PREEMPTION_REASON: &str = "PreemptionByScheduler";

/// Everything that is kept of a pod.
#[derive(Clone, Debug)]
pub(crate) struct PodInfo {
    pub(crate) placed: Placed,
    pub(crate) name: Box<str>,
    pub(crate) generation: i64,
    pub(crate) scheduler: Box<str>,
    /// Its pod affinity and anti-affinity.
    pub(crate) terms: Box<[AffinityTerm]>,
    pub(crate) started: Option<Timestamp>,
    /// `status.nominatedNodeName`.
    pub(crate) nominated: Option<Box<str>>,
    /// It has the DisruptionTarget condition of a preemption.
    pub(crate) preempted: bool,
    /// Its controller is a ReplicaSet, StatefulSet or ReplicationController, whose pods are spread by default.
    pub(crate) replica: bool,
    pub(crate) volumes: PodVolumes,
    pub(crate) resource_claims: Box<[PodClaim]>,
}

impl PodInfo {
    /// A pod of which nothing more is known.
    pub(crate) fn bare(placed: Placed) -> Self {
        Self {
            replica: placed.facts.owner.is_some(),
            placed,
            name: Box::default(),
            generation: 0,
            scheduler: DEFAULT_SCHEDULER.into(),
            terms: Box::default(),
            started: None,
            nominated: None,
            preempted: false,
            volumes: PodVolumes::default(),
            resource_claims: Box::default(),
        }
    }

    pub(crate) fn priority(&self) -> i32 {
        self.placed.facts.priority
    }

    pub(crate) fn terms_of(&self, kind: TermKind) -> impl Iterator<Item = &AffinityTerm> {
        self.terms.iter().filter(move |term| term.kind == kind)
    }
}

impl PartialEq for PodInfo {
    /// The spec is covered by the generation, and the name does not change.
    fn eq(&self, other: &Self) -> bool {
        (self.generation, self.started, self.preempted) == (other.generation, other.started, other.preempted)
            && self.nominated == other.nominated
            && self.resource_claims == other.resource_claims
            && self.placed.facts == other.placed.facts
            && self.placed.labels == other.placed.labels
    }
}

/// One term of a pod's affinity or anti-affinity to other pods.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AffinityTerm {
    pub(crate) selector: PodSelector,
    pub(crate) topology_key: Box<str>,
    pub(crate) kind: TermKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TermKind {
    Affinity,
    AntiAffinity,
    /// With its weight, which is negative for an anti-affinity.
    Preferred(i64),
}

/// The names and sizes of a node's images.
pub(crate) type Images = [(Box<str>, i64)];

/// What is kept of a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeFacts {
    /// Its name.
    pub name: Box<str>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its taints.
    pub taints: Vec<Taint>,
    /// `spec.unschedulable`.
    pub unschedulable: bool,
    /// What pods may ask for in all.
    pub allocatable: Resources,
    /// How many pods it takes.
    pub pods_max: i64,
    /// It is Terminating.
    pub deleting: bool,
}

/// Everything that is kept of a node.
#[derive(Debug, PartialEq)]
pub(crate) struct NodeDetails {
    pub(crate) facts: Arc<NodeFacts>,
    pub(crate) images: Box<Images>,
}

/// What is kept of a PodDisruptionBudget.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Budget {
    pub(crate) selector: PodSelector,
    /// `status.disruptionsAllowed`.
    pub(crate) allowed: i64,
    /// The names of pods that `allowed` already accounts for.
    pub(crate) disrupted: BTreeSet<Box<str>>,
}

/// Only pods are decoded by code of this crate: any other decoder would add much to its build and nothing to its speed.
fn decode<T: Resource>(object: &StoredObject, decoder: fn(&StoredObject) -> serde_json::Result<T>) -> Option<T> {
    let name = &object.header().name;
    decoder(object).inspect_err(|error| tracing::error!(kind = T::KIND, %name, %error, "cannot decode")).ok()
}

/// A pod, or nothing when it cannot be read.
pub(crate) fn pod(object: &StoredObject) -> Option<Arc<PodInfo>> {
    let mut pod = without_metadata(object).or_else(|| decode(object, decoders::pod))?;
    hold_allocated_requests(&mut pod);
    let header = object.header();
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref());
    let controller = header.owner_references.iter().find(|owner| owner.controller);
    let scheduler = spec.scheduler_name.as_deref().unwrap_or(DEFAULT_SCHEDULER);
    let facts = PodFacts {
        node: spec.node_name.as_deref().unwrap_or_default().into(),
        requests: requests(spec),
        assumed_use: assumed_use(spec),
        host_ports: host_ports(spec),
        finished: client::pod::is_terminal(&pod),
        deleting: header.deleting,
        gated: spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty()),

        priority: spec.priority.unwrap_or_default(),
        owner: controller.map(|owner| owner.uid.clone()),
    };
    let mut conditions = status.iter().flat_map(|status| status.conditions.iter().flatten());
    let nominated = status.and_then(|status| status.nominated_node_name.as_deref());
    Some(Arc::new(PodInfo {
        placed: Placed {
            namespace: header.namespace.clone(),
            labels: header.labels.clone().into(),
            facts: Arc::new(facts),
        },
        name: header.name.clone(),
        generation: pod.metadata.generation.unwrap_or_default(),
        scheduler: scheduler.into(),
        terms: affinity_terms(&header.namespace, spec),
        started: status.and_then(|status| status.start_time.as_ref()).map(|time| time.0),
        nominated: nominated.filter(|name| !name.is_empty()).map(Box::from),
        preempted: conditions.any(|condition| {
            (&*condition.type_, &*condition.status) == ("DisruptionTarget", "True")
                && condition.reason.as_deref() == Some(PREEMPTION_REASON)
        }),
        replica: controller
            .is_some_and(|owner| matches!(&*owner.kind, "ReplicaSet" | "StatefulSet" | "ReplicationController")),
        volumes: PodVolumes::new(&header.namespace, &header.name, spec),
        resource_claims: spec
            .resource_claims
            .iter()
            .flatten()
            .filter_map(|claim| PodClaim::of(claim, status))
            .collect(),
    }))
}

/// A pod with no more metadata than its generation: the header has the rest that matters, and managed fields are slow to decode.
fn without_metadata(object: &StoredObject) -> Option<Pod> {
    let spec = serde_json::from_slice(object.part(Part::Spec)).ok()?;
    let status = serde_json::from_slice(object.part(Part::Status)).ok()?;
    let mut pod = Pod { spec, status, ..Pod::default() };
    pod.metadata.generation = serde_json::from_slice(object.part(Part::Generation)).ok()?;
    Some(pod)
}

/// During a resize a container, or a pod with its own requests, holds the larger of what it asks for and what it has.
/// If the node has found the resize infeasible, it holds only what it has.
fn hold_allocated_requests(pod: &mut Pod) {
    let (Some(spec), Some(status)) = (&mut pod.spec, &pod.status) else { return };
    let mut conditions = status.conditions.iter().flatten();
    let infeasible = conditions
        .any(|condition| condition.type_ == "PodResizePending" && condition.reason.as_deref() == Some("Infeasible"));
    let milli = |text: &str| text.parse::<Quantity>().map_or(0, |amount| amount.milli_value());
    let applied = status.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    // The pod's allocated resources include its overhead, which is added later.
    let allocated = status.allocated_resources.as_ref().filter(|_| spec.overhead.is_none());
    for (resource, asked) in spec.resources.iter_mut().flat_map(|resources| &mut resources.requests).flatten() {
        let held = [applied, allocated].into_iter().filter_map(|all| all?.get(resource)).max_by_key(|it| milli(&it.0));
        if let Some(held) = held.filter(|held| infeasible || milli(&held.0) > milli(&asked.0)) {
            asked.clone_from(held);
        }
    }
    for container in status.container_statuses.iter().chain(&status.init_container_statuses).flatten() {
        let applied = container.resources.iter().flat_map(|resources| &resources.requests);
        for (resource, held) in applied.chain(&container.allocated_resources).flatten() {
            let mut all = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
            let Some(known) = all.find(|known| known.name == container.name) else { break };
            let asked = known.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get(resource));
            if asked == Some(held) || (!infeasible && asked.is_some_and(|asked| milli(&asked.0) > milli(&held.0))) {
                continue;
            }
            let requests = known.resources.get_or_insert_default().requests.get_or_insert_default();
            requests.insert(resource.clone(), held.clone());
        }
    }
}

/// The API server has already merged `matchLabelKeys` and `mismatchLabelKeys` into the selectors.
pub(crate) fn affinity_terms(namespace: &str, spec: &PodSpec) -> Box<[AffinityTerm]> {
    let Some(affinity) = &spec.affinity else { return Box::default() };
    let mut terms = Vec::new();
    let mut add = |required: &Option<Vec<PodAffinityTerm>>, preferred: &Option<Vec<WeightedPodAffinityTerm>>, kind| {
        terms.extend(required.iter().flatten().map(|term| affinity_term(namespace, term, kind)));
        let sign = if kind == TermKind::Affinity { 1 } else { -1 };
        terms.extend(preferred.iter().flatten().map(|weighted| {
            let kind = TermKind::Preferred(sign * i64::from(weighted.weight));
            affinity_term(namespace, &weighted.pod_affinity_term, kind)
        }));
    };
    if let Some(rules) = &affinity.pod_affinity {
        let required = &rules.required_during_scheduling_ignored_during_execution;
        add(required, &rules.preferred_during_scheduling_ignored_during_execution, TermKind::Affinity);
    }
    if let Some(rules) = &affinity.pod_anti_affinity {
        let required = &rules.required_during_scheduling_ignored_during_execution;
        add(required, &rules.preferred_during_scheduling_ignored_during_execution, TermKind::AntiAffinity);
    }
    terms.into()
}

fn affinity_term(namespace: &str, term: &PodAffinityTerm, kind: TermKind) -> AffinityTerm {
    let mut selector = PodSelector::in_namespace(namespace, term.label_selector.as_ref().and_then(Selector::parse));
    let listed = term.namespaces.as_deref().unwrap_or_default();
    if !listed.is_empty() || term.namespace_selector.is_some() {
        selector.namespaces = listed.iter().map(|name| name.as_str().into()).collect();
        selector.namespace_selector = term.namespace_selector.as_ref().and_then(Selector::parse);
    }
    AffinityTerm { selector, topology_key: term.topology_key.as_str().into(), kind }
}

/// The ports of its node that a pod takes.
pub fn host_ports(spec: &PodSpec) -> Box<[HostPort]> {
    let host_port = |port: &k8s_openapi::api::core::v1::ContainerPort| {
        let number = u16::try_from(port.host_port?).ok()?;
        Some(HostPort {
            port: number,
            protocol: port.protocol.as_deref().unwrap_or("TCP").into(),
            address: port.host_ip.as_deref().filter(|address| *address != "0.0.0.0").unwrap_or_default().into(),
        })
    };
    client::pod::host_ports(spec).filter_map(host_port).collect()
}

/// A node, or nothing when it cannot be read.
pub(crate) fn node(object: &StoredObject) -> Option<Arc<NodeDetails>> {
    let node = decode(object, decoders::node)?;
    let images = node.status.iter().flat_map(|status| status.images.iter().flatten());
    let images = images.flat_map(|image| {
        image.names.iter().flatten().map(|name| (name.as_str().into(), image.size_bytes.unwrap_or_default()))
    });
    Some(Arc::new(NodeDetails { facts: Arc::new(node_facts(&node)), images: images.collect() }))
}

/// Reads what is kept of a node.
pub fn node_facts(node: &Node) -> NodeFacts {
    let spec = node.spec.as_ref();
    let allocatable = node.status.as_ref().and_then(|status| status.allocatable.as_ref());
    NodeFacts {
        name: node.metadata.name.clone().unwrap_or_default().into(),
        labels: node.metadata.labels.clone().unwrap_or_default(),
        taints: spec.and_then(|spec| spec.taints.clone()).unwrap_or_default(),
        unschedulable: spec.and_then(|spec| spec.unschedulable) == Some(true),
        allocatable: allocatable.map_or_default(Resources::of),
        pods_max: allocatable.and_then(|amounts| amounts.get("pods")).map_or(0, client::storage::bytes),
        deleting: node.metadata.deletion_timestamp.is_some(),
    }
}

/// The pods that a Service selects; nothing if it has no selector.
pub(crate) fn service(object: &StoredObject) -> Option<PodSelector> {
    let labels = decode(object, decoders::service)?.spec?.selector.filter(|labels| !labels.is_empty())?;
    let selector = Selector::new(labels.iter().map(|(key, value)| equals(key, value)));
    Some(PodSelector::in_namespace(&object.header().namespace, Some(selector)))
}

/// A PodDisruptionBudget; nothing if it selects no pod.
pub(crate) fn budget(object: &StoredObject) -> Option<Budget> {
    let budget = decode(object, decoders::pod_disruption_budget)?;
    let selector = Selector::parse(&budget.spec?.selector?)?;
    let status = budget.status.unwrap_or_default();
    Some(Budget {
        selector: PodSelector::in_namespace(&object.header().namespace, Some(selector)),
        allowed: status.disruptions_allowed.unwrap_or_default().into(),
        disrupted: status.disrupted_pods.into_iter().flatten().map(|(name, _)| name.into()).collect(),
    })
}
