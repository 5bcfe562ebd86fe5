//! The `podCertificate` source of a projected volume: a key made on the node, and a certificate from a PodCertificateRequest.
//!
//! A restarted agent requests new certificates. Until a master responds, pods get the last ones from the checkpoint.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::clock;
use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::PodCertificateRequest;
use k8s_openapi::api::core::v1::{Node, Pod, PodCertificateProjection, ServiceAccount};
use kube::Api;
use kube::api::PostParams;
use parking_lot::Mutex;
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;
use tokio::time::Instant;

use super::{VolumeError, unmet};
use crate::pod::{name, namespace, spec_of, uid};

/// The pauses while a quick signer is waited for, in milliseconds.
const PAUSES: [u64; 5] = [20, 50, 100, 200, 400];
/// A request that was denied or has failed is replaced after this time.
const RETRY: Duration = Duration::from_secs(600);
const OPENSSL_TIMEOUT: Duration = Duration::from_secs(60);

/// A key and its certificate chain, as PEM.
#[derive(Clone)]
pub(super) struct Credential {
    pub(super) key: String,
    pub(super) chain: String,
    /// From its arrival until its renewal. After the clock is set back, it may not be valid yet.
    fresh: std::ops::Range<Timestamp>,
    expires: Timestamp,
}

#[derive(Clone)]
struct Pending {
    name: String,
    key: String,
    created: Instant,
}

#[derive(Clone, Default)]
struct State {
    current: Option<Credential>,
    pending: Option<Pending>,
}

/// Pod UID, volume, and the source's position in the volume.
type Key = (String, String, usize);

/// The pod certificates of this node.
pub(super) struct Certificates {
    client: kube::Client,
    known: Mutex<BTreeMap<Key, State>>,
}

impl Certificates {
    pub(super) fn new(client: kube::Client) -> Self {
        Self { client, known: Mutex::default() }
    }

    pub(super) fn forget(&self, uid: &str) {
        self.known.lock().retain(|(of, _, _), _| of != uid);
    }

    /// Renews the certificate from the time that its signer names. Until it expires, it is used if the renewal fails.
    pub(super) async fn credential(
        &self,
        pod: &Pod,
        (volume, position): (&str, usize),
        source: &PodCertificateProjection,
    ) -> Result<Credential, VolumeError> {
        let key = (uid(pod).to_owned(), volume.to_owned(), position);
        let mut state = self.known.lock().get(&key).cloned().unwrap_or_default();
        if let Some(current) = state.current.as_ref().filter(|current| current.fresh.contains(&clock::now())) {
            return Ok(current.clone());
        }
        let result = self.renew(pod, source, &mut state.pending).await;
        if let Ok(credential) = &result {
            state = State { current: Some(credential.clone()), pending: None };
        }
        self.known.lock().insert(key, state.clone());
        result.or_else(|error| state.current.filter(|current| clock::now() < current.expires).ok_or(error))
    }

    async fn renew(
        &self,
        pod: &Pod,
        source: &PodCertificateProjection,
        pending: &mut Option<Pending>,
    ) -> Result<Credential, VolumeError> {
        let api: Api<PodCertificateRequest> = Api::namespaced(self.client.clone(), namespace(pod));
        let Pending { name, key, created } = match pending.clone() {
            Some(known) => known,
            None => pending.insert(self.request(&api, pod, source).await?).clone(),
        };
        let signer = &source.signer_name;
        for pause in PAUSES {
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let status = match api.get(&name).await {
                Ok(request) => request.status.unwrap_or_default(),
                // A node may read only its own requests, so one that was deleted is forbidden.
                Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => {
                    if created.elapsed() < Duration::from_secs(5) {
                        continue;
                    }
                    *pending = None;
                    break;
                }
                Err(error) => return Err(VolumeError::api("the PodCertificateRequest", &name)(error)),
            };
            if let (Some(chain), Some(refresh_at), Some(expires)) =
                (status.certificate_chain, status.begin_refresh_at, status.not_after)
            {
                return Ok(Credential { key, chain, fresh: clock::now()..refresh_at.0, expires: expires.0 });
            }
            if let Some(refusal) = status.conditions.iter().flatten().find(|condition| condition.type_ != "Issued") {
                if created.elapsed() >= RETRY {
                    *pending = None;
                }
                let (kind, reason, message) = (&refusal.type_, &refusal.reason, &refusal.message);
                return Err(unmet(format!("the PodCertificateRequest {name} is {kind}: {reason}: {message}")));
            }
        }
        let fix = format!("check that a controller for the signer {signer} runs");
        Err(unmet(format!("the PodCertificateRequest {name} is not issued yet: {fix}")))
    }

