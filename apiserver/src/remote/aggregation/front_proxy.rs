//! The front proxy: the client certificate that aggregated servers trust, and the headers that name the user.

use std::sync::Arc;

use api::status::Status;
use apimachinery::percent;
use http::{HeaderMap, HeaderName, HeaderValue};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
};
use serde_json::{Value, json};

use crate::{error::Result, request::user::UserInfo};

/// The common name that the front proxy's client certificate must have.
pub const FRONT_PROXY_CLIENT: &str = "front-proxy-client";
/// Only the front proxy may send headers that begin with this.
pub(crate) const HEADER_PREFIX: &str = "x-remote-";
const USER: &str = "X-Remote-User";
const UID: &str = "X-Remote-Uid";
const GROUP: &str = "X-Remote-Group";
const EXTRA: &str = "X-Remote-Extra-";

/// The front proxy's certificate or key cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("the front proxy's client certificate cannot be used: {0}")]
pub struct FrontProxyError(String);

/// This master's identity towards aggregated servers.
pub(crate) struct FrontProxy {
    /// The CAs that they should trust, PEM.
    ca_bundle: String,
    pub(crate) identity: Arc<CertifiedKey>,
}

impl FrontProxy {
    /// All three are PEM.
    pub(crate) fn new(ca_bundle: &str, certificate: &str, key: &str) -> Result<Self, FrontProxyError> {
        let invalid = |error: &dyn std::fmt::Display| FrontProxyError(error.to_string());
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|error| invalid(&error))?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|error| invalid(&error))?;
        let identity = CertifiedKey::from_der(vec![certificate], key, &tls_provider::provider());
        Ok(Self { ca_bundle: ca_bundle.to_owned(), identity: Arc::new(identity.map_err(|error| invalid(&error))?) })
    }

    /// The entries of the ConfigMap `extension-apiserver-authentication`.
    pub(crate) fn published(&self) -> [(&'static str, Value); 6] {
        let list = |item: &str| Value::from(json!([item]).to_string());
        [
            ("requestheader-client-ca-file", self.ca_bundle.as_str().into()),
            ("requestheader-allowed-names", list(FRONT_PROXY_CLIENT)),
            ("requestheader-username-headers", list(USER)),
            ("requestheader-uid-headers", list(UID)),
            ("requestheader-group-headers", list(GROUP)),
            ("requestheader-extra-headers-prefix", list(EXTRA)),
        ]
    }
}

/// Adds the headers that name the user.
pub(crate) fn identify(headers: &mut HeaderMap, user: &UserInfo) -> Result<()> {
    let mut add = |name: &str, value: &str| -> Result<()> {
        let refused = || Status::bad_request(format!("{value:?} cannot be sent to an aggregated API server as {name}"));
        // The receiver trims white space, and would see another user.
        let header = HeaderValue::from_bytes(value.as_bytes()).ok().filter(|_| value.trim_ascii() == value);
        let (name, header) = HeaderName::from_bytes(name.as_bytes()).ok().zip(header).ok_or_else(refused)?;
        headers.try_append(name, header).map_err(|_| refused())?;
        Ok(())
    };
    add(USER, &user.name)?;
    if !user.uid.is_empty() {
        add(UID, &user.uid)?;
    }
    user.groups.iter().try_for_each(|group| add(GROUP, group))?;
    for (key, values) in &user.extra {
        let name = format!("{EXTRA}{}", percent::encode(key));
        values.iter().try_for_each(|value| add(&name, value))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_a_header_would_change_is_refused() {
        for (name, is_sent) in
            [("Zoë Doe", true), (" admin", false), ("admin\t", false), ("a\r\nx-remote-group: b", false)]
        {
            let user = UserInfo { name: name.to_owned(), ..UserInfo::default() };
            assert_eq!(identify(&mut HeaderMap::new(), &user).is_ok(), is_sent, "{name:?}");
        }
    }
}
