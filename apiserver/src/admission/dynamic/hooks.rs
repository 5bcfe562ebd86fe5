//! The compiled snapshot of all policies, bindings and webhook configurations.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use apimachinery::{
    Object,
    view::{View as _, admissionregistration::v1::MutatingWebhookConfiguration},
};

use super::{
    mutating_policy::Mutations,
    policy::{Binding, Bound, Policy},
    validating_policy::Validations,
    webhooks::Hook,
};
use crate::{admission::Change, error::Result, registry::storage::cannot_read};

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
    pub(super) mutating_policies: Vec<Bound<Mutations>>,
    pub(super) mutating_webhooks: Vec<Arc<Hook>>,
    pub(super) validating_policies: Vec<Bound<Validations>>,
    pub(super) validating_webhooks: Vec<Arc<Hook>>,
    /// The resource and name of each configuration that could not be read.
    unreadable: BTreeSet<(&'static str, String)>,
}

impl Hooks {
    /// Fails for as long as a configuration is unreadable, because it may forbid the change. Nodes still renew their Leases.
    pub(super) fn check_complete(&self, change: &Change<'_>) -> Result<()> {
        if change.is("coordination.k8s.io", "leases") && change.user.node_name().is_some() {
            return Ok(());
        }
        for (plural, name) in &self.unreadable {
            if let Some(stored) = change.storage.lookup(GROUP, plural, "", name)?
                && let Some(kind) = api::kind::lookup(GROUP, "v1", plural)
            {
                stored.to_object(kind.ty).map_err(|error| cannot_read(&format!("{plural}/{name}"), &error))?;
            }
        }
        Ok(())
    }

    /// False if certainly no rule matches.
    pub(super) fn may_match(&self, change: &Change<'_>) -> bool {
        self.mutating_webhooks.iter().chain(&self.validating_webhooks).any(|hook| hook.matcher.may_match(change))
            || self.mutating_policies.iter().any(|bound| bound.policy.common.matcher.may_match(change))
            || self.validating_policies.iter().any(|bound| bound.policy.common.matcher.may_match(change))
    }
}

/// The configurations by name, each compiled when it changes.
#[derive(Default)]
pub(crate) struct Configurations {
    mutating_webhooks: BTreeMap<String, Vec<Arc<Hook>>>,
    validating_webhooks: BTreeMap<String, Vec<Arc<Hook>>>,
    mutating_policies: BTreeMap<String, Arc<Policy<Mutations>>>,
    validating_policies: BTreeMap<String, Arc<Policy<Validations>>>,
    mutating_bindings: BTreeMap<String, Arc<Binding>>,
    validating_bindings: BTreeMap<String, Arc<Binding>>,
    unreadable: BTreeSet<(&'static str, String)>,
}

impl Configurations {
    /// Adds or replaces an object of the resource at `index` in [`RESOURCES`].
    pub(crate) fn insert(&mut self, index: usize, object: &Object) {
        let name = object.name().to_owned();
        self.unreadable.remove(&(RESOURCES[index], name.clone()));
        let webhooks = || -> Vec<Arc<Hook>> {
            // A validating webhook has the same fields, except for `reinvocationPolicy`.
            let webhooks = MutatingWebhookConfiguration::like(object).webhooks();
            webhooks.iter().map(|webhook| Arc::new(Hook::new(object.name(), webhook))).collect()
        };
        match index {
            0 => drop(self.mutating_webhooks.insert(name, webhooks())),
            1 => drop(self.validating_webhooks.insert(name, webhooks())),
            2 => drop(self.mutating_policies.insert(name, Arc::new(Policy::new(object)))),
            3 => drop(self.validating_policies.insert(name, Arc::new(Policy::new(object)))),
            4 => drop(self.mutating_bindings.insert(name, Arc::new(Binding::new(object)))),
            _ => drop(self.validating_bindings.insert(name, Arc::new(Binding::new(object)))),
        }
    }

    /// Notes that an object of the resource at `index` in [`RESOURCES`] cannot be read.
    pub(crate) fn mark_unreadable(&mut self, index: usize, name: &str) {
        self.unreadable.insert((RESOURCES[index], name.to_owned()));
    }

    /// Removes the objects of the resource at `index` in [`RESOURCES`] whose name `keep` rejects.
    pub(crate) fn retain(&mut self, index: usize, keep: &dyn Fn(&str) -> bool) {
        match index {
            0 => self.mutating_webhooks.retain(|name, _| keep(name)),
            1 => self.validating_webhooks.retain(|name, _| keep(name)),
            2 => self.mutating_policies.retain(|name, _| keep(name)),
            3 => self.validating_policies.retain(|name, _| keep(name)),
            4 => self.mutating_bindings.retain(|name, _| keep(name)),
            _ => self.validating_bindings.retain(|name, _| keep(name)),
        }
    }

    /// The snapshot of what there is now.
    pub(crate) fn hooks(&self) -> Hooks {
        Hooks {
            mutating_policies: bind(&self.mutating_policies, &self.mutating_bindings),
            mutating_webhooks: self.mutating_webhooks.values().flatten().cloned().collect(),
            validating_policies: bind(&self.validating_policies, &self.validating_bindings),
            validating_webhooks: self.validating_webhooks.values().flatten().cloned().collect(),
            unreadable: self.unreadable.clone(),
        }
    }
}

/// A policy without a binding has no effect, and neither has a binding without its policy.
fn bind<T>(policies: &BTreeMap<String, Arc<Policy<T>>>, bindings: &BTreeMap<String, Arc<Binding>>) -> Vec<Bound<T>> {
    let mut bound: BTreeMap<&str, Bound<T>> = BTreeMap::new();
    for binding in bindings.values() {
        if let Some((name, policy)) = policies.get_key_value(&binding.policy) {
            let entry = bound.entry(name).or_insert_with(|| Bound { policy: policy.clone(), bindings: Vec::new() });
            entry.bindings.push(binding.clone());
        }
    }
    bound.into_values().collect()
}
