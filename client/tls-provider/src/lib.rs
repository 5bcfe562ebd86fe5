//! Chooses the cryptography of every TLS connection.

use rustls::crypto::{CryptoProvider, ring::kx_group};

/// The algorithms of ring, which include no post-quantum key exchange.
#[expect(deprecated, reason = "rustls recommends aws-lc, a large C library that deny.toml keeps out of the build")]
pub fn provider() -> CryptoProvider {
    // A client sends a key share for its first group. By default that is P-384, which takes many times longer to compute.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() }
}
