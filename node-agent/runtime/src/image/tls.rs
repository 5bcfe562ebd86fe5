//! TLS for registry connections: system CAs, a private CA and a client certificate.

use std::path::{Path, PathBuf};

use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tls_verifier::{Bundle, Trust};

/// The `tls` section of one registry.
#[derive(Debug, Clone, Default)]
pub(super) struct Tls {
    pub(super) ca_file: Option<PathBuf>,
    /// The files of the client's certificate and key.
    pub(super) identity: Option<(PathBuf, PathBuf)>,
    pub(super) skip_verify: bool,
}

impl Tls {
    /// Reads the files, and blocks. `needs_ca` makes it an error that no CA is trusted at all.
    pub(super) fn client_config(&self, needs_ca: bool) -> Result<ClientConfig, String> {
        self.with_system_cas(rustls_native_certs::load_native_certs().certs, needs_ca)
    }

    fn with_system_cas(
        &self,
        mut trusted: Vec<CertificateDer<'static>>,
        needs_ca: bool,
    ) -> Result<ClientConfig, String> {
        if let Some(path) = &self.ca_file {
            trusted.extend(certificates("ca_file", path)?);
        }
        let bundle = Bundle::new(trusted);
        if bundle.is_empty() && needs_ca && !self.skip_verify {
            return Err("this node has no CA certificates: install the ca-certificates package, or set tls.ca_file \
                        for this registry in registries.yaml"
                .to_owned());
        }
        let trust = if self.skip_verify { Trust::Any } else { Trust::Bundle(bundle) };
        let builder = tls_verifier::client_builder(trust).map_err(|error| error.to_string())?;
        let Some((certificate, key)) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_file(key)
            .map_err(|error| format!("key_file {} must hold a PEM private key: {error}", key.display()))?;
        builder
            .with_client_auth_cert(certificates("cert_file", certificate)?, key)
            .map_err(|error| format!("cert_file and key_file are not a usable pair: {error}"))
    }
}

fn certificates(field: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(format!("{field} {} holds no PEM certificate", path.display())),
        Err(error) => Err(format!("{field} {} cannot be read: {error}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_ca_bundle_is_an_error_only_where_one_is_needed() {
        let error = Tls::default().with_system_cas(Vec::new(), true).unwrap_err();
        assert!(error.contains("ca-certificates"), "{error}");
        Tls::default().with_system_cas(Vec::new(), false).unwrap();
        Tls { skip_verify: true, ..Tls::default() }.with_system_cas(Vec::new(), true).unwrap();
        let empty = tempfile::NamedTempFile::new().unwrap();
        let tls = Tls { ca_file: Some(empty.path().to_owned()), ..Tls::default() };
        assert!(tls.with_system_cas(Vec::new(), true).unwrap_err().contains("no PEM certificate"));
    }
}
