//! What `kontiki doctor` needs besides the pod network's probes: a node's clock and certificate, and the runtime's
//! self-test without an agent.

use std::path::Path;
use std::sync::Arc;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};

use crate::config::Config;
use crate::image::{self, Images};
use crate::runtime::{self, Runtime, self_test};

/// `GET /diagnosis` of the kubelet API.
pub(crate) fn router<S: Clone + Send + Sync + 'static>(config: Arc<Config>) -> Router<S> {
    Router::new().route("/diagnosis", get(serve)).with_state(config)
}

async fn serve(State(config): State<Arc<Config>>) -> Json<Value> {
    let expires = config.tls.certificate.leaf().and_then(|der| {
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        jiff::Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()
    });
    Json(json!({ "time": apimachinery::clock::now(), "certificateExpires": expires }))
}

/// Runs the container that an agent runs before its node becomes Ready, without an agent or a cluster.
///
/// `dir` and `cgroup_root` must not be in use; both are removed afterwards.
pub async fn test_runtime(dir: &Path, cgroup_root: &str) -> Result<(), String> {
    let result = test_runtime_in(dir, cgroup_root).await;
    result.and(crate::files::remove_all(dir).map_err(|error| format!("cannot remove {}: {error}", dir.display())))
}

async fn test_runtime_in(dir: &Path, cgroup_root: &str) -> Result<(), String> {
    let images =
        image::Config { dir: dir.join("images"), archives: None, insecure_registries: Vec::new(), parallel_pulls: 1 };
    let images = Images::open(images).await.map_err(|error| format!("cannot open an image store: {error}"))?;
    let (run_dir, state_dir) = (dir.join("run"), dir.join("state"));
    let runtime = Runtime::open(runtime::Config { run_dir, state_dir, cgroup_root: cgroup_root.to_owned() }).await;
    let runtime = runtime.map_err(|error| format!("cannot prepare to run containers: {error}"))?;
    let result = self_test::once(&runtime, &images, dir).await;
    // A test that timed out has left its sandbox.
    let removed = self_test::remove(&runtime).await;
    result.and(removed).and(runtime.shutdown(true).await.map_err(|error| format!("cannot remove cgroups: {error}")))
}
