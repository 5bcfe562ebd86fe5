//! The API objects that a pod or a PersistentVolume refers to.

pub(crate) use apimachinery::facts::pod::MIRROR;
use apimachinery::{
    facts::pod::ephemeral_claim_name,
    view::{
        View as _,
        core::v1::{
            Container, LocalObjectReference, PersistentVolumeSpec, Pod, PodSpec, SecretReference, Volume,
            VolumeProjection,
        },
    },
};

/// The containers, then the init containers and the ephemeral ones.
pub(crate) fn containers(spec: PodSpec<'_>) -> impl Iterator<Item = Container<'_>> {
    let ephemeral = spec.ephemeral_containers().iter().map(Container::like);
    spec.containers().iter().chain(spec.init_containers()).chain(ephemeral)
}

/// The sources of all projected volumes of a pod.
pub(crate) fn projections(pod: Pod<'_>) -> impl Iterator<Item = VolumeProjection<'_>> {
    pod.spec().volumes().iter().flat_map(|volume| volume.projected().sources())
}

pub(crate) fn is_mirror(pod: Pod<'_>) -> bool {
    pod.metadata().annotations().contains_key(MIRROR)
}

/// The names of the objects of a resource, in the pod's namespace, that the pod refers to.
pub(crate) fn of_pod(pod: Pod<'_>, resource: &str) -> Vec<String> {
    let spec = pod.spec();
    let mut names = Vec::new();
    match resource {
        "serviceaccounts" => names.push(spec.service_account_name()),
        "configmaps" => {
            names.extend(spec.volumes().iter().map(|volume| volume.config_map().name()));
            names.extend(projections(pod).map(|source| source.config_map().name()));
            for container in containers(spec) {
                names.extend(container.env_from().iter().map(|source| source.config_map_ref().name()));
                names.extend(container.env().iter().map(|variable| variable.value_from().config_map_key_ref().name()));
            }
        }
        "secrets" => {
            names = mounted_secrets(pod);
            names.extend(spec.image_pull_secrets().iter().map(LocalObjectReference::name));
        }
        "persistentvolumeclaims" => return spec.volumes().iter().filter_map(|volume| claim_of(pod, volume)).collect(),
        "resourceclaims" => {
            names.extend(spec.resource_claims().iter().filter_map(|it| it.resource_claim_name()));
            names.extend(pod.status().resource_claim_statuses().iter().filter_map(|it| it.resource_claim_name()));
            names.push(pod.status().extended_resource_claim_status().resource_claim_name());
        }
        _ => {}
    }
    names.into_iter().filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The names of the Secrets in the pod's volumes and environment.
pub(crate) fn mounted_secrets(pod: Pod<'_>) -> Vec<&str> {
    let mut names = Vec::new();
    for volume in pod.spec().volumes() {
        names.extend([volume.secret().secret_name(), volume.azure_file().secret_name()]);
        names.extend(secret_refs(volume).map(LocalObjectReference::name));
        names.push(volume.csi().node_publish_secret_ref().name());
    }
    names.extend(projections(pod).map(|source| source.secret().name()));
    for container in containers(pod.spec()) {
        names.extend(container.env_from().iter().map(|source| source.secret_ref().name()));
        names.extend(container.env().iter().map(|variable| variable.value_from().secret_key_ref().name()));
    }
    names.retain(|name| !name.is_empty());
    names
}

/// The `secretRef` of each volume type that has one, in pods and PersistentVolumes alike.
fn secret_refs(volume: Volume<'_>) -> [LocalObjectReference<'_>; 7] {
    [
        volume.cephfs().secret_ref(),
        volume.cinder().secret_ref(),
        volume.flex_volume().secret_ref(),
        volume.iscsi().secret_ref(),
        volume.rbd().secret_ref(),
        volume.scale_io().secret_ref(),
        volume.storageos().secret_ref(),
    ]
}

/// The PersistentVolumeClaim behind a volume of the pod. That of an ephemeral volume is named after both.
pub(crate) fn claim_of(pod: Pod<'_>, volume: Volume<'_>) -> Option<String> {
    if volume.ephemeral().is_set() {
        let name = pod.metadata().name();
        return (!name.is_empty()).then(|| ephemeral_claim_name(name, volume.name()));
    }
    Some(volume.persistent_volume_claim().present()?.claim_name().to_owned())
}

/// Namespace and name of the Secrets that a node needs to mount a PersistentVolume. The claim's namespace is the default.
pub(crate) fn secrets_of_volume(spec: PersistentVolumeSpec<'_>) -> Vec<(&str, &str)> {
    let csi = spec.csi();
    // The other Secrets of a CSI volume are for the driver's controller.
    let of_csi = [csi.node_publish_secret_ref(), csi.node_stage_secret_ref(), csi.node_expand_secret_ref()];
    let references = secret_refs(Volume::like(spec)).map(SecretReference::like).into_iter().chain(of_csi);
    let azure = (spec.azure_file().secret_namespace().unwrap_or_default(), spec.azure_file().secret_name());
    references
        .map(|secret| (secret.namespace(), secret.name()))
        .chain([azure])
        .map(|(namespace, name)| (if namespace.is_empty() { spec.claim_ref().namespace() } else { namespace }, name))
        .filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_refers_to_what_it_mounts_reads_and_pulls_with() {
        let spec = json!({
            "volumes": [
                {"secret": {"secretName": "mounted"}},
                {"rbd": {"secretRef": {"name": "ceph"}}},
                {"projected": {"sources": [{"configMap": {"name": "root-ca"}}]}},
                {"persistentVolumeClaim": {"claimName": "data"}},
                {"name": "scratch", "ephemeral": {}},
            ],
            "containers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "key"}}}], "envFrom": [{"configMapRef": {"name": "all"}}]}],
            "imagePullSecrets": [{"name": "pull"}, {"name": ""}],
            "resourceClaims": [{"resourceClaimName": "gpu"}],
        });
        let status = json!({"resourceClaimStatuses": [{"resourceClaimName": "generated"}]});
        let pod = json!({"metadata": {"name": "p"}, "spec": spec, "status": status});
        let pod = Pod::of(&pod);
        assert_eq!(of_pod(pod, "secrets"), ["mounted", "ceph", "key", "pull"]);
        assert_eq!(of_pod(pod, "configmaps"), ["root-ca", "all"]);
        assert_eq!(of_pod(pod, "persistentvolumeclaims"), ["data", "p-scratch"]);
        assert_eq!(of_pod(pod, "resourceclaims"), ["gpu", "generated"]);
    }
}
