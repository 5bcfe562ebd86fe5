//! `projected`: several sources in one directory.

use k8s_openapi::api::core::v1::{Pod, ProjectedVolumeSource, VolumeProjection};

use super::limits::VolumeSize;
use super::payload::{self, Access, Payload};
use super::pod_certificate::Credential;
use super::{VolumeError, Volumes, trust_bundle};
use crate::pod::field_ref::Facts;
use crate::pod::spec_of;

impl Volumes {
    pub(super) async fn projected(
        &self,
        pod: &Pod,
        volume: &str,
        source: &ProjectedVolumeSource,
        facts: &Facts,
    ) -> Result<Payload, VolumeError> {
        let access = Access { mode: source.default_mode, user: source.default_user };
        let (mut all, mut size) = (Payload::new(), VolumeSize::default());
        for (position, projection) in source.sources.as_deref().unwrap_or_default().iter().enumerate() {
            let files = self.projection(pod, (volume, position), projection, access, facts).await?;
            size.add_all(&files)?;
            all.extend(files);
        }
        Ok(all)
    }

    async fn projection(
        &self,
        pod: &Pod,
        (volume, position): (&str, usize),
        projection: &VolumeProjection,
        access: Access,
        facts: &Facts,
    ) -> Result<Payload, VolumeError> {
        let namespace = crate::pod::namespace(pod);
        if let Some(source) = &projection.config_map {
            let optional = source.optional == Some(true);
            let map = self.config_map(namespace, &source.name, optional).await?;
            return payload::config_map(map.as_ref(), source.items.as_deref(), access, optional);
        }
        if let Some(source) = &projection.secret {
            let optional = source.optional == Some(true);
            let secret = self.secret(namespace, &source.name, optional).await?;
            return payload::secret(secret.as_ref(), source.items.as_deref(), access, optional);
        }
        if let Some(source) = &projection.downward_api {
            return payload::downward_api(pod, facts, source.items.as_deref(), access);
        }
        if let Some(source) = &projection.service_account_token {
            let token = self.tokens.token(pod, volume, source).await?;
            let mut files = Payload::new();
            payload::add(&mut files, &source.path, token.into_bytes(), token_access(pod, access, source.user))?;
            return Ok(files);
        }
        let mut files = Payload::new();
        if let Some(source) = &projection.cluster_trust_bundle {
            let bundle = trust_bundle::read(&self.client, source).await?;
            payload::add(&mut files, &source.path, bundle.into_bytes(), token_access(pod, access, source.user))?;
        }
        if let Some(source) = &projection.pod_certificate {
            let Credential { key, chain, .. } = self.certificates.credential(pod, (volume, position), source).await?;
            for (path, content) in [
                (&source.credential_bundle_path, format!("{key}{chain}")),
                (&source.key_path, key),
                (&source.certificate_chain_path, chain),
            ] {
                if let Some(path) = path.as_deref().filter(|path| !path.is_empty()) {
                    payload::add(&mut files, path, content.into_bytes(), token_access(pod, access, source.user))?;
                }
            }
        }
        Ok(files)
    }
}

/// When it is known who reads a token, a key or a trust bundle, only that user (or the pod's `fsGroup`) may.
fn token_access(pod: &Pod, volume: Access, user: Option<i64>) -> Access {
    let security = spec_of(pod).security_context.as_ref();
    let user = user.or(volume.user).or_else(|| common_user(pod, security.and_then(|security| security.run_as_user)));
    let is_private = user.is_some() || security.is_some_and(|security| security.fs_group.is_some());
    Access { mode: if is_private { Some(0o600) } else { volume.mode }, user }
}

/// The `runAsUser` that all containers share.
fn common_user(pod: &Pod, of_pod: Option<i64>) -> Option<i64> {
    let mut users =
        crate::pod::all_containers(pod).map(|c| c.security_context.as_ref().and_then(|c| c.run_as_user).or(of_pod));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_token_is_private_when_its_reader_is_known() {
        let (user, group) = (|id: i64| json!({ "runAsUser": id }), json!({ "fsGroup": 5 }));
        for (of_pod, of_container, own, expected) in [
            (json!({}), json!({}), None, (0o644, None)),
            (user(1000), json!({}), None, (0o600, Some(1000))),
            (user(1000), user(1001), None, (0o644, None)),
            (json!({}), user(1000), None, (0o644, None)),
            (group, json!({}), None, (0o600, None)),
            (user(1000), json!({}), Some(7), (0o600, Some(7))),
        ] {
            let spec = json!({ "securityContext": of_pod, "containers": [{ "name": "a" }],
                "initContainers": [{ "name": "b", "securityContext": of_container }] });
            let pod: Pod = serde_json::from_value(json!({ "spec": spec })).unwrap();
            let access = token_access(&pod, Access { mode: Some(0o644), user: None }, own);
            assert_eq!((access.mode.unwrap(), access.user), expected, "{spec}");
        }
    }
}
