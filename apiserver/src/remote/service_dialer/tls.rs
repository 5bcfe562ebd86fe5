//! Verifies an extension server's certificate against a CA bundle.

use std::{io, sync::Arc};

use rustls::{
    CertificateError,
    pki_types::{CertificateDer, pem::PemObject},
    sign::SingleCertAndKey,
};
use tls_verifier::{Bundle, Trust};
use tokio_rustls::TlsConnector;

use super::{DialError, Tls};

pub(crate) fn connector(tls: &Tls) -> Result<TlsConnector, DialError> {
    let trust = if tls.skip_verify {
        Trust::Any
    } else if tls.ca_bundle.is_empty() {
        Trust::System
    } else {
        let bundle = Bundle::new(CertificateDer::pem_slice_iter(&tls.ca_bundle).map_while(Result::ok).collect());
        if bundle.is_empty() {
            let message = "unable to load root certificates: unable to parse bytes as PEM block";
            return Err(DialError::Failed(message.to_owned()));
        }
        Trust::Bundle(bundle)
    };
    let builder = tls_verifier::client_builder(trust).map_err(|error| DialError::Failed(error.to_string()))?;
    let mut config = match &tls.identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone()))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config).into())
}

/// A failed handshake, in the words that users know from Kubernetes.
pub(super) fn explain(error: &io::Error) -> DialError {
    DialError::Failed(match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            "tls: failed to verify certificate: x509: certificate signed by unknown authority".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(reason)) => format!("tls: failed to verify certificate: x509: {reason}"),
        _ => format!("tls: handshake failed: {error}"),
    })
}
