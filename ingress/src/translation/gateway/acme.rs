//! The certificates that a Gateway asks the ACME controller for.

use super::objects::{Gateway, Listener};
use crate::acme::RequestedCertificate;

impl Gateway {
    /// The certificates that it asks for, if it has the ACME annotation: one for each listener that ends TLS.
    pub fn requested_certificates(&self) -> Vec<RequestedCertificate> {
        let requested = |listener: &Listener| {
            let tls = listener.tls.as_ref().filter(|tls| tls.mode.as_deref() != Some("Passthrough"))?;
            let secret = tls.certificate_refs.first().filter(|to| to.is("", "Secret"))?.to("Secret", &self.metadata);
            let hosts = listener.hostname.iter().map(|name| name.to_ascii_lowercase()).collect();
            Some(RequestedCertificate { namespace: secret.namespace, secret: secret.name, hosts })
        };
        self.spec.listeners.iter().filter_map(requested).collect()
    }

    /// Whether it has a listener on the port where a CA asks for the response to its challenge.
    pub fn takes_challenges(&self) -> bool {
        self.spec.listeners.iter().any(|listener| listener.protocol == "HTTP" && listener.port == 80)
    }
}
