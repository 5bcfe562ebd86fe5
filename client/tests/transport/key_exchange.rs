//! The key exchange of a new TLS connection: post-quantum by default, and without a second round trip.

use std::sync::Arc;

use rustls::{ClientConfig, HandshakeKind, NamedGroup, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::master::Authority;

/// A client that offers these groups, and sends a key share for the first.
fn client_offering(authority: &Authority, groups: &[NamedGroup]) -> Arc<ClientConfig> {
    let mut provider = tls_provider::provider();
    let find = |name: &NamedGroup| *provider.kx_groups.iter().find(|group| group.name() == *name).unwrap();
    provider.kx_groups = groups.iter().map(find).collect();

    let mut roots = RootCertStore::empty();
    roots.add(authority.certificate()).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
}

async fn handshake(authority: &Authority, client: Arc<ClientConfig>) -> (NamedGroup, HandshakeKind) {
    let (near, far) = tokio::io::duplex(1 << 16);
    let connecting = TlsConnector::from(client).connect("kubernetes".try_into().unwrap(), near);
    let (connected, _accepted) = tokio::try_join!(connecting, authority.server().accept(far)).unwrap();

    let connection = connected.get_ref().1;
    (connection.negotiated_key_exchange_group().unwrap().name(), connection.handshake_kind().unwrap())
}

#[tokio::test]
async fn our_client_and_server_agree_on_a_post_quantum_group() {
    let authority = Authority::new();
    assert_eq!(handshake(&authority, authority.client()).await, (NamedGroup::X25519MLKEM768, HandshakeKind::Full));
}

#[tokio::test]
async fn a_server_takes_the_key_share_that_a_client_has_sent() {
    let authority = Authority::new();
    let browser = [NamedGroup::X25519MLKEM768, NamedGroup::X25519, NamedGroup::secp256r1, NamedGroup::secp384r1];

    for groups in [&browser[..], &browser[1..], &browser[2..], &browser[3..]] {
        let client = client_offering(&authority, groups);
        assert_eq!(handshake(&authority, client).await, (groups[0], HandshakeKind::Full));
    }
}
