//! The pods that use a claim, and the workloads whose pods would.

use apimachinery::view::apps::v1::StatefulSet;
use apimachinery::view::batch::v1::CronJob;
use apimachinery::view::core::v1::Pod;
use apimachinery::view::{self, Unstructured, View as _};
use k8s_openapi::api::core::v1::PodSpec;
use serde::Deserialize as _;
use serde_json::Value;

use crate::Resource;

/// The workloads whose pods may not exist at the moment.
pub const WORKLOADS: [Resource; 3] = [
    Resource::new("apps", "v1", "statefulsets"),
    Resource::new("apps", "v1", "deployments"),
    Resource::new("batch", "v1", "cronjobs"),
];

/// A pod that uses a claim, or one that a workload would create.
#[derive(Clone, Debug)]
pub struct User {
    /// The object's kind and name.
    pub name: String,
    /// The pod's specification. It has a node only if a workload's template names one.
    pub spec: PodSpec,
    /// The names of the pod's claims, without the ephemeral ones.
    pub claims: Vec<String>,
    /// Whether the workload has enough replicas to create the pod.
    pub is_expected: bool,
}

impl User {
    /// `None` unless this unfinished pod, or a pod of this one of [`WORKLOADS`], uses the claim of that name.
    pub fn of(object: &Value, claim: &str) -> Option<Self> {
        let name = Some(view::metadata(object).name()).filter(|name| !name.is_empty())?;
        let spec = StatefulSet::like(object).spec();
        let template =
            spec.template().present().or(CronJob::like(object).spec().job_template().spec().template().present());
        if matches!(Pod::like(object).status().phase(), "Succeeded" | "Failed") {
            return None;
        }
        let pod = template.map_or(Pod::like(object).spec(), |template| template.spec());
        let mut pod = PodSpec::deserialize(pod.as_json()?).ok()?;
        pod.node_name.take_if(|_| template.is_none());
        let sources = pod.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
        let mut claims = Vec::from_iter(sources.map(|source| source.claim_name.clone()));
        let templates = spec.volume_claim_templates().iter().map(|template| template.metadata().name());
        let prefixes = Vec::from_iter(templates.filter(|it| !it.is_empty()).map(|it| format!("{it}-{name}-")));
        let first = u64::try_from(spec.ordinals().start()).unwrap_or(0);
        let ordinal =
            prefixes.iter().find_map(|prefix| claim.strip_prefix(prefix)?.parse::<u64>().ok()).unwrap_or(first);
        claims.extend(prefixes.iter().map(|prefix| format!("{prefix}{ordinal}")));
        let replicas = u64::try_from(spec.replicas().unwrap_or(0)).unwrap_or(0);
        let is_expected = (first..first.saturating_add(replicas)).contains(&ordinal);
        let name = format!("{} {name}", Unstructured::of(object).kind());
        claims.iter().any(|it| it == claim).then_some(Self { name, spec: pod, claims, is_expected })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stateful_set_uses_the_claims_of_one_ordinal_together() {
        let templates = json!([{"metadata": {"name": "data"}}, {"metadata": {"name": "log"}}]);
        let spec = json!({"replicas": 2, "template": {"spec": {"containers": []}}, "volumeClaimTemplates": templates});
        let set = json!({"kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec});
        let user = User::of(&set, "log-db-1").unwrap();
        assert_eq!((user.claims.join(" ").as_str(), user.is_expected), ("data-db-1 log-db-1", true));
        assert!(!User::of(&set, "log-db-2").unwrap().is_expected);
        assert!(User::of(&set, "log-db-other-0").is_none() && User::of(&set, "log-db-01").is_none());
    }
}
