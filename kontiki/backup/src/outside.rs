//! The HTTP client for a server outside the cluster that the operator has named, such as a bucket or a receiver of alerts.

use std::{path::Path, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use url::{Host, Url};

/// It follows no redirect, and trusts the CAs in `ca_file` or else this machine's. `flag` names that file in errors.
pub fn client(endpoint: &Url, ca_file: Option<&Path>, flag: &str) -> Result<reqwest::ClientBuilder> {
    let roots = if endpoint.scheme() == "https" { roots(ca_file, flag)? } else { RootCertStore::empty() };
    let tls = ClientConfig::builder_with_provider(Arc::new(tls_provider::provider()));
    let tls = tls.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(concat!("kontiki/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none());
    let is_loopback = match endpoint.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    };
    Ok(if is_loopback { builder.no_proxy() } else { builder })
}

fn roots(ca_file: Option<&Path>, flag: &str) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    let Some(path) = ca_file else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return Ok(roots);
    };
    let pem = CertificateDer::pem_file_iter(path).with_context(|| format!("{flag} {}", path.display()))?;
    roots.add_parsable_certificates(pem.map_while(Result::ok));
    ensure!(!roots.is_empty(), "{flag} {} holds no certificate: give a PEM file", path.display());
    Ok(roots)
}