    async fn request(
        &self,
        api: &Api<PodCertificateRequest>,
        pod: &Pod,
        source: &PodCertificateProjection,
    ) -> Result<Pending, VolumeError> {
        let node_name = spec_of(pod).node_name.as_deref().unwrap_or_default();
        let account_name = spec_of(pod).service_account_name.as_deref().unwrap_or("default");
        let nodes: Api<Node> = Api::all(self.client.clone());
        let node = nodes.get(node_name).await.map_err(VolumeError::api("the node", node_name))?;
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), namespace(pod));
        let account =
            accounts.get(account_name).await.map_err(VolumeError::api("the service account", account_name))?;
        let (key, stub) = generate(&source.key_type).await.map_err(VolumeError::Unmet)?;
        let owner = json!({ "apiVersion": "v1", "kind": "Pod", "name": name(pod), "uid": uid(pod) });
        let request = json!({
            "metadata": { "generateName": "req-", "ownerReferences": [owner] },
            "spec": {
                "signerName": source.signer_name, "podName": name(pod), "podUID": uid(pod),
                "serviceAccountName": account_name, "serviceAccountUID": account.metadata.uid,
                "nodeName": node_name, "nodeUID": node.metadata.uid,
                "maxExpirationSeconds": source.max_expiration_seconds,
                "stubPKCS10Request": k8s_openapi::ByteString(stub),
                "unverifiedUserAnnotations": source.user_annotations,
            },
        });
        let failed = |error: &dyn std::fmt::Display| unmet(format!("cannot create a PodCertificateRequest: {error}"));
        let request: PodCertificateRequest = serde_json::from_value(request).map_err(|error| failed(&error))?;
        let created = api.create(&PostParams::default(), &request).await.map_err(|error| failed(&error))?;
        Ok(Pending { name: created.metadata.name.unwrap_or_default(), key, created: Instant::now() })
    }
}

/// A PKCS #8 key as PEM, and an empty PKCS #10 request that it has signed.
async fn generate(key_type: &str) -> Result<(String, Vec<u8>), String> {
    let algorithm = match key_type {
        "ECDSAP256" => &rcgen::PKCS_ECDSA_P256_SHA256,
        "ECDSAP384" => &rcgen::PKCS_ECDSA_P384_SHA384,
        "ED25519" => &rcgen::PKCS_ED25519,
        "ECDSAP521" => return with_openssl(key_type, &["ec", "-pkeyopt", "ec_paramgen_curve:P-521"]).await,
        "RSA3072" => return with_openssl(key_type, &["rsa:3072"]).await,
        "RSA4096" => return with_openssl(key_type, &["rsa:4096"]).await,
        other => return Err(format!("unknown keyType {other:?}: use ED25519 or ECDSAP256")),
    };
    let key = rcgen::KeyPair::generate_for(algorithm).map_err(|error| error.to_string())?;
    let mut parameters = rcgen::CertificateParams::default();
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    let request = parameters.serialize_request(&key).map_err(|error| error.to_string())?;
    Ok((key.serialize_pem(), request.der().to_vec()))
}

/// For the key types that the agent's own cryptography cannot generate.
async fn with_openssl(key_type: &str, key_options: &[&str]) -> Result<(String, Vec<u8>), String> {
    let failed = |problem: String| {
        format!("keyType {key_type} needs openssl on the node ({problem}): install it, or use ED25519 or ECDSAP256")
    };
    let mut command = tokio::process::Command::new("openssl");
    command.args(["req", "-new", "-nodes", "-keyout", "-", "-subj", "/", "-config", "/dev/null", "-newkey"]);
    command.args(key_options).stdin(std::process::Stdio::null()).kill_on_drop(true);
    let output =
        tokio::time::timeout(OPENSSL_TIMEOUT, command.output()).await.map_err(|_| failed("timed out".into()))?;
    let output = output.map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let key = text.split_once("-----BEGIN CERTIFICATE REQUEST-----").map(|(key, _)| key.to_owned());
    match (key, CertificateSigningRequestDer::from_pem_slice(&output.stdout)) {
        (Some(key), Ok(request)) if output.status.success() => Ok((key, request.to_vec())),
        _ => Err(failed(output.status.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use x509_parser::certification_request::X509CertificationRequest;
    use x509_parser::prelude::FromDer;

    use super::*;

    #[tokio::test]
    async fn keys_have_the_requested_type_and_an_empty_request() {
        for (key_type, public_bytes) in [("ED25519", 32), ("ECDSAP256", 65), ("ECDSAP384", 97), ("ECDSAP521", 133)] {
            let (key, request) = generate(key_type).await.unwrap();
            assert!(key.starts_with("-----BEGIN PRIVATE KEY-----\n") && key.ends_with("-----END PRIVATE KEY-----\n"));
            let info = X509CertificationRequest::from_der(&request).unwrap().1.certification_request_info;
            assert_eq!(info.subject_pki.subject_public_key.data.len(), public_bytes, "{key_type}");
            assert_eq!(info.subject.iter().count(), 0);
        }
    }
}
