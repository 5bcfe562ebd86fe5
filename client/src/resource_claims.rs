//! What the scheduler and the controllers must agree on in dynamic resource allocation.

use k8s_openapi::api::core::v1::{PodResourceClaim, PodStatus};
use k8s_openapi::api::resource::v1::{
    DeviceTaint, DeviceTaintRuleSpec, DeviceToleration, ResourceClaimConsumerReference,
};

use crate::source::Resource;

const GROUP: &str = "resource.k8s.io";
/// resource.k8s.io/v1
pub const DEVICE_CLASSES: Resource = Resource::new(GROUP, "v1", "deviceclasses");
/// resource.k8s.io/v1
pub const DEVICE_TAINT_RULES: Resource = Resource::new(GROUP, "v1", "devicetaintrules");
/// resource.k8s.io/v1
pub const RESOURCE_CLAIMS: Resource = Resource::new(GROUP, "v1", "resourceclaims");
/// resource.k8s.io/v1
pub const RESOURCE_CLAIM_TEMPLATES: Resource = Resource::new(GROUP, "v1", "resourceclaimtemplates");
/// resource.k8s.io/v1
pub const RESOURCE_SLICES: Resource = Resource::new(GROUP, "v1", "resourceslices");

/// On a claim that the scheduler has allocated. Only such a claim is deallocated when its last pod ends.
pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The most pods that share a claim.
pub const CONSUMERS_MAX: usize = 256;

/// What an entry of a pod's `resourceClaims` stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodClaim {
    /// A claim that the pod names itself.
    Named(String),
    /// A claim from a template, which the pod must own.
    Generated(String),
    /// The template from which no claim has been made yet.
    Awaited(String),
}

impl PodClaim {
    /// `None` if the pod's status says that the entry needs no claim.
    pub fn of(entry: &PodResourceClaim, status: Option<&PodStatus>) -> Option<Self> {
        if let Some(name) = &entry.resource_claim_name {
            return Some(Self::Named(name.clone()));
        }
        let mut known = status.and_then(|status| status.resource_claim_statuses.as_ref()).into_iter().flatten();
        match known.find(|known| known.name == entry.name) {
            Some(known) => known.resource_claim_name.clone().map(Self::Generated),
            None => entry.resource_claim_template_name.clone().map(Self::Awaited),
        }
    }
}

/// The names that a claim made for a pod may get, the preferred one first. They are the same on every master, so a write that is
/// repeated makes no second claim.
pub fn generated_names(pod: &str, uid: &str, purpose: &str) -> [String; 4] {
    let base = format!("{pod}-{purpose}-");
    [0_u8, 1, 2, 3].map(|attempt| {
        // FNV-1a
        let bytes = uid.bytes().chain([attempt]).chain(purpose.bytes());
        let hash = bytes
            .fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
        apimachinery::names::generate(&base, hash)
    })
}

/// A pod as an entry of a claim's `reservedFor`.
pub fn consumer(pod: &str, uid: &str) -> ResourceClaimConsumerReference {
    ResourceClaimConsumerReference {
        api_group: None,
        resource: "pods".to_owned(),
        name: pod.to_owned(),
        uid: uid.to_owned(),
    }
}

/// An empty key stands for every key, and an empty effect for every effect.
pub fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    let covers = |own: &Option<String>, other: &str| own.as_deref().is_none_or(|own| own.is_empty() || own == other);
    covers(&toleration.effect, &taint.effect)
        && covers(&toleration.key, &taint.key)
        && (toleration.operator.as_deref() == Some("Exists")
            || toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default())
}

/// Whether a rule taints a device. One without a selector taints none.
pub fn rule_selects(rule: &DeviceTaintRuleSpec, driver: &str, pool: &str, device: &str) -> bool {
    let allows = |wanted: &Option<String>, name: &str| wanted.as_deref().is_none_or(|wanted| wanted == name);
    rule.device_selector.as_ref().is_some_and(|selector| {
        allows(&selector.driver, driver) && allows(&selector.pool, pool) && allows(&selector.device, device)
    })
}
