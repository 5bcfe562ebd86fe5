//! The admission chain: mutating and validating plugins.
//!
//! Each plugin is one file with upstream's name, and [`mutate`] and [`validate`] run them in upstream's order. Plugins
//! read the local replica, and use a read barrier only before they reject. Policies and webhooks are in [`dynamic`].
//! A plugin that cannot read an object returns the error, and so refuses the request.

use std::sync::Arc;

use api::{
    kind::Kind,
    status::{Grouped, Status},
};
use apimachinery::{Object, stored::StoredObject, validation::Errors};

use crate::{
    access::{authentication::service_account::TokenKeys, authorization::Attributes},
    config::Config,
    error::{Error, Result},
    registry::storage::Storage,
    request::user::UserInfo,
    response::warnings::Warnings,
};

pub(crate) mod certificates;
mod cluster_dns;
mod default_class;
pub(crate) mod default_ingress_class;
pub(crate) mod default_storage_class;
pub(crate) mod default_toleration_seconds;
mod deny_service_external_ips;
mod device_admin_access;
pub(crate) mod device_taint;
pub(crate) mod dynamic;
mod external_ips;
mod fence;
mod ingress_hosts;
mod kontiki_keys;
mod kontiki_kinds;
pub(crate) mod limit_ranger;
pub(crate) mod namespace_lifecycle;
mod no_effect;
mod node_network;
pub(crate) mod node_restriction;
pub(crate) mod persistent_volume_claim_resize;
mod pod_resize;
pub(crate) mod pod_security;
pub(crate) mod pod_topology_labels;
mod policy_params;
pub(crate) mod priority;
mod proxy_class;
pub(crate) mod quota;
mod resource_claim_status;
pub(crate) mod resource_quota;
pub(crate) mod role_escalation;
pub(crate) mod runtime_class;
pub(crate) mod service_account;
mod service_account_token;
pub(crate) mod service_address;
mod shared_volumes;
mod storage_object_in_use;
mod taint_nodes_by_condition;
pub(crate) mod webhook;

/// What is done to the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// It is new.
    Create,
    /// It changes.
    Update,
    /// It goes.
    Delete,
    /// A stream is opened to it. Only dynamic admission sees this.
    Connect,
}

impl Operation {
    /// The name in rules and AdmissionReviews.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// The circumstances of a change.
#[derive(Clone, Copy)]
pub(crate) struct Change<'a> {
    /// Where objects are.
    pub storage: &'a Storage,
    /// How the server is set up.
    pub config: &'a Config,
    /// Who may do what.
    pub authorizer: &'a crate::access::authorization::Authorizer,
    /// Signs tokens.
    pub keys: &'a TokenKeys,
    /// Calls admission webhooks.
    pub webhooks: &'a webhook::Webhooks,
    /// Counts failed validations.
    pub policy_metrics: &'a dynamic::policy_metrics::PolicyMetrics,
    /// Calls conversion webhooks.
    pub conversions: &'a crate::remote::conversion::Conversions,
    /// Who asks.
    pub user: &'a Arc<UserInfo>,
    /// The resource.
    pub kind: &'static Kind,
    /// The part of the object that is written, empty for all of it.
    pub subresource: &'a str,
    /// The object's namespace; empty for cluster-scoped objects.
    pub namespace: &'a str,
    /// The object's name; empty when it is still to be generated.
    pub name: &'a str,
    /// The name for which the request was authorized. It is empty for a POST to a collection.
    pub authorized_name: &'a str,
    /// What is done.
    pub operation: Operation,
    /// The object as it was.
    pub old: Option<&'a Object>,
    /// What the client is told beside the answer.
    pub warnings: &'a Warnings,
    /// What the audit log records beside the request.
    pub annotations: &'a crate::request::annotations::Annotations,
}

