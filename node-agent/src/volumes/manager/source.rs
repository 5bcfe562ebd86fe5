//! From a pod's volume to the [`VolumeSpec`] that plugins work with.

use std::collections::BTreeMap;

use apimachinery::view::View as _;
use apimachinery::view::core::v1::{PersistentVolumeSpec, SecretReference};
use client::storage::claim_name;
use client::{csi_translation, matching};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kube::Api;
use serde_json::{Value, json};

use crate::pod::{all_containers, ephemeral_containers, name, namespace, uid};
use crate::volumes::plugin::VolumeSpec;
use crate::volumes::{VolumeError, is_api_data, unmet};

apimachinery::view! {
    /// What many kinds of volume source have in common.
    struct AnySource, AnySourceMut {
        "readOnly" read_only: bool,
        "secretRef" secret_ref: SecretReference<'a>,
    }
}

/// Whether the volume manager sets the volume up, and not the pod's worker.
pub(crate) fn is_managed(volume: &Volume) -> bool {
    volume.empty_dir.is_none() && volume.host_path.is_none() && volume.image.is_none() && !is_api_data(volume)
}

/// Identifies a volume within its pod. Two volumes with one claim are mounted once.
pub(super) fn key(pod: &Pod, volume: &Volume) -> String {
    claim_name(name(pod), volume).map_or_else(|| volume.name.clone(), |claim| format!("claim/{claim}"))
}

/// The volume's entry in the checkpoint. Only one that [`is_safe_alone`] has it.
pub(crate) fn entry(pod: &Pod, volume: &Volume) -> String {
    format!("source/{}", key(pod, volume))
}

/// Whether the volume is on the node's own disks, so that it needs no server and no driver.
pub(super) fn is_local(spec: &VolumeSpec) -> bool {
    let source = &spec.source;
    let is_built_in = source.csi.as_ref().is_some_and(|csi| csi.driver == kontiki_api::local_storage::DRIVER);
    is_built_in || source.local.is_some() || source.host_path.is_some() || spec.git_repo.is_some()
}

/// Whether the volume may be mounted without asking a master: no other node can have it, or several may.
pub(super) fn is_safe_alone(spec: &VolumeSpec) -> bool {
    let source = &spec.source;
    let is_shared =
        spec.inline_in.is_some() || ["ReadWriteMany", "ReadOnlyMany"].iter().any(|it| spec.has_access_mode(it));
    let is_provisioned_share = source
        .csi
        .as_ref()
        .is_some_and(|csi| csi.driver == kontiki_api::shared_storage::DRIVER && csi.node_stage_secret_ref.is_none());
    is_local(spec) || ((source.nfs.is_some() || is_provisioned_share) && is_shared)
}

pub(super) fn asks_read_only(volume: &Volume) -> bool {
    volume.persistent_volume_claim.as_ref().is_some_and(|source| source.read_only == Some(true))
}

/// Whether the volume's source, or every use of the claim in the pod, is read-only.
pub(super) fn is_read_only(pod: &Pod, volume: &Volume, spec: &VolumeSpec) -> bool {
    let own = key(pod, volume);
    let mut uses = crate::volumes::declared(pod).iter().filter(|other| key(pod, other) == own);
    let source = json!(spec.source);
    let mut fields = source.as_object().into_iter().flatten();
    fields.any(|(_, field)| AnySource::of(field).read_only()) || uses.all(asks_read_only)
}

/// The volume, and its claim if it has one.
pub(super) async fn resolve(
    client: &kube::Client,
    pod: &Pod,
    volume: &Volume,
) -> Result<(VolumeSpec, Option<PersistentVolumeClaim>), VolumeError> {
    let Some(claim) = claim_name(name(pod), volume) else { return Ok((inline(pod, volume)?, None)) };
    let claim = read_claim(client, namespace(pod), &claim).await?;
    let owners = claim.metadata.owner_references.as_deref().unwrap_or_default();
    if volume.ephemeral.is_some() && !owners.iter().any(|owner| owner.controller == Some(true) && owner.uid == uid(pod))
    {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let message = format!("the claim {name:?} was not created for this pod: delete it, or rename the volume");
        return Err(VolumeError::Waiting(message));
    }
    Ok((of_claim(client, &claim).await?, Some(claim)))
}

pub(super) async fn read_claim(
    client: &kube::Client,
    namespace: &str,
    name: &str,
) -> Result<PersistentVolumeClaim, VolumeError> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let claim = api.get_opt(name).await.map_err(VolumeError::api("the claim", name))?;
    claim.ok_or_else(|| VolumeError::Waiting(format!("persistentvolumeclaim {name:?} not found: create it")))
}

