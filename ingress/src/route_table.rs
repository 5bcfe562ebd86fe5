//! The route table: everything that one proxy needs to serve, with all precedence already resolved.
//!
//! For a request the proxy takes the listener of its port, then the most specific virtual host, then the first rule that
//! matches. Without one the response is 404. The rule's source ranges and guards are checked before its action runs.
//!
//! A [`Table`] holds no secret. It names the entries of [`Credentials`], which are published apart from it, so a proxy must
//! expect a name that has not arrived. Masters and proxies of different releases exchange both; the module `format` says how they may grow.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

pub use self::credentials::{Certificate, Credentials};
pub use self::format::FORMAT;
pub(crate) use self::guard::Guard;

mod credentials;
pub(crate) mod format;
pub(crate) mod guard;
pub mod parts;

/// The port of a proxy's `/readyz`, `/healthz` and `/metrics`. No listener may use it.
pub const ADMIN_PORT: u16 = 10254;
/// The most memory that one compiled regular expression may take, in bytes.
pub const REGEX_SIZE_MAX: usize = 256 << 10;

/// What one proxy serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    pub(crate) table: Table,
    /// Those that the table names, and no others.
    pub(crate) credentials: Credentials,
}

impl Configuration {
    /// Makes the proxy give this response to its ACME challenge.
    pub fn add_challenge(&mut self, response: &str) {
        self.credentials.challenges.insert(crate::acme::token(response).to_owned(), response.to_owned());
    }
}

/// The routes and endpoints of one proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// At most one for each TCP port, and after them at most one for each UDP port.
    pub(crate) listeners: Vec<Listener>,
    /// The endpoints that take new requests, by `NAMESPACE/SERVICE:PORT`.
    pub(crate) endpoints: BTreeMap<String, Vec<SocketAddr>>,
}

/// One port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Listener {
    /// The port that the proxy binds, which is also the one that clients connect to.
    pub(crate) port: u16,
    pub(crate) transport: Transport,
    /// Whether its connections begin with a TLS handshake.
    pub(crate) tls: bool,
    /// The most specific host that matches the client's SNI wins; among equals, the first. If there is none, or its
    /// certificate has not arrived, the proxy presents a self-signed one.
    pub(crate) certificates: Vec<ServerName>,
    pub(crate) client_validation: Option<ClientValidation>,
    /// Whether a request gets 421 if its host and the connection's server name belong to different listeners of a
    /// Gateway. A listener's own host is the one that does not fall through.
    pub(crate) detects_misdirection: bool,
    /// Each [`Host`] at most once, in no particular order.
    pub(crate) hosts: Vec<VirtualHost>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Transport {
    /// HTTP, or TLS with a server name.
    #[default]
    Named,
    Tcp,
    Udp,
}

/// How HTTPS clients are asked for a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientValidation {
    /// Keys of [`Credentials::authorities`].
    pub(crate) authorities: Vec<String>,
    /// Whether clients without a valid certificate are served too.
    pub(crate) is_optional: bool,
}

/// The certificate of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerName {
    /// Matched against the SNI. [`Host::Any`] also matches a client that sends none.
    pub host: Host,
    /// The key of a certificate among the [`Credentials`].
    pub certificate: String,
}

/// A pattern for host names, in lower case and without a port.
///
/// From most to least specific: `Exact`, `Label`, `Suffix` (the longest first), `Any`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Host {
    /// This name.
    Exact(String),
    /// Exactly one label in front of this domain: an Ingress's `*.example.com` is `Label("example.com")`.
    Label(String),
    /// One or more labels in front of this domain: Gateway API's `*.example.com` is `Suffix("example.com")`.
    Suffix(String),
    /// Every name.
    #[default]
    Any,
}

/// The rules of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct VirtualHost {
    /// Matched against the request's authority.
    pub(crate) host: Host,
    /// The first that matches wins.
    pub(crate) rules: Vec<Rule>,
    /// If no rule matches, try the next less specific host instead of responding with 404.
    pub(crate) fall_through: bool,
}

/// A condition, and what to do with the requests that meet it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Rule {
    /// The object that it came from, as `KIND/NAMESPACE/NAME`, for access logs and metrics.
    pub(crate) source: String,
    /// The condition.
    pub(crate) matches: Match,
    /// If it has CIDR ranges, clients outside them get 403. They are checked first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) allow_sources: Vec<String>,
    /// Clients in these CIDR ranges get 403.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) deny_sources: Vec<String>,
    /// What else a request or a connection must pass, in this order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) guards: Vec<Guard>,
    /// If set, the proxy responds to preflight requests itself and adds the CORS headers to other responses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cors: Option<Box<Cors>>,
    /// Applied to the response, also to a redirect.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub(crate) response_headers: HeaderChanges,
    /// What to do.
    pub(crate) action: Action,
}

/// Conditions that must all hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Match {
    /// On the normalized path, without the query.
    pub path: PathMatch,
    /// The method, in upper case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// Names are in lower case. Of a repeated header, any value may match.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, ValueMatch)>,
    /// On the first parameter of that name, percent-decoded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub query: Vec<(String, ValueMatch)>,
}

/// A condition on the path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PathMatch {
    /// The whole path.
    Exact(String),
    /// Whole segments, without a trailing slash: `/a` matches `/a`, `/a/` and `/a/b`, but not `/ab`. Empty matches all.
    Prefix(String),
    /// A prefix of the text: `/a` also matches `/ab`.
    StartsWith(String),
    /// In the syntax of the `regex` crate, with its own anchors and flags. It compiles within [`REGEX_SIZE_MAX`].
    Regex(String),
}

