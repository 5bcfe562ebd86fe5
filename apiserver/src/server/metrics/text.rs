//! Encodes metrics as OpenMetrics if the client accepts it, and otherwise in the Prometheus text format.

use axum::response::Response;
use http::{HeaderMap, StatusCode, header};
use prometheus_client::registry::Registry;

use crate::{request::negotiation::header_lines, response::headers::with_type};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Everything in a registry.
pub(crate) fn answer(registry: &Registry, headers: &HeaderMap) -> Response {
    let mut text = String::new();
    if prometheus_client::encoding::text::encode(&mut text, registry).is_err() {
        text.clear();
    }
    let open = header_lines(headers, header::ACCEPT).any(|accept| accept.contains("application/openmetrics-text"));
    let (body, kind) = if open { (text, OPEN_METRICS) } else { (prometheus(&text), PROMETHEUS) };
    with_type(StatusCode::OK, kind, body)
}

/// The older form knows neither units nor an end, and calls a counter what its samples are called.
fn prometheus(open: &str) -> String {
    let mut out = String::with_capacity(open.len());
    let mut help = None;
    for line in open.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = Some(rest);
            continue;
        }
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            let total = if kind == "counter" { "_total" } else { "" };
            if let Some(words) = help.take().and_then(|help| help.strip_prefix(name)) {
                out.push_str(&format!("# HELP {name}{total}{words}\n"));
            }
            out.push_str(&format!("# TYPE {name}{total} {kind}\n"));
        } else if !line.starts_with("# ") {
            out.push_str(line);
            out.push('\n');
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_called_what_their_samples_are_called() {
        let open = "# HELP a Things.\n# TYPE a counter\na_total{x=\"1\"} 2\n# HELP b Size.\n# TYPE b gauge\n# UNIT b bytes\nb 1\n# EOF\n";
        assert_eq!(
            prometheus(open),
            "# HELP a_total Things.\n# TYPE a_total counter\na_total{x=\"1\"} 2\n# HELP b Size.\n# TYPE b gauge\nb 1\n"
        );
    }
}