pub(super) async fn of_claim(client: &kube::Client, claim: &PersistentVolumeClaim) -> Result<VolumeSpec, VolumeError> {
    let claim_name = claim.metadata.name.as_deref().unwrap_or_default();
    let is_bound = claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
    let Some(name) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).filter(|_| is_bound) else {
        return Err(VolumeError::Waiting(format!(
            "the claim {claim_name:?} is not bound: see its Events. A class with WaitForFirstConsumer needs the \
             scheduler, so use a nodeSelector instead of nodeName"
        )));
    };
    let api: Api<PersistentVolume> = Api::all(client.clone());
    let volume = api.get(name).await.map_err(VolumeError::api("the PersistentVolume", name))?;
    let bound_to = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.as_ref());
    if bound_to != claim.metadata.uid.as_ref() {
        let message =
            format!("the PersistentVolume {name:?} is not bound to the claim {claim_name:?}: see its claimRef");
        return Err(VolumeError::Waiting(message));
    }
    let volume = csi_translation::persistent_volume(&volume).unwrap_or(Ok(volume)).map_err(VolumeError::Unmet)?;
    Ok(of_persistent_volume(name, volume))
}

fn of_persistent_volume(name: &str, volume: PersistentVolume) -> VolumeSpec {
    let mut annotations = volume.metadata.annotations.unwrap_or_default();
    annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    annotations.remove(kontiki_api::repository::STATE);
    let source = volume.spec.unwrap_or_default();
    VolumeSpec { name: name.to_owned(), annotations, source, ..VolumeSpec::default() }
}

/// A translated cloud disk outlives its pod, so it is treated as a PersistentVolume.
fn inline(pod: &Pod, volume: &Volume) -> Result<VolumeSpec, VolumeError> {
    if let Some(translated) = csi_translation::inline_volume(volume, namespace(pod)) {
        return Ok(of_persistent_volume(&volume.name, translated.map_err(VolumeError::Unmet)?));
    }
    let mut fields = json!(volume);
    for (_, source) in fields.as_object_mut().into_iter().flatten() {
        if AnySource::of(&*source).secret_ref().is_set() {
            AnySource::edit(source).secret_ref().namespace().set(namespace(pod));
        }
    }
    let mut spec = PersistentVolumeSpec::edit(&mut fields);
    if volume.glusterfs.is_some() {
        spec.glusterfs().endpoints_namespace().set(namespace(pod));
    }
    if let Some(csi) = &volume.csi {
        let digest = crate::volumes::plugin::sha256(&format!("{}{}", uid(pod), volume.name));
        spec.csi().volume_handle().set(format!("csi-{digest}"));
        if csi.node_publish_secret_ref.is_some() {
            spec.csi().node_publish_secret_ref().namespace().set(namespace(pod));
        }
    }
    Ok(VolumeSpec {
        name: volume.name.clone(),
        inline_in: Some(uid(pod).to_owned()),
        annotations: BTreeMap::new(),
        source: client::decoders::from_value(&fields).map_err(|error| unmet(error.to_string()))?,
        git_repo: volume.git_repo.clone(),
    })
}

/// The error for a volume that no plugin recognises.
pub(super) fn unsupported(spec: &VolumeSpec) -> VolumeError {
    let source: Value = json!(spec.source);
    let mut fields = source.as_object().into_iter().flatten();
    let removed = fields.find_map(|(field, _)| Some((field.as_str(), csi_translation::removed_type(field)?)));
    unmet(match removed {
        Some((field, advice)) => format!("the volume type {field} is not supported: {advice}"),
        None => "this node does not support the volume's type: use a CSI driver for this storage".to_owned(),
    })
}

/// Checks that containers use the volume as its `volumeMode` says.
pub(super) fn check_mode(pod: &Pod, volume: &Volume, spec: &VolumeSpec) -> Result<(), VolumeError> {
    let ephemeral = ephemeral_containers(pod);
    let mut all = all_containers(pod).chain(&ephemeral);
    let (is_wrong, message) = match spec.is_block() {
        true => (
            all.any(|it| it.volume_mounts.iter().flatten().any(|mount| mount.name == volume.name)),
            "the volume has volumeMode Block: list it in volumeDevices, not in volumeMounts",
        ),
        false => (
            all.any(|it| it.volume_devices.iter().flatten().any(|device| device.name == volume.name)),
            "the volume has volumeMode Filesystem: list it in volumeMounts, not in volumeDevices",
        ),
    };
    if is_wrong { Err(unmet(message)) } else { Ok(()) }
}

pub(super) fn check_not_held(spec: &VolumeSpec) -> Result<(), VolumeError> {
    use kontiki_api::local_storage::HOLD;
    if !spec.annotations.contains_key(HOLD) {
        return Ok(());
    }
    Err(VolumeError::Waiting(format!(
        "the volume is being moved or restored: see `kubectl get volumerestores`. If none is at work, run: kubectl annotate pv {} {HOLD}-",
        spec.name
    )))
}