impl Default for PathMatch {
    fn default() -> Self {
        Self::Prefix(String::new())
    }
}

/// A condition on a header or a query parameter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueMatch {
    /// The whole value.
    Exact(String),
    /// As [`PathMatch::Regex`].
    Regex(String),
}

/// What to do with a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Send it to a backend.
    Forward(Box<Forward>),
    /// Redirect the client.
    Redirect(Redirect),
    /// Respond with this status code.
    Respond(u16),
}

impl Default for Action {
    fn default() -> Self {
        Self::Respond(500)
    }
}

/// How to forward a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Forward {
    /// One is chosen in proportion to the weights. There is at least one.
    pub(crate) backends: Vec<Backend>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) mirrors: Vec<Mirror>,
    /// Replaces the `Host` header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    /// Changes the path. The query is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<PathChange>,
    /// Applied after the proxy has set the forwarded headers.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub(crate) request_headers: HeaderChanges,
    /// A larger request body gets 413. `None`: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) body_bytes_max: Option<u64>,
    /// Exceeding one gives 504, or ends a response that has begun.
    pub(crate) timeouts: Timeouts,
}

/// Timeouts in milliseconds. `None` is the proxy's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timeouts {
    /// For connecting to one endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect: Option<u64>,
    /// For the backend's silence: before the response's head, and between two parts of its body. 0: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle: Option<u64>,
    /// For the whole exchange. There is no default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<u64>,
}

/// A share of a rule's requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Backend {
    /// Above 0, except in a [`Mirror`], which does not use it.
    pub(crate) weight: u32,
    /// A key of [`Table::endpoints`]; without endpoints there, the response is 503. `None` is an invalid reference,
    /// whose share gets 500.
    pub(crate) service: Option<String>,
    /// What the endpoints speak.
    pub(crate) protocol: Protocol,
    /// If set, connections use TLS, and the endpoint's certificate is verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls: Option<BackendTls>,
    /// Applied after [`Forward::request_headers`].
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub(crate) request_headers: HeaderChanges,
    /// Applied before [`Rule::response_headers`].
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub(crate) response_headers: HeaderChanges,
}

/// A backend that gets a copy of some requests. Its responses are dropped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Mirror {
    pub(crate) backend: Backend,
    /// The numerator and the denominator of its share of the requests.
    pub(crate) fraction: (u32, u32),
}

/// TLS to endpoints whose certificates are verified.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct BackendTls {
    /// Sent as the server name. The certificate must have it, unless there are other names.
    pub(crate) hostname: String,
    /// The certificate must have one of these DNS names or URIs.
    pub(crate) dns_names: Vec<String>,
    pub(crate) uris: Vec<String>,
    /// Keys of [`Credentials::authorities`].
    pub(crate) authorities: Vec<String>,
    /// The key of the certificate that the proxy presents.
    pub(crate) identity: Option<String>,
}

/// The protocol between the proxy and an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Protocol {
    /// HTTP/1.1, with upgrades such as WebSocket.
    #[default]
    Http1,
    /// HTTP/2 without TLS, as gRPC uses it.
    Http2,
    /// HTTP/1.1 over TLS. The endpoint's certificate is not verified, as with ingress-nginx.
    Http1Tls,
    /// HTTP/2 over TLS, likewise.
    Http2Tls,
}

/// A change of the path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathChange {
    /// Replaces the whole path.
    Full(String),
    /// Replaces what [`PathMatch::Prefix`] matched. It has no trailing slash; an empty result becomes `/`.
    Prefix(String),
    /// Replaces the whole path. `${1}` to `${9}` are the groups of [`PathMatch::Regex`], and `$$` is `$`. If the
    /// template has a query, the request's own is appended to it.
    Template(String),
}

/// A redirect. What is `None` is taken from the request, and so is the query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Redirect {
    /// The status code.
    pub status: u16,
    /// If set, this is the whole `Location` header, and the other fields are `None`.
    pub location: Option<String>,
    /// `http` or `https`.
    pub scheme: Option<String>,
    /// The host name.
    pub host: Option<String>,
    /// `None` is the default port of `scheme` if that is set, else the listener's. A default port is left out of the URL.
    pub port: Option<u16>,
    /// The path.
    pub path: Option<PathChange>,
}

/// Changes of headers, in the order remove, set, add. Names are valid and in lower case, and values are valid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaderChanges {
    /// Removes all values.
    pub remove: Vec<String>,
    /// Replaces all values.
    pub set: Vec<(String, String)>,
    /// Appends a value.
    pub add: Vec<(String, String)>,
}

impl HeaderChanges {
    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.remove.is_empty() && self.set.is_empty() && self.add.is_empty()
    }
}

/// Cross-origin resource sharing. The texts are header values; an empty one is not sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cors {
    /// Each is `*`, an origin, or an origin with a wildcard for one or more labels, as `https://*.example.com`. A
    /// request's origin that matches is echoed, except that `*` is sent as `*` and never with credentials.
    /// `*://*` matches every origin but `null`.
    pub origins: Vec<String>,
    /// `Access-Control-Allow-Methods`.
    pub methods: String,
    /// `Access-Control-Allow-Headers`.
    pub headers: String,
    /// `Access-Control-Expose-Headers`.
    pub expose: String,
    /// `Access-Control-Allow-Credentials`.
    pub credentials: bool,
    /// `Access-Control-Max-Age`, in seconds.
    pub max_age: u32,
}
