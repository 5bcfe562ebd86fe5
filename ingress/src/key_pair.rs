//! Reads the certificate and key of a Secret, in the same way for the translation and for the proxy.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use rustls::sign::CertifiedKey;

use crate::route_table::Certificate;

const UNSUPPORTED_KEY: &str =
    "tls.key is not supported: use RSA of 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519";

/// The error is for the Secret's owner.
pub(crate) fn load(certificate: &Certificate) -> Result<Arc<CertifiedKey>, &'static str> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.chain.as_bytes()).collect();
    let (Ok(chain), Ok(key)) = (chain, PrivateKeyDer::from_pem_slice(certificate.key.as_bytes())) else {
        return Err("tls.crt or tls.key is not in PEM format, or the key is encrypted");
    };
    let key = tls_provider::provider().key_provider.load_private_key(key).map_err(|_| UNSUPPORTED_KEY)?;
    // rustls can compare the keys too, but refuses certificates of version 1.
    let leaf = chain.first().and_then(|leaf| x509_parser::parse_x509_certificate(leaf).ok());
    let (_, leaf) = leaf.ok_or("tls.crt must begin with an X.509 certificate in PEM format")?;
    if key.public_key().as_deref() != Some(leaf.public_key().raw) {
        return Err("tls.key must be the key of the first certificate in tls.crt");
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Made for this test with OpenSSL 3.0, since rcgen makes neither kind.
    const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIIBHjCBxQIUYE37ZS9fbWHX84CwVy0rsfim+9swCgYIKoZIzj0EAwIwEjEQMA4G
A1UEAwwHdjEudGVzdDAeFw0yNzAxMDIwODIwNTdaFw0yNzAyMDEwODIwNTdaMBIx
EDAOBgNVBAMMB3YxLnRlc3QwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAASvhSMc
F5xpJutT4fAiSGqzyZ4s0eX3Shwi2dk1nvPFpntGoBEvqKAEQFWkG7EXD9P4MVFE
e6eJ6gks/rmcaYQ9MAoGCCqGSM49BAMCA0gAMEUCIQDRBjHUNCjZeTyd86iTp2Ik
1nh0lTtUl/inndloNfgJ8wIgKbLjZsQhGvtrRTxX1/t+OA8HZ39seg2125KT0EDv
NG8=
-----END CERTIFICATE-----";
    const ITS_KEY: &str = "-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg2Q9u/nd6HIohmcxE
aXlAXWLPQktojSOeOfn/8PDzcmehRANCAASvhSMcF5xpJutT4fAiSGqzyZ4s0eX3
Shwi2dk1nvPFpntGoBEvqKAEQFWkG7EXD9P4MVFEe6eJ6gks/rmcaYQ9
-----END PRIVATE KEY-----";
    const SECP256K1_KEY: &str = "-----BEGIN PRIVATE KEY-----
MIGEAgEAMBAGByqGSM49AgEGBSuBBAAKBG0wawIBAQQgnra93AuFDxu20hQbKOzl
J575Axc9HMuWNKdd7iZsPQihRANCAASPK3uyTo2JH85tB9Kcv+YP0e9yD+FZkwWg
c1O7YRLQdwA8FwtnoRH5nn+LxboA1zoG6xhEyJhW69FQlguSgbXr
-----END PRIVATE KEY-----";

    #[test]
    fn a_certificate_of_version_1_is_loaded_and_a_bad_key_is_explained() {
        let with = |key: &str| load(&Certificate { chain: VERSION_1.to_owned(), key: key.to_owned() }).map(drop);
        assert_eq!(with(ITS_KEY), Ok(()));
        assert_eq!(with(SECP256K1_KEY), Err(UNSUPPORTED_KEY));
        let other = rcgen::KeyPair::generate().unwrap().serialize_pem();
        assert!(with(&other).unwrap_err().contains("the key of the first certificate"));
    }
}
