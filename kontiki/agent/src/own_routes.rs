//! The agent's own log and settings, at the kubelet's paths for them.

use std::path::PathBuf;

use axum::{
    Json, Router,
    extract::{RawQuery, State},
    routing::get,
};
use http::StatusCode;
use kontiki_access::{service_log::ServiceLog, service_report::Settings};

/// `dir` is the agent's directory.
pub(crate) fn router(dir: PathBuf) -> Router {
    let settings = get(async || Json(Settings::own()));
    Router::new().route("/configz", settings).route("/logs/", get(log)).with_state(dir)
}

async fn log(State(dir): State<PathBuf>, RawQuery(query): RawQuery) -> Result<String, (StatusCode, String)> {
    if !matches!(query.as_deref(), None | Some("" | "query=kubelet")) {
        return Err((StatusCode::BAD_REQUEST, "only the agent's own log is served: leave out the query".to_owned()));
    }

    let read = tokio::task::spawn_blocking(move || ServiceLog::of("agent", &dir).tail()).await;
    read.map_err(anyhow::Error::from).flatten().map_err(|error| (StatusCode::NOT_FOUND, format!("{error:#}")))
}