/// A pod with `nodeName` has not passed the scheduler's check.
pub(super) fn check_affinity(spec: &VolumeSpec, node: Option<&Node>) -> Result<(), VolumeError> {
    let Some(required) = spec.source.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref()) else {
        return Ok(());
    };
    let metadata = node.map_or_default(|node| node.metadata.clone());
    let (node, labels) = (metadata.name.unwrap_or_default(), metadata.labels.unwrap_or_default());
    if required.node_selector_terms.iter().any(|term| matching::term_matches(term, &node, &labels)) {
        return Ok(());
    }
    let name = &spec.name;
    Err(VolumeError::Waiting(format!(
        "the nodeAffinity of the PersistentVolume {name:?} excludes this node: run the pod on a node that it selects"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(volumes: Value) -> Pod {
        let container = json!({ "name": "a", "volumeMounts": [{ "name": "v", "mountPath": "/v" }] });
        let metadata = json!({ "name": "web", "namespace": "shop", "uid": "u1" });
        serde_json::from_value(
            json!({ "metadata": metadata, "spec": { "containers": [container], "volumes": volumes } }),
        )
        .unwrap()
    }

    fn spec_of(mut volume: Value) -> (VolumeSpec, bool) {
        volume["name"] = json!("v");
        let pod = pod(json!([volume]));
        let volume = &crate::volumes::declared(&pod)[0];
        let spec = inline(&pod, volume).unwrap();
        let read_only = is_read_only(&pod, volume, &spec);
        (spec, read_only)
    }

    #[test]
    fn inline_volumes_refer_to_the_pod_s_namespace() {
        let (spec, read_only) = spec_of(json!({ "csi": { "driver": "d", "nodePublishSecretRef": { "name": "s" } } }));
        let source = spec.source.csi.unwrap();
        assert_eq!(source.node_publish_secret_ref.unwrap().namespace.as_deref(), Some("shop"));
        assert!(source.volume_handle.starts_with("csi-") && !read_only);
        assert_eq!(spec.inline_in.as_deref(), Some("u1"));

        let (spec, read_only) = spec_of(json!({ "glusterfs": { "endpoints": "e", "path": "p", "readOnly": true } }));
        assert_eq!(spec.source.glusterfs.unwrap().endpoints_namespace.as_deref(), Some("shop"));
        assert!(read_only);

        let (spec, _) = spec_of(json!({ "awsElasticBlockStore": { "volumeID": "aws://zone/vol-1" } }));
        assert_eq!((spec.name.as_str(), spec.inline_in), ("v", None));
        assert_eq!(spec.source.csi.unwrap().driver, "ebs.csi.aws.com");

        let (spec, _) = spec_of(json!({ "flocker": { "datasetName": "d" } }));
        assert!(unsupported(&spec).to_string().starts_with("the volume type flocker is not supported: "));
    }

    #[test]
    fn a_claim_is_mounted_read_only_if_all_its_uses_are() {
        let of = |name, read_only| json!({ "name": name, "persistentVolumeClaim": { "claimName": "c", "readOnly": read_only } });
        for (second, expected) in [(true, true), (false, false)] {
            let pod = pod(json!([of("v", true), of("w", second)]));
            let volumes = crate::volumes::declared(&pod);
            assert_eq!(key(&pod, &volumes[0]), key(&pod, &volumes[1]));
            assert_eq!(is_read_only(&pod, &volumes[0], &VolumeSpec::default()), expected);
        }
    }

    #[test]
    fn the_mode_and_the_node_must_fit() {
        let pod = pod(json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]));
        let term = json!({ "matchExpressions": [{ "key": "zone", "operator": "In", "values": ["a"] }] });
        let source = json!({ "volumeMode": "Block", "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } });
        let spec = VolumeSpec { source: serde_json::from_value(source).unwrap(), ..VolumeSpec::default() };
        let volume = &crate::volumes::declared(&pod)[0];
        assert!(check_mode(&pod, volume, &spec).unwrap_err().to_string().contains("list it in volumeDevices"));
        assert!(check_mode(&pod, volume, &VolumeSpec::default()).is_ok());
        for (zone, fits) in [("a", true), ("b", false)] {
            let node: Node = serde_json::from_value(json!({ "metadata": { "labels": { "zone": zone } } })).unwrap();
            assert_eq!(check_affinity(&spec, Some(&node)).is_ok(), fits);
        }
    }

    #[test]
    fn only_local_and_shared_volumes_are_mounted_without_a_master() {
        let nfs = |mode| json!({ "nfs": { "server": "files", "path": "/" }, "accessModes": [mode] });
        let csi =
            |driver| json!({ "csi": { "driver": driver, "volumeHandle": "a" }, "accessModes": ["ReadWriteMany"] });
        let iscsi = json!({ "iscsi": { "iqn": "a", "lun": 0, "targetPortal": "disks" } });
        let safe =
            [nfs("ReadWriteMany"), csi(kontiki_api::local_storage::DRIVER), json!({ "local": { "path": "/data" } })];
        let is_safe = |source| {
            is_safe_alone(&VolumeSpec { source: serde_json::from_value(source).unwrap(), ..VolumeSpec::default() })
        };
        assert_eq!(safe.map(is_safe), [true; 3]);
        assert_eq!([nfs("ReadWriteOnce"), csi("disk.example.com"), iscsi].map(is_safe), [false; 3]);
    }
}
