//! Chooses the cryptography of every TLS connection, and finds out why one has failed.

use std::{error::Error, io};

use rustls::{
    CertificateError,
    crypto::{CryptoProvider, aws_lc_rs, aws_lc_rs::kx_group},
};

mod verifier;

pub use verifier::server_verifier;

/// The algorithms of AWS-LC, with the post-quantum key exchange that Kubernetes prefers.
pub fn provider() -> CryptoProvider {
    // A client sends key shares for its first group and for the X25519 within it, so that a server without ML-KEM needs no second round trip.
    let kx_groups = vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() }
}

/// The error of TLS among the causes of `error`, if there is one.
pub fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    // The source of an `io::Error` skips the error that it wraps.
    match error.downcast_ref::<io::Error>() {
        Some(error) => tls_error(error.get_ref()?),
        None => error.downcast_ref::<rustls::Error>().or_else(|| tls_error(error.source()?)),
    }
}

/// Whether `error` means that no trusted CA has issued the server's certificate.
pub fn is_untrusted(error: &(dyn Error + 'static)) -> bool {
    // A self-signed certificate that is marked as a CA has no variant of its own.
    matches!(
        tls_error(error),
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_tls_is_found_inside_errors_of_io() {
        let wrapped = |error: CertificateError| io::Error::other(io::Error::other(rustls::Error::from(error)));
        assert!(is_untrusted(&wrapped(CertificateError::UnknownIssuer)));
        assert!(!is_untrusted(&wrapped(CertificateError::Expired)));
        assert!(tls_error(&io::Error::other("invalid peer certificate: UnknownIssuer")).is_none());
    }
}
