//! The list of controllers that the runtime starts.

use crate::framework::Controller;
use crate::{
    attach_detach, cluster_role_aggregation, cron_job, csr_cleaner, daemon_set, deployment, disruption, endpoint_slice,
    endpoints, ephemeral_volume, garbage_collector, gateway, ingress, job, load_balancer, local_storage, namespace,
    node_ipam, node_lifecycle, persistent_volume, pod_gc, pv_protection, pvc_protection, replica_set,
    replication_controller, root_ca_publisher, service_account, service_account_token, service_cidr, shared_storage,
    stateful_set, ttl_after_finished, vac_protection,
};

/// Every controller, by name.
pub static ALL: &[&Controller] = &[
    &attach_detach::CONTROLLER,
    &cluster_role_aggregation::CONTROLLER,
    &cron_job::CONTROLLER,
    &csr_cleaner::CONTROLLER,
    &daemon_set::CONTROLLER,
    &deployment::CONTROLLER,
    &disruption::CONTROLLER,
    &endpoint_slice::CONTROLLER,
    &endpoint_slice::mirroring::CONTROLLER,
    &endpoints::CONTROLLER,
    &ephemeral_volume::CONTROLLER,
    &garbage_collector::CONTROLLER,
    &gateway::CONTROLLER,
    &ingress::CONTROLLER,
    &job::CONTROLLER,
    &load_balancer::CONTROLLER,
    &local_storage::CONTROLLER,
    &namespace::CONTROLLER,
    &node_ipam::CONTROLLER,
    &node_lifecycle::CONTROLLER,
    &persistent_volume::CONTROLLER,
    &pod_gc::CONTROLLER,
    &pod_gc::terminated::CONTROLLER,
    &pv_protection::CONTROLLER,
    &pvc_protection::CONTROLLER,
    &replica_set::CONTROLLER,
    &replication_controller::CONTROLLER,
    &root_ca_publisher::CONTROLLER,
    &service_account::CONTROLLER,
    &service_account_token::CONTROLLER,
    &service_cidr::CONTROLLER,
    &shared_storage::CONTROLLER,
    &stateful_set::CONTROLLER,
    &ttl_after_finished::CONTROLLER,
    &vac_protection::CONTROLLER,
];
