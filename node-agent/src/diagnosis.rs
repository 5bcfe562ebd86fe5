//! What `kontiki doctor` needs besides the pod network's probes: a node's clock and certificate.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};

use crate::config::Config;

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
