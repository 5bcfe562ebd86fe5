//! What an operator chose for ACME certificates.

use std::fmt;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::meta::fnv1a;

/// The default of [`Options::weekly_limit`]. Let's Encrypt issues 50 a week under one domain.
pub const WEEKLY_LIMIT: u16 = 20;

/// The CA and its account. Only an administrator chooses them.
#[derive(Clone)]
pub struct Options {
    /// The URL of the CA's directory. Whoever sets it agrees to the CA's terms.
    pub directory: String,
    /// The account's contacts, as URLs.
    pub contacts: Vec<String>,
    /// The key ID and the key of an external account binding.
    pub external_account: Option<(String, Vec<u8>)>,
    /// How many certificates one namespace gets in a week, beside renewals.
    pub weekly_limit: u16,
    /// Without any, those of the machine count.
    pub(crate) roots: RootCertStore,
}

impl fmt::Debug for Options {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Options").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl Options {
    /// For the CA with this directory.
    pub fn new(directory: String) -> Self {
        let roots = RootCertStore::empty();
        Self { directory, contacts: Vec::new(), external_account: None, weekly_limit: WEEKLY_LIMIT, roots }
    }

    /// Verifies the CA's server by the certificates in `pem`, instead of the machine's. Returns how many it has.
    pub fn trust(&mut self, pem: &[u8]) -> usize {
        self.roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).map_while(Result::ok)).0
    }

    /// Changes with the settings that an order can fail by.
    pub(crate) fn digest(&self) -> u32 {
        let mut parts: Vec<&[u8]> = self.contacts.iter().map(String::as_bytes).collect();
        parts.extend(self.external_account.iter().map(|(id, _)| id.as_bytes()));
        parts.extend(self.roots.roots.iter().map(|root| &*root.subject_public_key_info));
        fnv1a(&parts)
    }
}
