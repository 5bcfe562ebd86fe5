//! Projections of the objects of dynamic resource allocation.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;
use apimachinery::quantity::Quantity;
use apimachinery::stored::StoredObject;
use cel::device::{Attribute, Device as Description};
use client::matching::term_matches;
use client::resource_claims::FINALIZER;
use client::{Key, decoders};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1::{
    self as resource, AllocatedDeviceStatus, AllocationResult, CapacityRequirements, DeviceClaimConfiguration,
    DeviceClassConfiguration, DeviceConstraint, DeviceRequestAllocationResult, DeviceSelector, DeviceTaint,
    DeviceTaintRuleSpec, DeviceToleration, ResourceClaimConsumerReference,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;

use super::{NodeFacts, decode};

/// Amounts of a device's capacities, by name.
pub(crate) type Amounts = BTreeMap<String, Quantity>;
/// Amounts of a pool's counters in billionths, by `set/counter`.
pub(crate) type Counters = Vec<(String, i128)>;

/// A DeviceClass.
#[derive(Debug, PartialEq)]
pub(crate) struct DeviceClass {
    pub(crate) created: Option<Timestamp>,
    pub(crate) selectors: Vec<String>,
    pub(crate) config: Vec<DeviceClassConfiguration>,
    pub(crate) extended_resource: Option<String>,
}

/// A ResourceSlice.
#[derive(Debug)]
pub(crate) struct Slice {
    pub(crate) driver: String,
    pub(crate) pool: String,
    pub(crate) generation: i64,
    /// How many slices the pool has in this generation.
    pub(crate) count: usize,
    /// Empty unless the whole slice is on one node.
    pub(crate) node: String,
    pub(crate) devices: Vec<Device>,
    pub(crate) counters: Counters,
    pub(crate) skipped_operations: Option<Vec<String>>,
}

#[derive(Debug)]
pub(crate) struct Device {
    /// `driver/pool/name`.
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) reach: Reach,
    pub(crate) description: Description,
    pub(crate) capacity: BTreeMap<String, Capacity>,
    /// What it takes of its pool's counters while it is allocated.
    pub(crate) counters: Counters,
    pub(crate) taints: Vec<DeviceTaint>,
    pub(crate) binds_to_node: bool,
    pub(crate) binding_conditions: Option<Vec<String>>,
    pub(crate) failure_conditions: Option<Vec<String>>,
}

/// The nodes that can use a device.
#[derive(Clone, Debug)]
pub(crate) enum Reach {
    Node(String),
    Selected(Arc<NodeSelector>),
    Everywhere,
}

/// One capacity of a device, with its policy for requests.
#[derive(Debug)]
pub(crate) struct Capacity {
    pub(crate) value: Quantity,
    default: Option<Quantity>,
    valid_values: Vec<Quantity>,
    min: Option<Quantity>,
    max: Option<Quantity>,
    step: Option<Quantity>,
}

/// A ResourceClaim.
#[derive(Debug)]
pub(crate) struct ResourceClaim {
    pub(crate) key: Key,
    pub(crate) uid: Box<str>,
    pub(crate) revision: i64,
    pub(crate) deleting: bool,
    /// The uid of its controller.
    pub(crate) owner: Option<Box<str>>,
    pub(crate) finalizers: Vec<String>,
    pub(crate) spec: ClaimSpec,
    pub(crate) allocation: Option<Allocation>,
    pub(crate) consumers: Vec<ResourceClaimConsumerReference>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClaimSpec {
    /// The alternatives of each request, the preferred one first.
    pub(crate) requests: Vec<Vec<Request>>,
    pub(crate) constraints: Vec<DeviceConstraint>,
    pub(crate) config: Vec<DeviceClaimConfiguration>,
}

/// A request for devices, or one alternative of one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Request {
    /// `request`, or `request/alternative`.
    pub(crate) name: String,
    pub(crate) class: String,
    pub(crate) selectors: Vec<String>,
    /// `None` asks for all that match.
    pub(crate) count: Option<usize>,
    pub(crate) admin: bool,
    pub(crate) tolerations: Option<Vec<DeviceToleration>>,
    pub(crate) capacity: Amounts,
}

#[derive(Debug)]
pub(crate) struct Allocation {
    pub(crate) grants: Vec<Grant>,
    /// `None` for all nodes.
    pub(crate) nodes: Option<NodeSelector>,
    pub(crate) readiness: Readiness,
}