impl Change<'_> {
    /// True when the whole object of this resource is created, changed or deleted.
    pub(crate) fn is(&self, group: &str, plural: &str) -> bool {
        // An old version of another group is no way around a rule.
        let kind = self.kind.storage();
        self.subresource.is_empty() && kind.group == group && kind.plural == plural
    }

    /// True when an object of this resource is created.
    fn creates(&self, group: &str, plural: &str) -> bool {
        self.operation == Operation::Create && self.is(group, plural)
    }

    /// True when a part of an object of the core group is written.
    pub(crate) fn is_part(&self, plural: &str, subresource: &str) -> bool {
        self.subresource == subresource && self.kind.group.is_empty() && self.kind.plural == plural
    }

    /// Whether the caller has a verb on an object. An empty namespace is the whole cluster.
    fn allows(&self, verb: &str, group: &str, resource: &str, namespace: &str, name: &str) -> bool {
        let request = Attributes { verb, is_resource: true, group, namespace, resource, name, ..Attributes::default() };
        self.authorizer.allows(self.user, &request)
    }

    /// A 403 for the object with this name.
    fn forbidden(&self, name: &str, why: &str) -> Error {
        Status::forbidden(self.kind.resource(), name, why).into()
    }

    /// A namespace, or a 404. Absence is believed only after a barrier.
    async fn require_namespace(&self, name: &str) -> Result<Arc<StoredObject>> {
        if let Some(namespace) = self.storage.local_namespace(name)? {
            return Ok(namespace);
        }
        self.storage.barrier().await?;
        Ok(self
            .storage
            .local_namespace(name)?
            .ok_or_else(|| Status::not_found(Grouped::new("", "namespaces"), name))?)
    }

    /// Refuses the object as invalid if there are errors.
    fn refuse_invalid(&self, object: &Object, errors: &Errors) -> Result<()> {
        if errors.is_empty() {
            return Ok(());
        }
        Err(Status::invalid(self.kind.grouped_kind(), object.name(), errors).into())
    }

    /// A stored object; absence is believed only after a barrier.
    pub(crate) async fn find(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<StoredObject>> {
        let read = || self.storage.lookup(group, plural, namespace, name);
        if let Some(found) = read()? {
            return Ok(Some(found));
        }
        self.storage.barrier().await?;
        read()
    }
}

/// Plugins that may change the object. They run again if a policy or webhook changes it.
pub(crate) async fn mutate(change: &Change<'_>, object: &mut Object) -> Result<()> {
    namespace_lifecycle::admit(change).await?;
    limit_ranger::mutate(change, object)?;
    if change.config.admission.runs("ServiceAccount") {
        service_account::admit(change, object).await?;
    }
    node_restriction::admit(change, Some(object))?;
    node_network::pod_cidrs(change, object).await?;
    if change.config.admission.runs("TaintNodesByCondition") {
        taint_nodes_by_condition::admit(change, object);
    }
    priority::admit(change, object).await?;
    default_toleration_seconds::admit(change, object);
    default_storage_class::admit(change, object)?;
    if change.config.admission.runs("StorageObjectInUseProtection") {
        storage_object_in_use::admit(change, object);
    }
    runtime_class::admit(change, object).await?;
    default_ingress_class::admit(change, object)?;
    pod_topology_labels::admit(change, object);
    Ok(())
}

/// What the server fills in after all mutating admission, so that no policy or webhook can forge or preempt it.
pub(crate) async fn complete(change: &Change<'_>, object: &mut Object) -> Result<()> {
    if !change.config.admission.is_standalone() {
        service_account_token::admit(change, object).await?;
    }
    certificates::mutate(change, object);
    device_taint::admit(change, object);
    service_address::admit(change, object)
}

/// Plugins that look at the object as it is about to be stored.
pub(crate) async fn validate(change: &Change<'_>, object: &Object) -> Result<()> {
    limit_ranger::validate(change, object)?;
    if change.config.admission.runs("ServiceAccount") {
        service_account::limit_secrets(change, object).await?;
    }
    pod_security::admit(change, object)?;
    shared_volumes::admit(change, object)?;
    priority::validate(change, object)?;
    persistent_volume_claim_resize::admit(change, object).await?;
    device_admin_access::admit(change, object).await?;
    resource_claim_status::admit(change, object)?;
    certificates::validate(change, object)?;
    deny_service_external_ips::admit(change, object)?;
    service_address::ranges::admit(change, object)?;
    pod_resize::admit(change, object).await?;
    role_escalation::admit(change, object).await?;
    policy_params::admit(change, object).await?;
    if !change.config.admission.is_standalone() {
        external_ips::admit(change, object).await?;
        fence::admit(change, object)?;
        node_network::admit(change, object).await?;
        kontiki_kinds::admit(change, object).await?;
        proxy_class::admit(change, object)?;
        no_effect::warn(change, object);
        cluster_dns::warn(change, object);
        ingress_hosts::warn(change, object);
        kontiki_keys::warn(change, object);
    }
    // Comes last, for it books what is written.
    resource_quota::constraints(change, object)
}

/// Plugins that look at a deletion.
pub(crate) async fn delete(change: &Change<'_>) -> Result<()> {
    namespace_lifecycle::admit(change).await?;
    kontiki_kinds::warn_of_deletion(change);
    proxy_class::guard_deletion(change)?;
    node_restriction::admit(change, None)
}
