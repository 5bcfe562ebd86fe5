//! `/metrics`, `/metrics/probes` and `/metrics/slis`, with the kubelet's names.

use axum::extract::State;

use super::Api;
use crate::metrics::{self, header};
use crate::node_status::system::KUBERNETES_VERSION;
use crate::pod;

fn single(name: &str, help: &str, labels: &str, value: impl std::fmt::Display) -> String {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    format!("{}{name}{labels} {value}\n", header(name, kind, help))
}

pub(super) async fn kubelet(State(api): State<Api>) -> String {
    let entries = api.pods.all();
    let pods = entries.iter().filter(|entry| entry.status.phase.as_deref() == Some("Running")).count();
    let containers = entries.iter().flat_map(|entry| entry.status.container_statuses.iter().flatten());
    let running =
        containers.filter(|status| status.state.as_ref().is_some_and(|state| state.running.is_some())).count();
    let (cpu_seconds, resident) = crate::stats::own_usage();
    let help = "The time until the serving certificate expires.";
    let expiry =
        seconds_left(&api).map(|left| single("kubelet_certificate_manager_server_ttl_seconds", help, "", left));
    let client_expiry = metrics::client_certificate_expiry().map(|expiry| {
        let left = expiry.as_second() - apimachinery::clock::now().as_second();
        single(
            "kubelet_certificate_manager_client_ttl_seconds",
            "The time until the client certificate expires.",
            "",
            left,
        )
    });
    let version = format!("{{git_version=\"{KUBERNETES_VERSION}\"}}");
    [
        single("kubernetes_build_info", "Always 1; the version is in the labels.", &version, 1),
        single("kubelet_node_name", "The node's name; always 1.", &format!("{{node=\"{}\"}}", api.config.node_name), 1),
        single("kubelet_running_pods", "Running pods.", "", pods),
        single("kubelet_running_containers", "Running containers.", "{container_state=\"running\"}", running),
        single("process_cpu_seconds_total", "The agent's CPU time.", "", cpu_seconds),
        single("process_resident_memory_bytes", "The agent's resident memory.", "", resident),
        expiry.unwrap_or_default(),
        client_expiry.unwrap_or_default(),
        metrics::text(),
        api.volumes.metrics(),
        client::readable::metrics_text(),
        node_agent_network::network_policy::metrics_text(),
        node_agent_network::dns::metrics_text(),
    ]
    .concat()
}

fn seconds_left(api: &Api) -> Option<i64> {
    let der = api.config.tls.certificate.leaf()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    Some(certificate.validity().not_after.timestamp() - apimachinery::clock::now().as_second())
}

/// The checks of the containers that are running.
pub(super) async fn probes(State(api): State<Api>) -> String {
    let mut text = header("prober_probe_total", "counter", "Checks of probes, by result.");
    for entry in api.pods.all() {
        let (namespace, name, uid) = (pod::namespace(&entry.pod), pod::name(&entry.pod), pod::uid(&entry.pod));
        let lists = [&entry.status.init_container_statuses, &entry.status.container_statuses];
        for status in lists.into_iter().flatten().flatten() {
            let id = status.container_id.as_deref().and_then(|id| id.rsplit('/').next()).unwrap_or_default();
            for ((kind, result), count) in metrics::probe_counts(id) {
                text += &format!(
                    "prober_probe_total{{container=\"{}\",namespace=\"{namespace}\",pod=\"{name}\",pod_uid=\"{uid}\",\
                     probe_type=\"{kind}\",result=\"{result}\"}} {count}\n",
                    status.name
                );
            }
        }
    }
    text
}

/// The one check of `/healthz`.
pub(super) async fn health() -> String {
    single("kubernetes_healthcheck", "The result of a health check.", "{name=\"ping\",type=\"healthz\"}", 1)
}
