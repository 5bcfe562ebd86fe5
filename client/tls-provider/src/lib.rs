//! Chooses the cryptography of every TLS connection.

use rustls::crypto::{CryptoProvider, aws_lc_rs, aws_lc_rs::kx_group};

/// The algorithms of AWS-LC, with the post-quantum key exchange that Kubernetes prefers.
pub fn provider() -> CryptoProvider {
    // A client sends key shares for its first group and for the X25519 within it, so that a server without ML-KEM needs no second round trip.
    let kx_groups = vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() }
}
