//! Registry credentials from the pod's image pull secrets.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use node_agent_runtime::image::{Credential, PullSecret, decode_auth};
use serde::Deserialize;

use super::Worker;
use crate::pod::spec_of;

/// How long a container's start waits for the API.
const API_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct DockerConfig {
    auths: Option<BTreeMap<String, Auth>>,
}

#[derive(Deserialize)]
struct Auth {
    username: Option<String>,
    password: Option<String>,
    auth: Option<String>,
}

/// The credentials in a pod's `imagePullSecrets`.
#[derive(Default)]
pub(super) struct PullSecrets {
    pub(super) found: Vec<PullSecret>,
    /// Some may be missing because the API did not answer.
    pub(super) api_failed: bool,
}

impl Worker {
    /// A secret that is missing or malformed gets an Event and is left out: the image may be public.
    pub(super) async fn pull_secrets(&self, pod: &Pod) -> PullSecrets {
        let references = spec_of(pod).image_pull_secrets.iter().flatten();
        let names: Vec<_> = references.map(|one| one.name.as_str()).filter(|name| !name.is_empty()).collect();
        let responses =
            join_all(names.iter().map(|name| tokio::time::timeout(API_TIMEOUT, self.secret(pod, name)))).await;
        let (mut secrets, mut missing) = (PullSecrets::default(), Vec::new());
        for (name, response) in names.into_iter().zip(responses) {
            secrets.api_failed |= !matches!(response, Ok(Ok(_)));
            match response.ok().and_then(Result::ok).flatten().as_ref().map(of_secret) {
                Some(Ok(found)) => secrets.found.extend(found),
                Some(Err(why)) => {
                    self.events
                        .warn("FailedToRetrieveImagePullSecret", format!("Cannot use image pull secret {name}: {why}"));
                }
                None => missing.push(name),
            }
        }
        if !missing.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                missing.join(", ")
            );
            self.events.warn("FailedToRetrieveImagePullSecret", message);
        }
        secrets
    }
}

/// Errors never quote the secret's content.
fn of_secret(secret: &Secret) -> Result<Vec<PullSecret>, String> {
    let data = |key: &str| secret.data.as_ref().and_then(|data| data.get(key)).map_or(&[][..], |bytes| &bytes.0);
    let auths = match secret.type_.as_deref() {
        Some("kubernetes.io/dockerconfigjson") => {
            serde_json::from_slice::<DockerConfig>(data(".dockerconfigjson")).map(|config| config.auths)
        }
        Some("kubernetes.io/dockercfg") => serde_json::from_slice(data(".dockercfg")),
        _ => {
            let fix = "create it with \"kubectl create secret docker-registry\"";
            return Err(format!("its type is not kubernetes.io/dockerconfigjson; {fix}"));
        }
    };
    let auths = auths.map_err(|_| "it does not hold a Docker configuration".to_owned())?;
    let mut found = Vec::new();
    for (registry, auth) in auths.into_iter().flatten() {
        let (username, password) = match auth.auth.filter(|auth| !auth.is_empty()) {
            Some(auth) => decode_auth(&auth).ok_or("an \"auth\" field is not USER:PASSWORD in base64")?,
            None => (auth.username.unwrap_or_default(), auth.password.unwrap_or_default()),
        };
        if !username.is_empty() || !password.is_empty() {
            let credential = Credential { registry, username, password };
            found.push(PullSecret { uid: secret.metadata.uid.clone(), credential });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(kind: &str, key: &str, config: &str) -> Result<Vec<String>, String> {
        let data = BTreeMap::from([(key.to_owned(), k8s_openapi::ByteString(config.as_bytes().to_vec()))]);
        let secret = Secret { type_: Some(kind.to_owned()), data: Some(data), ..Secret::default() };
        let text = |Credential { registry, username, password }| format!("{registry} {username} {password}");
        Ok(of_secret(&secret)?.into_iter().map(|secret| text(secret.credential)).collect())
    }

    #[test]
    fn both_types_of_secret_and_both_forms_of_credentials_are_read() {
        let auths = r#"{"a":{"username":"u","password":"p"},"b":{"username":"old","auth":"dTpwOng"},"c":{}}"#;
        let config = format!(r#"{{"auths":{auths}}}"#);
        let expected = ["a u p", "b u p:x"];
        assert_eq!(read("kubernetes.io/dockerconfigjson", ".dockerconfigjson", &config).unwrap(), expected);
        assert_eq!(read("kubernetes.io/dockercfg", ".dockercfg", auths).unwrap(), expected);
        assert!(read("Opaque", ".dockerconfigjson", &config).unwrap_err().contains("docker-registry"));
        assert!(read("kubernetes.io/dockercfg", ".dockercfg", r#"{"a":{"auth":"?"}}"#).unwrap_err().contains("base64"));
        assert!(!read("kubernetes.io/dockercfg", ".dockercfg", r#"{"a":"marker"}"#).unwrap_err().contains("marker"));
    }
}
