//! The route table as release 0.2.0 and earlier ones know it. Its JSON is [`crate::route_table::Format::Legacy`].

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::proxy::Proxy;
use crate::route_table::format::Content;
pub use crate::route_table::{
    ADMIN_PORT, Certificate, Cors, HeaderChanges, Host, Match, PathChange, PathMatch, Protocol, REGEX_SIZE_MAX,
    Redirect, ServerName, Timeouts, ValueMatch,
};

/// The routes and endpoints of one proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// At most one for each TCP port, and after them at most one for each UDP port.
    pub listeners: Vec<Listener>,
    /// The endpoints that take new requests, by `NAMESPACE/SERVICE:PORT`.
    pub endpoints: BTreeMap<String, Vec<SocketAddr>>,
}

/// The certificates of one proxy, by the `NAMESPACE/NAME` of their Secret. It also holds the users of basic
/// authentication, CA certificates and ACME challenges, under keys that begin with `users:`, `ca:` and `acme:`.
pub type Certificates = BTreeMap<String, Certificate>;

/// One port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listener {
    /// The port that the proxy binds, which is also the one that clients connect to.
    pub port: u16,
    /// Whether its connections begin with a TLS handshake.
    pub tls: bool,
    /// The most specific host that matches the client's SNI wins; among equals, the first. If there is none, or its
    /// certificate has not arrived, the proxy presents a self-signed one.
    pub certificates: Vec<ServerName>,
    /// Each [`Host`] at most once, in no particular order.
    pub hosts: Vec<VirtualHost>,
}

/// The rules of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VirtualHost {
    /// Matched against the request's authority.
    pub host: Host,
    /// The first that matches wins.
    pub rules: Vec<Rule>,
    /// If no rule matches, try the next less specific host instead of responding with 404.
    pub fall_through: bool,
}

/// A condition, and what to do with the requests that meet it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rule {
    /// The object that it came from, as `KIND/NAMESPACE/NAME`, for access logs and metrics.
    pub source: String,
    /// The condition.
    pub matches: Match,
    /// If it has CIDR ranges, clients outside them get 403. Checked first. Its entries in JSON are further conditions,
    /// such as authentication.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow_sources: Vec<String>,
    /// Clients in these CIDR ranges get 403.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_sources: Vec<String>,
    /// If set, the proxy responds to preflight requests itself and adds the CORS headers to other responses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cors: Option<Box<Cors>>,
    /// Applied to the response, also to a redirect.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub response_headers: HeaderChanges,
    /// What to do.
    pub action: Action,
}

/// What to do with a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Send it to a backend.
    Forward(Box<Forward>),
    /// Redirect the client.
    Redirect(Redirect),
    /// Respond with this status code.
    Respond(u16),
}

/// How to forward a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Forward {
    /// One is chosen in proportion to the weights. There is at least one.
    pub backends: Vec<Backend>,
    /// Replaces the `Host` header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Changes the path. The query is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PathChange>,
    /// Applied after the proxy has set the forwarded headers.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub request_headers: HeaderChanges,
    /// A larger request body gets 413. `None`: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_bytes_max: Option<u64>,
    /// Exceeding one gives 504, or ends a response that has begun.
    pub timeouts: Timeouts,
}

/// A share of a rule's requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backend {
    /// Above 0, except for a mirror.
    pub weight: u32,
    /// A key of [`Table::endpoints`]; without endpoints there, the response is 503. `None` is an invalid reference,
    /// whose share gets 500. In JSON, it is such a key with further settings, such as TLS.
    pub service: Option<String>,
    /// What the endpoints speak.
    pub protocol: Protocol,
    /// Applied after [`Forward::request_headers`].
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub request_headers: HeaderChanges,
    /// Applied before [`Rule::response_headers`].
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub response_headers: HeaderChanges,
}

impl Default for Action {
    fn default() -> Self {
        Self::Respond(500)
    }
}

impl Proxy {
    /// As [`Proxy::serve`], for a table in the form of 0.2.0.
    pub fn apply(&self, table: &Table, certificates: &Certificates) {
        self.serve(&Content::from_legacy(table.clone()), &Content::from_legacy(certificates.clone()));
    }
}
