//! The built-in controllers, one module per upstream controller.
//!
//! **`reconcile` is synchronous and pure: it takes a view and returns a [`plan::Plan`]. Only `runtime` awaits.** The
//! plan contains all names, numbers and reasons, including the conditions and Events that explain inaction.
//!
//! | controller | wakes on | writes |
//! |---|---|---|
//! | [`attach_detach`] | pods with CSI volumes, attachments, what nodes use | attachments, `volumesAttached` of nodes |
//! | [`cluster_role_aggregation`] | cluster roles | the rules of those that select others |
//! | [`cron_job`] | cron jobs, their jobs | jobs, cron job status |
//! | [`csr_cleaner`] | certificate signing requests, pod certificate requests | deletes old ones |
//! | [`daemon_set`] | daemon sets, their pods and revisions, nodes | pods, revisions, daemon set status |
//! | [`deployment`] | deployments, their replica sets, pods | replica sets, deployment status |
//! | [`device_taint_eviction`] | allocated claims, slices, taint rules | evicts the pods of tainted devices; the rules' condition |
//! | [`deployment::singletons`] | Recreate deployments, their pods | the annotation that keeps these pods from starting without a master |
//! | [`disruption`] | disruption budgets, their pods, and how many of these were asked for | disruption budget status |
//! | [`endpoint_slice`] | services, their pods, slices, the zones of nodes | endpoint slices |
//! | [`endpoint_slice::mirroring`] | endpoints of services without a selector | endpoint slices |
//! | [`endpoints`] | services, their pods, endpoints | endpoints |
//! | [`ephemeral_volume`] | pods with generic ephemeral volumes | their claims |
//! | [`garbage_collector`] | every object with an owner, every deletion | deletes dependents, takes off finalizers |
//! | [`gateway`] | Gateway API's kinds, and what they refer to | the built-in class, a proxy for each Gateway, statuses |
//! | [`helm`] | HelmCharts, their configs, Secrets and jobs | their CRDs, jobs that run Helm, chart status |
//! | [`ingress`](mod@crate::ingress) | ingresses, their classes, and what they refer to | the built-in class, the proxy, ingress status |
//! | [`job`] | jobs, their pods | pods, job status |
//! | [`load_balancer`] | services, nodes, slices | the addresses in the status of services |
//! | [`local_storage`] | nodes, their claims and volumes, storage classes | local volumes, their snapshots and backups, capacities, the built-in classes |
//! | [`local_storage::restores`] | VolumeRestores, their claims, volumes and pods | holds and exchanges the data of volumes, restarts their pods |
//! | [`shared_storage`] | claims and volumes of shared classes, nodes | shared volumes, the nodes' tasks |
//! | [`namespace`] | namespaces, deletions inside a terminating one | deletes contents, finalizes |
//! | [`node_ipam`] | nodes | `spec.podCIDR(s)` |
//! | [`node_lifecycle`] | nodes, their leases, their pods | conditions, taints, evictions; removes fenced pods |
//! | [`persistent_volume`] | claims, volumes, storage classes | bindings, phases, requests to provisioners |
//! | [`pod_gc`] | nodes, pods | deletes pods of nodes that are gone or out of service |
//! | [`pod_gc::terminated`] | a timer | deletes the oldest terminated pods beyond a threshold |
//! | [`proxy_daemon_set`] | the proxies' deployments and services, nodes | a daemon set for each proxy that is published at the nodes' addresses |
//! | [`pv_protection`] | volumes | the finalizer of those that are bound |
//! | [`pvc_protection`] | claims, their pods | the finalizer of those that pods use, the condition `Unused` |
//! | [`replica_set`] | replica sets, pods | pods, replica set status |
//! | [`replication_controller`] | replication controllers, pods | pods, replication controller status |
//! | [`resource_claim`] | pods with resource claims, those claims, their templates | claims, their reservations and finalizer, their names in pod status |
//! | [`root_ca_publisher`] | namespaces, config maps | `kube-root-ca.crt` |
//! | [`service_account`] | namespaces, service accounts | `default` |
//! | [`service_account_token`] | secrets for tokens, service accounts | these secrets, and what accounts say of them |
//! | [`service_cidr`] | ServiceCIDRs, services | the ServiceCIDRs' condition and finalizer |
//! | [`stateful_set`] | stateful sets, their pods, revisions and claims | pods, claims, revisions, stateful set status |
//! | [`ttl_after_finished`] | jobs | deletes those that ended long enough ago |
//! | [`vac_protection`] | classes of volume attributes, claims, volumes | the finalizer of those that are used |
//!
//! The module `horizontal_pod_autoscaler` is pure too, but needs metrics and a history, so the runtime has a loop for it alone.
//! It has another for [`acme`], which talks to a CA. The module `migration` converts old stored data before its controllers start.
//!
//! Imports go one way: `runtime` starts what `registry` lists, controllers use `shared`, and all of them use `framework`.
//!
//! Controllers run only on the leader. Every write is fenced by the Raft term, so the store rejects a deposed leader's
//! writes, without any lock, lease or clock.

pub mod acme;
mod address_pool;
pub mod attach_detach;
pub mod cluster_role_aggregation;
pub mod cron_job;
pub mod csr_cleaner;
pub mod daemon_set;
pub mod deployment;
pub mod device_taint_eviction;
pub mod disruption;
pub mod endpoint_slice;
pub mod endpoints;
pub mod ephemeral_volume;
mod framework;
pub mod garbage_collector;
pub mod gateway;
pub mod helm;
mod horizontal_pod_autoscaler;
pub mod ingress;
pub mod job;
#[cfg(test)]
mod limits_tests;
pub mod load_balancer;
pub mod local_storage;
mod meta;
mod migration;
pub mod namespace;
mod node_health;
pub mod node_ipam;
pub mod node_lifecycle;
pub mod persistent_volume;
pub mod pod_digest;
pub mod pod_gc;
pub mod proxy_daemon_set;
pub mod pv_protection;
pub mod pvc_protection;
mod registry;
pub mod replica_set;
pub mod replication_controller;
pub mod resource_claim;
pub mod root_ca_publisher;
mod runtime;
pub mod service_account;
pub mod service_account_token;
pub mod service_cidr;
mod shared;
pub mod shared_storage;
pub mod stateful_set;
#[cfg(test)]
mod testing;
pub mod ttl_after_finished;
pub mod vac_protection;

pub use framework::options::{FeatureLevel, Options};
pub use framework::{Controller, IDENTITY, caches, plan};
pub use registry::ALL;
pub use runtime::{ClientFactory, Config, register_metrics, run};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_complete() {
        let names: Vec<_> = ALL.iter().map(|controller| controller.name).collect();
        assert!(names.is_sorted(), "{names:?}");
        let documented = include_str!("lib.rs").lines().filter(|line| line.starts_with("//! | [`")).count();
        assert_eq!(documented, ALL.len());
    }
}
