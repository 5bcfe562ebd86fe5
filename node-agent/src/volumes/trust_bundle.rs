//! The `clusterTrustBundle` source of a projected volume.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::ClusterTrustBundleProjection;
use kube::Api;
use kube::api::ListParams;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::VolumeError;

/// The certificates of the selected bundles as PEM; empty if the source is optional and selects none.
pub(super) async fn read(client: &kube::Client, source: &ClusterTrustBundleProjection) -> Result<String, VolumeError> {
    let api: Api<ClusterTrustBundle> = Api::all(client.clone());
    let (bundles, missing) = match &source.name {
        Some(name) => {
            let bundle = api.get_opt(name).await.map_err(VolumeError::api("the ClusterTrustBundle", name))?;
            (Vec::from_iter(bundle), format!("clustertrustbundle {name:?} not found"))
        }
        None => {
            let signer = source.signer_name.as_deref().unwrap_or_default();
            let listed = api.list(&ListParams::default().fields(&format!("spec.signerName={signer}"))).await;
            let mut bundles = listed.map_err(VolumeError::api("the ClusterTrustBundles of the signer", signer))?.items;
            // Without a selector nothing is selected, and with an empty one everything.
            let selector = source.label_selector.as_ref().and_then(client::matching::label_selector);
            bundles.retain(|bundle| {
                let labels = bundle.metadata.labels.as_ref();
                selector.as_ref().is_some_and(|it| it.matches(|key| labels?.get(key).map(String::as_str)))
            });
            (bundles, format!("no ClusterTrustBundle of the signer {signer:?} matches the labelSelector"))
        }
    };
    if bundles.is_empty() && source.optional != Some(true) {
        return Err(VolumeError::Unmet(missing));
    }
    Ok(merge(bundles.iter().map(|bundle| bundle.spec.trust_bundle.as_str())))
}

/// Each certificate once and without comments, in an order that does not depend on the bundles'.
fn merge<'a>(bundles: impl Iterator<Item = &'a str>) -> String {
    let certificates =
        bundles.flat_map(|bundle| CertificateDer::pem_slice_iter(bundle.as_bytes()).map_while(Result::ok));
    let mut text = String::new();
    for certificate in BTreeSet::from_iter(certificates.map(|certificate| certificate.to_vec())) {
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        for line in certificate.chunks(48) {
            text.push_str(&STANDARD.encode(line));
            text.push('\n');
        }
        text.push_str("-----END CERTIFICATE-----\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_duplicates_are_dropped() {
        let [a, b] = ["a", "b"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap().cert.pem());
        let merged = merge([format!("a comment\n{a}{b}").as_str(), a.as_str()].into_iter());
        assert!(merged == format!("{a}{b}") || merged == format!("{b}{a}"), "{merged}");
        assert_eq!(merged, merge([b.as_str(), a.as_str()].into_iter()));
    }
}
