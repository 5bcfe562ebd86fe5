//! `/metrics`, `/metrics/probes` and `/metrics/slis`, with the kubelet's names.

use axum::extract::State;
use client::exposition::{Exposition, Kind};

use super::Api;
use crate::base::metrics;
use crate::node::status::system::KUBERNETES_VERSION;
use crate::pod;

pub(super) async fn kubelet(State(api): State<Api>) -> String {
    let entries = api.pods.all();
    let pods = entries.iter().filter(|entry| entry.status.phase.as_deref() == Some("Running")).count();
    let containers = entries.iter().flat_map(|entry| entry.status.container_statuses.iter().flatten());
    let running =
        containers.filter(|status| status.state.as_ref().is_some_and(|state| state.running.is_some())).count();
    let (cpu_seconds, resident) = crate::server::stats::own_usage();
    let mut out = Exposition::default();
    let version = [("git_version", KUBERNETES_VERSION)];
    out.add("kubernetes_build_info", "Always 1; the version is in the labels.", &version, 1);
    out.add("kubelet_node_name", "The node's name; always 1.", &[("node", &api.config.node_name)], 1);
    out.add("kubelet_running_pods", "Running pods.", &[], pods);
    out.add("kubelet_running_containers", "Running containers.", &[("container_state", "running")], running);
    out.add("process_cpu_seconds_total", "The agent's CPU time.", &[], cpu_seconds);
    out.add("process_resident_memory_bytes", "The agent's resident memory.", &[], resident);
    let seconds_left = |expiry: jiff::Timestamp| expiry.as_second() - apimachinery::clock::now().as_second();
    if let Some(left) = api.config.tls.expiry().map(seconds_left) {
        let help = "The time until the serving certificate expires.";
        out.add("kubelet_certificate_manager_server_ttl_seconds", help, &[], left);
    }
    if let Some(left) = metrics::client_certificate_expiry().map(seconds_left) {
        let help = "The time until the client certificate expires.";
        out.add("kubelet_certificate_manager_client_ttl_seconds", help, &[], left);
    }
    [
        out.finish(),
        metrics::text(),
        api.volumes.metrics(),
        client::decode::metrics_text(),
        node_agent_network::network_policy::metrics_text(),
        node_agent_network::network::impairment::metrics_text(),
        node_agent_network::dns::metrics_text(),
    ]
    .concat()
}

/// The checks of the containers that are running.
pub(super) async fn probes(State(api): State<Api>) -> String {
    let mut out = Exposition::default();
    let family = out.family("prober_probe_total", Kind::Counter, "Checks of probes, by result.");
    for entry in api.pods.all() {
        let lists = [&entry.status.init_container_statuses, &entry.status.container_statuses];
        for status in lists.into_iter().flatten().flatten() {
            let id = status.container_id.as_deref().and_then(|id| id.rsplit('/').next()).unwrap_or_default();
            for ((kind, result), count) in metrics::probe_counts(id) {
                let labels = [
                    ("container", status.name.as_str()),
                    ("namespace", pod::namespace(&entry.pod)),
                    ("pod", pod::name(&entry.pod)),
                    ("pod_uid", pod::uid(&entry.pod)),
                    ("probe_type", kind),
                    ("result", result),
                ];
                family.add(&labels, count);
            }
        }
    }
    out.finish()
}

/// The one check of `/healthz`.
pub(super) async fn health() -> String {
    let mut out = Exposition::default();
    out.add("kubernetes_healthcheck", "The result of a health check.", &[("name", "ping"), ("type", "healthz")], 1);
    out.finish()
}
