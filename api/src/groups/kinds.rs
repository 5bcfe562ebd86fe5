//! The table of all built-in kinds that are served as resources.

use crate::{
    groups::{
        admissionregistration, apiextensions, apiregistration, apps, authentication, authorization, autoscaling, batch,
        certificates, coordination, core, discovery, events, extensions, flowcontrol, networking, node, policy, rbac,
        resource, scheduling, storage, storagemigration,
    },
    strategy::Kind,
};

mod versions;

pub use versions::groups;

/// All kinds, sorted by group, version and plural.
pub static KINDS: &[&Kind] = &[
    &core::v1::binding::KIND,
    &core::v1::component_status::KIND,
    &core::v1::config_map::KIND,
    &core::v1::endpoints::KIND,
    &core::v1::event::KIND,
    &core::v1::limit_range::KIND,
    &core::v1::namespace::KIND,
    &core::v1::node::KIND,
    &core::v1::persistent_volume_claim::KIND,
    &core::v1::persistent_volume::KIND,
    &core::v1::pod::KIND,
    &core::v1::pod_template::KIND,
    &core::v1::replication_controller::KIND,
    &core::v1::resource_quota::KIND,
    &core::v1::secret::KIND,
    &core::v1::service_account::KIND,
    &core::v1::service::KIND,
    &admissionregistration::v1::mutating_admission_policy::KIND,
    &admissionregistration::v1::mutating_admission_policy_binding::KIND,
    &admissionregistration::v1::mutating_webhook_configuration::KIND,
    &admissionregistration::v1::validating_admission_policy::KIND,
    &admissionregistration::v1::validating_admission_policy_binding::KIND,
    &admissionregistration::v1::validating_webhook_configuration::KIND,
    &admissionregistration::v1beta1::mutating_admission_policy::KIND,
    &admissionregistration::v1beta1::mutating_admission_policy_binding::KIND,
    &apiextensions::v1::custom_resource_definition::KIND,
    &apiregistration::v1::api_service::KIND,
    &apps::v1::controller_revision::KIND,
    &apps::v1::daemon_set::KIND,
    &apps::v1::deployment::KIND,
    &apps::v1::replica_set::KIND,
    &apps::v1::stateful_set::KIND,
    &apps::v1beta1::deployment::KIND,
    &apps::v1beta1::stateful_set::KIND,
    &apps::v1beta2::daemon_set::KIND,
    &apps::v1beta2::deployment::KIND,
    &apps::v1beta2::replica_set::KIND,
    &apps::v1beta2::stateful_set::KIND,
    &authentication::v1::self_subject_review::KIND,
    &authentication::v1::token_review::KIND,
    &authorization::v1::local_subject_access_review::KIND,
    &authorization::v1::self_subject_access_review::KIND,
    &authorization::v1::self_subject_rules_review::KIND,
    &authorization::v1::subject_access_review::KIND,
    &autoscaling::v1::horizontal_pod_autoscaler::KIND,
    &autoscaling::v2::horizontal_pod_autoscaler::KIND,
    &batch::v1::cron_job::KIND,
    &batch::v1::job::KIND,
    &batch::v1beta1::cron_job::KIND,
    &certificates::v1::certificate_signing_request::KIND,
    &certificates::v1::cluster_trust_bundle::KIND,
    &certificates::v1::pod_certificate_request::KIND,
    &certificates::v1beta1::cluster_trust_bundle::KIND,
    &certificates::v1beta1::pod_certificate_request::KIND,
    &coordination::v1::lease::KIND,
    &coordination::v1beta1::lease_candidate::KIND,
    &discovery::v1::endpoint_slice::KIND,
    &events::v1::event::KIND,
    &extensions::v1beta1::daemon_set::KIND,
    &extensions::v1beta1::deployment::KIND,
    &extensions::v1beta1::ingress::KIND,
    &extensions::v1beta1::replica_set::KIND,
    &flowcontrol::v1::flow_schema::KIND,
    &flowcontrol::v1::priority_level_configuration::KIND,
    &networking::v1::ingress_class::KIND,
    &networking::v1::ingress::KIND,
    &networking::v1::ip_address::KIND,
    &networking::v1::network_policy::KIND,
    &networking::v1::service_cidr::KIND,
    &node::v1::runtime_class::KIND,
    &policy::v1::pod_disruption_budget::KIND,
    &rbac::v1::cluster_role_binding::KIND,
    &rbac::v1::cluster_role::KIND,
    &rbac::v1::role_binding::KIND,
    &rbac::v1::role::KIND,
    &resource::v1::device_class::KIND,
    &resource::v1::device_taint_rule::KIND,
    &resource::v1::resource_claim::KIND,
    &resource::v1::resource_claim_template::KIND,
    &resource::v1::resource_slice::KIND,
    &resource::v1beta1::device_class::KIND,
    &resource::v1beta1::resource_claim::KIND,
    &resource::v1beta1::resource_claim_template::KIND,
    &resource::v1beta1::resource_slice::KIND,
    &resource::v1beta2::device_class::KIND,
    &resource::v1beta2::device_taint_rule::KIND,
    &resource::v1beta2::resource_claim::KIND,
    &resource::v1beta2::resource_claim_template::KIND,
    &resource::v1beta2::resource_slice::KIND,
    &scheduling::v1::priority_class::KIND,
    &scheduling::v1beta1::pod_group::KIND,
    &scheduling::v1beta1::workload::KIND,
    &storage::v1::csi_driver::KIND,
    &storage::v1::csi_node::KIND,
    &storage::v1::csi_storage_capacity::KIND,
    &storage::v1::storage_class::KIND,
    &storage::v1::volume_attachment::KIND,
    &storage::v1::volume_attributes_class::KIND,
    &storage::v1beta1::volume_attributes_class::KIND,
    &storagemigration::v1::storage_version_migration::KIND,
    &storagemigration::v1beta1::storage_version_migration::KIND,
];

/// The kind served under this group, version and plural.
pub fn lookup(group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    let found = KINDS.binary_search_by(|kind| (kind.group, kind.version, kind.plural).cmp(&(group, version, plural)));
    found.ok().map(|index| KINDS[index])
}

/// The kind with this group, version and name.
pub fn lookup_kind(group: &str, version: &str, kind: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|known| known.group == group && known.version == version && known.kind == kind).copied()
}

/// The kinds of one group and version, sorted by plural.
pub fn in_version(group: &str, version: &str) -> &'static [&'static Kind] {
    let start = KINDS.partition_point(|kind| (kind.group, kind.version) < (group, version));
    let end = KINDS.partition_point(|kind| (kind.group, kind.version) <= (group, version));
    &KINDS[start..end]
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
