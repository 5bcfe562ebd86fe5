//! A certificate's Secret: whether it is this controller's, and what it holds.

use std::collections::BTreeSet;

use instant_acme::CertificateIdentifier;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

/// Marks the Secrets that this controller may write.
pub(crate) const LABEL: &str = "kontiki.io/issued-by";
const LABEL_VALUE: &str = "acme";
/// The CA that the certificate is from.
const DIRECTORY: &str = "kontiki.io/acme-directory";
/// cert-manager takes a Secret over without removing its labels.
const CERT_MANAGER: &str = "cert-manager.io/certificate-name";
const CHAIN: &str = "tls.crt";
const KEY: &str = "tls.key";

/// What decides when a certificate is replaced. Times are in seconds of Unix time.
pub(crate) struct Leaf {
    pub(crate) hosts: BTreeSet<String>,
    /// After two thirds of its lifetime.
    pub(crate) renew_at: i64,
    pub(crate) expires: i64,
    /// As ACME Renewal Information names it. Empty if it has no such name.
    pub(crate) id: String,
}

impl Leaf {
    /// The first certificate of a chain in PEM.
    pub(crate) fn parse(chain: &[u8]) -> Option<Self> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(chain).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let names = certificate.subject_alternative_name().ok()??;
        let hosts = names.value.general_names.iter().filter_map(|name| match name {
            GeneralName::DNSName(host) => Some(host.to_ascii_lowercase()),
            _ => None,
        });
        let validity = certificate.validity();
        let (begins, expires) = (validity.not_before.timestamp(), validity.not_after.timestamp());
        let der = CertificateDer::from(pem.contents.as_slice());
        let id = CertificateIdentifier::try_from(&der).map_or_default(|id| id.to_string());
        Some(Self { hosts: hosts.collect(), renew_at: expires - (expires - begins) / 3, expires, id })
    }

    /// The certificate in a Secret, if it is from this CA.
    pub(super) fn of(secret: &Secret, directory: &str) -> Option<Self> {
        secret.annotations().get(DIRECTORY).filter(|own| *own == directory)?;
        let data = secret.data.as_ref()?;
        data.get(KEY).filter(|key| !key.0.is_empty())?;
        Self::parse(&data.get(CHAIN)?.0)
    }
}

pub(crate) fn is_own(secret: &Secret) -> bool {
    let label = secret.labels().get(LABEL);
    label.is_some_and(|value| value == LABEL_VALUE) && !secret.annotations().contains_key(CERT_MANAGER)
}

/// Puts a certificate into a Secret, and keeps what else that has.
pub(crate) fn fill(secret: &mut Secret, directory: &str, chain: &str, key: &str) {
    secret.type_.get_or_insert_with(|| "kubernetes.io/tls".to_owned());
    secret.metadata.labels.get_or_insert_default().insert(LABEL.to_owned(), LABEL_VALUE.to_owned());
    secret.metadata.annotations.get_or_insert_default().insert(DIRECTORY.to_owned(), directory.to_owned());
    let files = [(CHAIN, chain), (KEY, key)].map(|(name, text)| (name.to_owned(), ByteString(text.into())));
    secret.data.get_or_insert_default().extend(files);
}
