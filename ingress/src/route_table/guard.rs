//! Guards: what a rule demands of a request or a connection beside its source address.

use serde::{Deserialize, Serialize};

use super::Protocol;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) enum Guard {
    /// Basic authentication, with a value for `WWW-Authenticate` and a key of [`super::Credentials::users`].
    Basic {
        challenge: String,
        users: String,
    },
    External(External),
    /// TLS for the host goes to the backend unopened. Only as the first rule of a host.
    Passthrough,
    /// The rule takes whole connections or UDP sessions, and no requests. Only as the first rule of a host.
    Stream {
        /// Whether the proxy ends the client's TLS.
        terminates: bool,
    },
    /// The client must have a certificate that the port's CAs have signed.
    ClientCertificate,
    /// Stands for what a later release demands. Every request gets 500.
    Unknown,
}

/// A Service that is asked about each request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct External {
    /// A key of [`super::Table::endpoints`].
    pub(crate) service: String,
    pub(crate) protocol: Protocol,
    pub(crate) method: String,
    /// `None` is the client's.
    pub(crate) host: Option<String>,
    /// The path and the query.
    pub(crate) target: String,
    /// Where 401 redirects to, for [`expand`].
    pub(crate) sign_in: Option<String>,
    /// `X-Auth-Request-Redirect`, for [`expand`].
    pub(crate) return_to: String,
    /// Copied from its response to the backend's request.
    pub(crate) headers: Vec<String>,
    /// Whether its cookies are also sent with errors.
    pub(crate) always_sets_cookies: bool,
}

/// The values of nginx's variables for one request.
#[derive(Default)]
pub(crate) struct Variables<'a> {
    pub(crate) scheme: &'a str,
    pub(crate) host: &'a str,
    pub(crate) authority: &'a str,
    pub(crate) method: &'a str,
    pub(crate) target: &'a str,
}

/// Replaces each `$name` and `${name}`. The error is the name of an unknown variable.
pub(crate) fn expand<'a>(template: &'a str, variables: &Variables<'_>) -> Result<String, &'a str> {
    let mut pieces = template.split('$');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let end = piece.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(piece.len());
        let braced = piece.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let (name, rest) = braced.unwrap_or(piece.split_at(end));
        match name {
            "scheme" | "pass_access_scheme" => text.push_str(variables.scheme),
            "host" => text.push_str(variables.host),
            "http_host" | "best_http_host" => text.push_str(variables.authority),
            "request_method" => text.push_str(variables.method),
            "request_uri" => text.push_str(variables.target),
            "escaped_request_uri" => text.extend(url::form_urlencoded::byte_serialize(variables.target.as_bytes())),
            _ => return Err(name),
        }
        text.push_str(rest);
    }
    Ok(text)
}
