//! What `kontiki doctor` needs besides the pod network's probes: a node's clock, certificate, security settings and lossy peers.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use node_agent_network::network::PodNetwork;
use serde_json::{Value, json};

use crate::base::config::Config;

/// `GET /diagnosis` of the kubelet API.
pub(crate) fn router<S: Clone + Send + Sync + 'static>(config: Arc<Config>, network: Arc<PodNetwork>) -> Router<S> {
    let options = &config.options;
    let settings = json!({
        "allowed-unsafe-sysctls": options.allowed_unsafe_sysctls,
        "disable-image-sharing": options.images.disable_image_sharing,
        "network-policy": options.enforces_policies(),
        "pod-max-pids": options.protection.pod_max_pids,
        "seccomp-default": options.security.seccomp_default,
        "seccomp-refuse-socketcall": options.security.seccomp_refuse_socketcall,
    });
    Router::new().route("/diagnosis", get(serve)).with_state((config, settings, network))
}

async fn serve(State((config, settings, network)): State<(Arc<Config>, Value, Arc<PodNetwork>)>) -> Json<Value> {
    let expires = config.tls.expiry();
    let now = apimachinery::clock::now();
    let impaired = network.impaired_peers();
    Json(json!({ "time": now, "certificateExpires": expires, "settings": settings, "impairedPeers": impaired }))
}
