//! One request and its response, from the head to the last byte: what the metrics and the access log learn of it.

use std::{
    fmt::{self, Write as _},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use http::{
    HeaderValue, Method, StatusCode,
    header::{HOST, USER_AGENT},
    request::Parts,
};
use tokio::time::Instant;

use super::{access_log::Text, connection::Client, metrics::Source, origin::Origin};

/// Recorded if the client leaves before the response, as nginx does.
const CLIENT_CLOSED: u16 = 499;

/// Why the proxy responds itself. The text is sent to the client, so it names nothing inside the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal(pub(super) StatusCode, pub(super) &'static str);

/// Recorded when it is dropped.
pub(super) struct Exchange {
    pub(super) client: Arc<Client>,
    pub(super) origin: Origin,
    pub(super) began: Instant,
    /// Whether the method is HEAD, whose response has no body.
    pub(super) is_head: bool,
    pub(super) source: Option<Arc<Source>>,
    pub(super) endpoint: Option<SocketAddr>,
    pub(super) status: u16,
    /// Of the response's body.
    pub(super) bytes: u64,
    pub(super) error: Option<&'static str>,
    waits_for_client: bool,
    /// The first half of the access log's line.
    line: String,
}

impl Exchange {
    pub(super) fn begin(client: Arc<Client>, origin: Origin, request: &Parts) -> Self {
        client.begin_request();
        let line = client.shared.log.as_ref().and_then(|_| describe(&origin, request).ok()).unwrap_or_default();
        let (began, is_head) = (Instant::now(), request.method == Method::HEAD);
        Self {
            client,
            origin,
            began,
            is_head,
            source: None,
            endpoint: None,
            status: CLIENT_CLOSED,
            bytes: 0,
            error: None,
            waits_for_client: false,
            line,
        }
    }

    /// A response waits for the client from one part of its body until the next is asked for.
    pub(super) fn set_waits_for_client(&mut self, waits: bool) {
        if std::mem::replace(&mut self.waits_for_client, waits) != waits {
            self.client.set_awaited(waits);
        }
    }

    fn finish_line(&mut self, duration: Duration) -> fmt::Result {
        let (status, bytes, micros) = (self.status, self.bytes, duration.as_micros());
        let (millis, fraction) = (micros / 1000, micros % 1000);
        write!(self.line, r#","status":{status},"bytes":{bytes},"duration_ms":{millis}.{fraction:03}"#)?;
        if let Some(source) = &self.source {
            write!(self.line, r#","route":{}"#, Text(source.name.as_bytes()))?;
        }
        if let Some(endpoint) = self.endpoint {
            write!(self.line, r#","endpoint":"{endpoint}""#)?;
        }
        if let Some(error) = self.error {
            write!(self.line, r#","error":"{error}""#)?;
        }
        self.line.write_str("}\n")
    }
}

/// The query is left out, since it often holds credentials.
fn describe(client: &Origin, request: &Parts) -> Result<String, fmt::Error> {
    let header = |name| request.headers.get(name).map_or_default(HeaderValue::as_bytes);
    let host = request.uri.host().map_or_else(|| header(HOST), str::as_bytes);
    let mut line = String::with_capacity(384);
    write!(
        line,
        r#"{{"time":"{:.3}","client":{},"scheme":"{}","protocol":"{:?}","method":{},"host":{},"path":{},"user_agent":{}"#,
        jiff::Timestamp::now(),
        Text(client.address_text.as_bytes()),
        client.scheme(),
        request.version,
        Text(request.method.as_str().as_bytes()),
        Text(host),
        Text(request.uri.path().as_bytes()),
        Text(header(USER_AGENT)),
    )?;
    Ok(line)
}

/// Logs an HTTP/1 request that the parser has refused, and of which nothing else is known.
pub(super) fn log_malformed(client: &Client, error: &hyper::Error) {
    let Some(log) = &client.shared.log else { return };
    let (status, advice) = match error.is_parse_too_large() {
        true => (431, ""),
        false => (400, "; note that quotes and angle brackets in a URL must be percent-encoded"),
    };
    let line = format!(
        r#"{{"time":"{:.3}","client":{},"scheme":"{}","status":{status},"error":{}}}"#,
        jiff::Timestamp::now(),
        Text(client.origin.address_text.as_bytes()),
        client.origin.scheme(),
        Text(format!("{error}{advice}").as_bytes()),
    );
    if !log.append(&(line + "\n")) {
        client.shared.metrics.dropped_log_lines.inc();
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let duration = self.began.elapsed();
        let has_line = !self.line.is_empty() && self.finish_line(duration).is_ok();
        let shared = &self.client.shared;
        self.source.as_ref().unwrap_or(&shared.metrics.unrouted).observe(self.status, duration);
        if shared.log.as_ref().is_some_and(|log| !(has_line && log.append(&self.line))) {
            shared.metrics.dropped_log_lines.inc();
        }
        self.set_waits_for_client(false);
        self.client.end_request();
    }
}
