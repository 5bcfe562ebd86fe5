//! The compiled snapshot of all policies, bindings and webhook configurations.

use std::{collections::BTreeMap, sync::Arc};

use api::Object;

use super::webhooks::Hook;
use crate::admission::Change;

/// The API group of the configurations.
pub(crate) const GROUP: &str = "admissionregistration.k8s.io";
/// The resources that configure dynamic admission.
pub(crate) const RESOURCES: [&str; 6] = [
    "mutatingwebhookconfigurations",
    "validatingwebhookconfigurations",
    "mutatingadmissionpolicies",
    "validatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "validatingadmissionpolicybindings",
];

/// Everything that is in force, in the order in which it runs.
pub(crate) struct Hooks {
    pub(super) mutating_webhooks: Vec<Arc<Hook>>,
    pub(super) validating_webhooks: Vec<Arc<Hook>>,
}

impl Hooks {
    /// False if certainly no rule matches.
    pub(super) fn may_match(&self, change: &Change<'_>) -> bool {
        self.mutating_webhooks.iter().chain(&self.validating_webhooks).any(|hook| hook.matcher.may_match(change))
    }
}

/// The configurations by name, each compiled when it changes.
#[derive(Default)]
pub(crate) struct Configurations {
    /// Mutating, then validating.
    webhooks: [BTreeMap<String, Vec<Arc<Hook>>>; 2],
}

impl Configurations {
    /// Adds or replaces an object of the resource at `index` in [`RESOURCES`].
    pub(crate) fn insert(&mut self, index: usize, object: &Object) {
        if let Some(webhooks) = self.webhooks.get_mut(index) {
            let hooks = object.body.items_at("webhooks").iter();
            let hooks = hooks.map(|webhook| Arc::new(Hook::new(object.name(), webhook)));
            webhooks.insert(object.name().to_owned(), hooks.collect());
        }
    }

    /// Removes the objects of a resource whose name `keep` rejects.
    pub(crate) fn retain(&mut self, index: usize, keep: &dyn Fn(&str) -> bool) {
        if let Some(webhooks) = self.webhooks.get_mut(index) {
            webhooks.retain(|name, _| keep(name));
        }
    }

    /// The snapshot of what there is now.
    pub(crate) fn hooks(&self) -> Hooks {
        let [mutating_webhooks, validating_webhooks] =
            self.webhooks.each_ref().map(|webhooks| webhooks.values().flatten().cloned().collect());
        Hooks { mutating_webhooks, validating_webhooks }
    }
}