/// A device that a claim keeps from others.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Grant {
    pub(crate) device: String,
    /// What it takes of a device that is shared.
    pub(crate) share: Option<Amounts>,
}

/// What the drivers have said about the binding conditions of a claim's devices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    Pending,
    Failed(String),
}

impl Slice {
    pub(crate) fn pool_id(&self) -> String {
        format!("{}/{}", self.driver, self.pool)
    }
}

impl Device {
    pub(crate) fn is_shareable(&self) -> bool {
        self.description.allow_multiple_allocations
    }
}

impl Reach {
    fn of(node: Option<String>, selector: Option<NodeSelector>) -> Option<Self> {
        node.map(Self::Node).or_else(|| selector.map(|selector| Self::Selected(Arc::new(selector))))
    }

    pub(crate) fn includes(&self, node: &NodeFacts) -> bool {
        match self {
            Self::Node(name) => **name == *node.name,
            Self::Selected(selector) => selects(selector, node),
            Self::Everywhere => true,
        }
    }
}

fn selects(selector: &NodeSelector, node: &NodeFacts) -> bool {
    selector.node_selector_terms.iter().any(|term| term_matches(term, &node.name, &node.labels))
}

impl Capacity {
    fn new(capacity: &resource::DeviceCapacity) -> Self {
        let policy = capacity.request_policy.as_ref();
        let range = policy.and_then(|policy| policy.valid_range.as_ref());
        Self {
            value: quantity(&capacity.value),
            default: policy.and_then(|policy| policy.default.as_ref()).map(quantity),
            valid_values: policy.iter().flat_map(|policy| policy.valid_values.iter().flatten()).map(quantity).collect(),
            min: range.map(|range| quantity(&range.min)),
            max: range.and_then(|range| range.max.as_ref()).map(quantity),
            step: range.and_then(|range| range.step.as_ref()).map(quantity).filter(|step| !step.is_zero()),
        }
    }

    /// What a request takes, rounded up as the policy says; `None` if the policy or the device does not allow it.
    pub(crate) fn taken_by(&self, requested: Option<Quantity>) -> Option<Quantity> {
        let taken = match (requested, self.min) {
            (None, _) => self.default.unwrap_or(self.value),
            (Some(requested), Some(min)) => {
                let rounded = match self.step.map(|step| step.nano_value()) {
                    Some(step) if requested > min => {
                        let steps = (requested.nano_value() - min.nano_value() + step - 1) / step;
                        from_nanos(min.nano_value() + steps * step)
                    }
                    _ => requested.max(min),
                };
                self.max.is_none_or(|max| rounded <= max).then_some(rounded)?
            }
            (Some(requested), None) if self.valid_values.is_empty() => requested,
            (Some(requested), None) => self.valid_values.iter().copied().filter(|valid| *valid >= requested).min()?,
        };
        (taken <= self.value).then_some(taken)
    }
}

impl ResourceClaim {
    pub(crate) fn is_reserved_for(&self, pod: &str) -> bool {
        self.consumers.iter().any(|consumer| consumer.uid == pod)
    }

    pub(crate) fn is_protected(&self) -> bool {
        self.finalizers.iter().any(|finalizer| finalizer == FINALIZER)
    }

    pub(crate) fn grants(&self) -> &[Grant] {
        self.allocation.as_ref().map_or(&[], |allocation| &allocation.grants)
    }
}

impl Request {
    /// Whether a constraint or a configuration for these requests is for this one. None stands for all.
    pub(crate) fn is_among(&self, requests: Option<&[String]>) -> bool {
        let parent = self.name.split_once('/').map(|(parent, _)| parent);
        let names = requests.unwrap_or_default();
        names.is_empty() || names.iter().any(|name| *name == self.name || Some(name.as_str()) == parent)
    }
}

impl Allocation {
    pub(crate) fn is_reachable_from(&self, node: &NodeFacts) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| selects(nodes, node))
    }
}

/// A negative amount would give capacity to others, so it counts as none.
fn quantity(text: &Text) -> Quantity {
    text.0.parse::<Quantity>().unwrap_or_default().max(Quantity::ZERO)
}

