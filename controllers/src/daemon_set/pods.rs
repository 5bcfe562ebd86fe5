//! The DaemonSet controller's view of a pod.

use apimachinery::stored::Part;
use apimachinery::view::View as _;
use apimachinery::view::core::v1::PodSpec;

use crate::framework::caches::Cached;
use crate::pod_digest::{Phase, annotations};
use crate::shared::pod_control::{PodView, views};

/// Label of a pod: of which template it is.
pub(super) const REVISION_HASH: &str = "controller-revision-hash";
/// Annotation of a pod: how many pods before it have failed on its node in a row.
pub(super) const FAILURES: &str = "kontiki.io/failed-daemon-pods";

/// A pod and where it belongs.
pub struct DaemonPod<'a> {
    /// Header and digest.
    pub view: PodView<'a>,
    /// The node it is on, or is meant for; empty when that cannot be told.
    pub node: String,
    /// How many pods before it have failed there in a row.
    pub failures: u32,
}

/// The pods of cached entries.
pub(super) fn decode(entries: &[Cached]) -> Vec<DaemonPod<'_>> {
    views(entries).into_iter().map(DaemonPod::new).collect()
}

impl<'a> DaemonPod<'a> {
    fn new(view: PodView<'a>) -> Self {
        let digest = view.digest;
        let mut pod = Self { view, node: digest.node.to_string(), failures: 0 };
        // Most pods are on a node and run: these need not be read.
        if !pod.node.is_empty() && digest.phase != Phase::Failed {
            return pod;
        }
        pod.failures = annotations(view.object).and_then(|all| all.get(FAILURES)?.parse().ok()).unwrap_or(0);
        if pod.node.is_empty() {
            match view.object.decode_part(Part::Spec, PodSpec::TYPE) {
                Ok(spec) => pod.node = meant_for(PodSpec::of(&spec)).unwrap_or_default(),
                Err(error) => tracing::error!(name = %view.object.header().name, %error, "a pod could not be read"),
            }
        }
        pod
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.view.digest.deletion.is_some()
    }

    /// Whether it is of the template with this hash.
    pub(super) fn is_of(&self, hash: &str) -> bool {
        self.view.object.header().label(REVISION_HASH) == Some(hash)
    }
}

/// The node that an affinity by name leads to.
fn meant_for(spec: PodSpec<'_>) -> Option<String> {
    let required = spec.affinity().node_affinity().required_during_scheduling_ignored_during_execution();
    let mut fields = required.node_selector_terms().iter().flat_map(|term| term.match_fields());
    let named = fields.find(|field| field.key() == "metadata.name" && field.operator() == "In")?;
    named.values().first().map(str::to_owned)
}
