//! Counts the failed validations of ValidatingAdmissionPolicies, under Kubernetes' name and labels.

use std::collections::BTreeMap;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

use super::{evaluation::FailureKind, policy::Binding};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct Labels {
    enforcement_action: String,
    error_type: &'static str,
    policy: String,
    policy_binding: String,
}

/// The failed validations of one request.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<Labels, u64>);

impl Tally {
    /// `action` is one of the binding's `validationActions`, or `Allow` for an error that is ignored.
    pub(super) fn add(&mut self, binding: &Binding, action: &str, kind: FailureKind) {
        let error_type = match kind {
            FailureKind::Budget => "out_of_budget",
            FailureKind::Compilation => "compile_error",
            FailureKind::Evaluation => "invalid_error",
        };
        let (policy, policy_binding) = (binding.policy.clone(), binding.name.clone());
        let labels = Labels { enforcement_action: action.to_lowercase(), error_type, policy, policy_binding };
        *self.0.entry(labels).or_default() += 1;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The failed validations of all requests to this master.
pub(crate) struct PolicyMetrics(Family<Labels, Counter>);

impl PolicyMetrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let checks = Family::<Labels, Counter>::default();
        let help = "Validations of admission policies that were false or had an error";
        registry.register("apiserver_validating_admission_policy_check", help, checks.clone());
        Self(checks)
    }

    pub(super) fn record(&self, tally: &Tally) {
        for (labels, count) in &tally.0 {
            self.0.get_or_create(labels).inc_by(*count);
        }
    }
}
