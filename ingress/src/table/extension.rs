//! Settings of ports and backends, placed where a proxy that does not know them does no harm.
//!
//! Such a proxy never looks at a [`Port`], so each rule that depends on one also has a guard. It finds no endpoints
//! for an [`Upstream`] and responds with 503, and it never chooses a mirror, whose weight is 0.

use serde::{Deserialize, Serialize};

use super::{Host, Listener, ServerName};

/// Begins the keys of [`super::Certificates`] whose `chain` holds CA certificates.
pub(crate) const AUTHORITIES: &str = "ca:";
/// No client can send this server name.
const PORT_SETTINGS: &str = "#port";

/// The settings of a listener. They are its first certificate's name, in JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Port {
    pub(crate) transport: Transport,
    /// Whether a request gets 421 if its host and the connection's server name belong to different listeners of a
    /// Gateway. A listener's own host is the one that does not fall through.
    pub(crate) detects_misdirection: bool,
    pub(crate) clients: Option<ClientValidation>,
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
    /// Keys of [`super::Certificates`].
    pub(crate) authorities: Vec<String>,
    /// Whether clients without a valid certificate are served too.
    pub(crate) is_optional: bool,
}

/// A backend's Service with settings. It is the value of [`super::Backend::service`], in JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Upstream {
    /// A key of [`super::Table::endpoints`].
    pub(crate) service: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls: Option<BackendTls>,
    /// The numerator and the denominator of the share of requests that it gets a copy of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mirror: Option<(u32, u32)>,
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
    /// Keys of [`super::Certificates`].
    pub(crate) authorities: Vec<String>,
    /// The key of the certificate that the proxy presents.
    pub(crate) identity: Option<String>,
}

impl Port {
    pub(crate) fn of(listener: &Listener) -> serde_json::Result<Self> {
        match listener.certificates.first() {
            Some(ServerName { host: Host::Exact(name), certificate }) if name == PORT_SETTINGS => {
                serde_json::from_str(certificate)
            }
            _ => Ok(Self::default()),
        }
    }

    /// Gives these settings to a listener that has none.
    pub(crate) fn add_to(&self, listener: &mut Listener) {
        if *self != Self::default() {
            let certificate = serde_json::to_string(self).expect("the settings have no map");
            listener.certificates.insert(0, ServerName { host: Host::Exact(PORT_SETTINGS.to_owned()), certificate });
        }
    }
}

impl Upstream {
    pub(crate) fn decode(text: &str) -> serde_json::Result<Self> {
        if text.starts_with('{') {
            serde_json::from_str(text)
        } else {
            Ok(Self { service: text.to_owned(), ..Self::default() })
        }
    }

    pub(crate) fn encode(self) -> String {
        if self.tls.is_none() && self.mirror.is_none() {
            self.service
        } else {
            serde_json::to_string(&self).expect("the settings have no map")
        }
    }
}