fn from_nanos(nanos: i128) -> Quantity {
    const UNIT: i128 = 1_000_000_000;
    match i64::try_from(nanos / UNIT) {
        Ok(units) if nanos % UNIT == 0 => Quantity::from_bytes(units),
        _ => format!("{nanos}n").parse().unwrap_or(Quantity::from_units(i64::MAX)),
    }
}

fn amounts(texts: Option<&BTreeMap<String, Text>>) -> Amounts {
    texts.into_iter().flatten().map(|(name, text)| (name.clone(), quantity(text))).collect_map()
}

fn expressions(selectors: Option<Vec<DeviceSelector>>) -> Vec<String> {
    selectors.into_iter().flatten().filter_map(|selector| Some(selector.cel?.expression)).collect()
}

fn counters(set: &str, counters: &BTreeMap<String, resource::Counter>) -> Counters {
    counters.iter().map(|(name, counter)| (format!("{set}/{name}"), quantity(&counter.value).nano_value())).collect()
}

pub(crate) fn class(object: &StoredObject) -> Option<Arc<DeviceClass>> {
    let class = decode(object, decoders::device_class)?;
    let spec = class.spec.unwrap_or_default();
    Some(Arc::new(DeviceClass {
        created: class.metadata.creation_timestamp.map(|time| time.0),
        selectors: expressions(spec.selectors),
        config: spec.config.unwrap_or_default(),
        extended_resource: spec.extended_resource_name,
    }))
}

pub(crate) fn rule(object: &StoredObject) -> Option<Arc<DeviceTaintRuleSpec>> {
    Some(Arc::new(decode(object, decoders::device_taint_rule)?.spec))
}

pub(crate) fn slice(object: &StoredObject) -> Option<Arc<Slice>> {
    let spec = decode(object, decoders::resource_slice)?.spec;
    let reach = Reach::of(spec.node_name.clone(), spec.node_selector).unwrap_or(Reach::Everywhere);
    let devices = spec.devices.into_iter().flatten().map(|one| device(one, &spec.driver, &spec.pool.name, &reach));
    let devices = devices.collect();
    Some(Arc::new(Slice {
        devices,
        counters: spec.shared_counters.iter().flatten().flat_map(|set| counters(&set.name, &set.counters)).collect(),
        driver: spec.driver,
        pool: spec.pool.name,
        generation: spec.pool.generation,
        count: usize::try_from(spec.pool.resource_slice_count).unwrap_or_default(),
        node: spec.node_name.unwrap_or_default(),
        skipped_operations: spec.skip_node_operations,
    }))
}

fn device(device: resource::Device, driver: &str, pool: &str, of_slice: &Reach) -> Device {
    let qualified = |name: &str| if name.contains('/') { name.to_owned() } else { format!("{driver}/{name}") };
    let capacity = device.capacity.unwrap_or_default();
    let attributes = device.attributes.into_iter().flatten();
    let consumed = device.consumes_counters.unwrap_or_default();
    Device {
        id: format!("{driver}/{pool}/{}", device.name),
        name: device.name,
        reach: Reach::of(device.node_name, device.node_selector).unwrap_or_else(|| of_slice.clone()),
        description: Description {
            driver: driver.to_owned(),
            allow_multiple_allocations: device.allow_multiple_allocations == Some(true),
            attributes: attributes.map(|(name, value)| (qualified(&name), attribute(value))).collect_map(),
            capacity: capacity.iter().map(|(name, capacity)| (qualified(name), capacity.value.0.clone())).collect_map(),
        },
        capacity: capacity.iter().map(|(name, capacity)| (name.clone(), Capacity::new(capacity))).collect_map(),
        counters: consumed.iter().flat_map(|set| counters(&set.counter_set, &set.counters)).collect(),
        taints: device.taints.unwrap_or_default(),
        binds_to_node: device.binds_to_node == Some(true),
        binding_conditions: device.binding_conditions,
        failure_conditions: device.binding_failure_conditions,
    }
}

fn attribute(value: resource::DeviceAttribute) -> Attribute {
    let mut items: Vec<Attribute> = value.ints.into_iter().flatten().map(Attribute::Int).collect();
    items.extend(value.bools.into_iter().flatten().map(Attribute::Bool));
    items.extend(value.strings.into_iter().flatten().map(Attribute::String));
    items.extend(value.versions.into_iter().flatten().map(Attribute::Version));
    let single = value.int.map(Attribute::Int).or(value.bool.map(Attribute::Bool));
    let single = single.or(value.string.map(Attribute::String)).or(value.version.map(Attribute::Version));
    single.unwrap_or(Attribute::List(items))
}

