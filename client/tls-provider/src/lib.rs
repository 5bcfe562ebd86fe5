//! Chooses the cryptography of every TLS connection.

use rustls::crypto::CryptoProvider;

/// The algorithms of ring, which include no post-quantum key exchange.
#[doc(hidden)]
#[expect(deprecated, reason = "rustls recommends aws-lc, a large C library that deny.toml keeps out of the build")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
