//! What release 0.2.0 and earlier ones need: their Rust items, and the forms in which they keep and exchange data.
//!
//! The crate's root exports the public modules under their released paths. No other module imports from here.

mod claims;
mod conversion;
pub mod feed;
pub mod table;
#[cfg(test)]
mod tests;
pub mod translate;

/// What users, the ACME controller and the proxies agree on.
pub mod acme {
    use super::conversion::CHALLENGES;
    use super::table::{Certificate, Certificates};
    pub use crate::acme_terms::*;

    /// Makes the proxy that gets these certificates give this response to its challenge.
    pub fn add_challenge(certificates: &mut Certificates, response: &str) {
        let entry = Certificate { chain: String::new(), key: response.to_owned() };
        certificates.insert(format!("{CHALLENGES}{}", token(response)), entry);
    }
}