pub(crate) fn claim(object: &StoredObject) -> Option<Arc<ResourceClaim>> {
    let (claim, header) = (decode(object, decoders::resource_claim)?, object.header());
    let devices = claim.spec.and_then(|spec| spec.devices).unwrap_or_default();
    let status = claim.status.unwrap_or_default();
    let reports = status.devices.unwrap_or_default();
    Some(Arc::new(ResourceClaim {
        key: Key::of(object),
        uid: header.uid.clone(),
        revision: object.revision(),
        deleting: header.deleting,
        owner: header.owner_references.iter().find(|owner| owner.controller).map(|owner| owner.uid.clone()),
        finalizers: claim.metadata.finalizers.unwrap_or_default(),
        spec: ClaimSpec {
            requests: devices.requests.into_iter().flatten().map(alternatives).collect(),
            constraints: devices.constraints.unwrap_or_default(),
            config: devices.config.unwrap_or_default(),
        },
        allocation: status.allocation.map(|allocation| Allocation {
            grants: grants(&allocation),
            readiness: readiness(&allocation, &reports),
            nodes: allocation.node_selector,
        }),
        consumers: status.reserved_for.unwrap_or_default(),
    }))
}

fn alternatives(request: resource::DeviceRequest) -> Vec<Request> {
    // Far more than a claim can get, and small enough to be added up.
    let count = |mode: Option<&str>, count: Option<i64>| {
        (mode != Some("All")).then(|| usize::from(u16::try_from(count.unwrap_or(1)).unwrap_or(u16::MAX)))
    };
    let capacity = |wanted: Option<CapacityRequirements>| amounts(wanted.and_then(|wanted| wanted.requests).as_ref());
    let name = request.name;
    let exactly = request.exactly.map(|exactly| Request {
        name: name.clone(),
        class: exactly.device_class_name,
        selectors: expressions(exactly.selectors),
        count: count(exactly.allocation_mode.as_deref(), exactly.count),
        admin: exactly.admin_access == Some(true),
        tolerations: exactly.tolerations,
        capacity: capacity(exactly.capacity),
    });
    let others = request.first_available.into_iter().flatten().map(|other| Request {
        name: format!("{name}/{}", other.name),
        class: other.device_class_name,
        selectors: expressions(other.selectors),
        count: count(other.allocation_mode.as_deref(), other.count),
        admin: false,
        tolerations: other.tolerations,
        capacity: capacity(other.capacity),
    });
    exactly.into_iter().chain(others).collect()
}

fn results(allocation: &AllocationResult) -> &[DeviceRequestAllocationResult] {
    allocation.devices.as_ref().and_then(|devices| devices.results.as_deref()).unwrap_or_default()
}

/// Admin access keeps a device from nobody.
pub(crate) fn grants(allocation: &AllocationResult) -> Vec<Grant> {
    let kept = results(allocation).iter().filter(|result| result.admin_access != Some(true));
    let grants = kept.map(|result| Grant {
        device: format!("{}/{}/{}", result.driver, result.pool, result.device),
        share: result.share_id.is_some().then(|| amounts(result.consumed_capacity.as_ref())),
    });
    grants.collect()
}

fn readiness(allocation: &AllocationResult, reports: &[AllocatedDeviceStatus]) -> Readiness {
    let mut readiness = Readiness::Ready;
    for result in results(allocation) {
        let report = reports.iter().find(|report| {
            (&report.driver, &report.pool, &report.device) == (&result.driver, &result.pool, &result.device)
                && (report.share_id.is_none() || report.share_id == result.share_id)
        });
        let conditions = report.and_then(|report| report.conditions.as_deref()).unwrap_or_default();
        let holding = |name: &String| conditions.iter().find(|it| it.type_ == *name && it.status == "True");
        if let Some(failure) = result.binding_failure_conditions.iter().flatten().find_map(holding) {
            return Readiness::Failed(format!(
                "device {} reports {}: {}",
                result.device, failure.type_, failure.message
            ));
        }
        if result.binding_conditions.iter().flatten().any(|name| holding(name).is_none()) {
            readiness = Readiness::Pending;
        }
    }
    readiness
}
