//! `/version`: the Kubernetes API version, with Kontiki's version after the plus sign.

use axum::response::Response;
use http::StatusCode;
use serde_json::json;

use crate::request::info::RequestInfo;
use crate::response::headers::with_type;

/// The minor version of Kubernetes whose API is served.
const MINOR: &str = "37";

/// The version as clients see it: `v1.37.0+kontiki.0.2.0`.
pub(crate) fn git_version() -> String {
    format!("v1.{MINOR}.0+kontiki.{}", env!("CARGO_PKG_VERSION"))
}

/// Answers `/version` and `/version/`; nothing for any other path.
pub(crate) fn path(info: &RequestInfo) -> Option<Response> {
    if info.path().trim_end_matches('/') != "/version" {
        return None;
    }
    let body = json!({
        "major": "1",
        "minor": MINOR,
        "gitVersion": git_version(),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": format!("linux/{}", if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }),
    });
    Some(with_type(StatusCode::OK, "application/json", format!("{body:#}")))
}
