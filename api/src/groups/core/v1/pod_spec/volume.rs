//! Volume validation. For sources that nodes cannot mount yet, only required fields are checked.

use apimachinery::{
    names,
    validation::{Errors, Path, quoted},
    value::Node,
    view::{
        Any, List, View as _,
        core::v1::{
            CSIVolumeSource, ConfigMapVolumeSource, DownwardAPIVolumeSource, EmptyDirVolumeSource,
            EphemeralVolumeSource, GitRepoVolumeSource, HostPathVolumeSource, ISCSIVolumeSource, ImageVolumeSource,
            LocalVolumeSource, NFSVolumeSource, ProjectedVolumeSource, Volume,
        },
    },
};

use super::container::{check_no_parent, check_relative};
use super::{check_choice, check_listed, files};
use crate::groups::core::v1::persistent_volume_claim;
use crate::meta;

/// What a source must say.
const REQUIRED: [(&str, &[&str]); 24] = [
    ("awsElasticBlockStore", &["volumeID"]),
    ("azureDisk", &["diskName", "diskURI"]),
    ("azureFile", &["secretName", "shareName"]),
    ("cephfs", &["monitors"]),
    ("cinder", &["volumeID"]),
    ("configMap", &["name"]),
    ("flexVolume", &["driver"]),
    ("gcePersistentDisk", &["pdName"]),
    ("gitRepo", &["repository"]),
    ("glusterfs", &["endpoints", "path"]),
    ("hostPath", &["path"]),
    ("image", &["reference"]),
    ("iscsi", &["targetPortal", "iqn"]),
    ("local", &["path"]),
    ("nfs", &["server", "path"]),
    ("persistentVolumeClaim", &["claimName"]),
    ("photonPersistentDisk", &["pdID"]),
    ("portworxVolume", &["volumeID"]),
    ("quobyte", &["registry", "volume"]),
    ("rbd", &["monitors", "image"]),
    ("scaleIO", &["gateway", "system", "volumeName"]),
    ("secret", &["secretName"]),
    ("storageos", &["volumeName"]),
    ("vsphereVolume", &["volumePath"]),
];

/// Checks all volumes and returns those with which nothing is wrong: mounts refer to them. `pod` is the pod's name, and
/// empty in a template.
pub(super) fn check_all<'a>(
    volumes: List<'a, Volume<'a>>,
    pod: &str,
    path: &Path<'_>,
    errors: &mut Errors,
) -> Vec<Volume<'a>> {
    let mut known: Vec<Volume<'_>> = Vec::new();
    for (path, volume) in path.items(volumes) {
        let before = errors.len();
        check_source(volume, pod, &path, errors);
        let name = volume.name();
        errors.check_required(&path.field("name"), name, names::dns1123_label);
        if known.iter().any(|known| known.name() == name) {
            errors.duplicate(&path.field("name"), name);
        }
        if errors.len() == before {
            known.push(volume);
        }
        if !pod.is_empty() {
            check_claim_is_free(volume, volumes, pod, &path, errors);
        }
    }
    known
}

/// The name of the claim that an ephemeral volume gets.
fn made_claim(volume: Volume<'_>, pod: &str) -> String {
    apimachinery::facts::pod::ephemeral_claim_name(pod, volume.name())
}

/// No other volume may use the claim that is made for an ephemeral one.
fn check_claim_is_free(
    volume: Volume<'_>,
    volumes: List<'_, Volume<'_>>,
    pod: &str,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let used = volume.persistent_volume_claim().claim_name();
    let is_made = |other: Volume<'_>| other.ephemeral().is_set() && made_claim(other, pod) == used;
    if !used.is_empty() && volumes.iter().any(is_made) {
        let path = path.field("persistentVolumeClaim");
        let detail = "must not reference a PVC that gets created for an ephemeral volume";
        errors.invalid(&path.field("claimName"), used, detail);
    }
}

fn check_source(volume: Volume<'_>, pod: &str, path: &Path<'_>, errors: &mut Errors) {
    let sources = || volume.members().filter(|(field, _)| *field != "name");
    // The one that every volume without a source has is looked at first.
    let Some((field, source)) = sources().min_by_key(|(field, _)| *field != "emptyDir") else {
        errors.required(path, "must specify a volume type");
        return;
    };
    check_named_source(field, source, &path.field(field), errors);
    let name = volume.name();
    if field == "ephemeral" && !pod.is_empty() && !name.is_empty() {
        let claim = made_claim(volume, pod);
        for problem in names::dns1123_subdomain(&claim) {
            errors.invalid(&path.field("name"), name, format!("PVC name {}: {problem}", quoted(&claim)));
        }
    }
    if let Some(secret) = volume.csi().node_publish_secret_ref().present() {
        check_secret(secret.name(), &path.field("csi"), errors);
    }
    for (other, _) in sources().filter(|(other, _)| *other != field) {
        errors.forbidden(&path.field(other), "may not specify more than 1 volume type");
    }
}

/// Kubernetes tells the path of a name that is odd without the name of the reference.
fn check_secret(name: &str, path: &Path<'_>, errors: &mut Errors) {
    if name.is_empty() {
        errors.required(&path.field("nodePublishSecretRef").field("name"), "");
    } else {
        errors.check(&path.field("name"), name, names::dns1123_subdomain);
    }
}

/// Checks a source by the name of its field.
pub(crate) fn check_named_source(name: &str, source: Any<'_>, path: &Path<'_>, errors: &mut Errors) {
    let required = REQUIRED.iter().filter(|(source, _)| *source == name).flat_map(|(_, fields)| *fields);
    for field in required.filter(|field| source.member(field).as_node().is_none_or(Node::is_zero)) {
        errors.required(&path.field(field), "");
    }
    match name {
        "emptyDir" => {
            let limit = EmptyDirVolumeSource::of(source).size_limit().as_quantity();
            if limit.is_some_and(|limit| limit.sign() < 0) {
                errors.forbidden(&path.field("sizeLimit"), "SizeLimit field must be a valid resource quantity");
            }
        }
        "local" => check_no_parent(LocalVolumeSource::of(source).path(), &path.field("path"), errors),
        "hostPath" => {
            let source = HostPathVolumeSource::of(source);
            check_no_parent(source.path(), &path.field("path"), errors);
            check_listed(*source, &[("type", source.type_())], path, errors);
        }
        "secret" | "configMap" => files::check_data(ConfigMapVolumeSource::like(source), path, errors),
        "downwardAPI" => files::check_downward(DownwardAPIVolumeSource::of(source), path, errors),
        "projected" => files::check_projected(ProjectedVolumeSource::of(source), path, errors),
        "nfs" => {
            let export = NFSVolumeSource::of(source).path();
            if !export.starts_with('/') {
                errors.invalid(&path.field("path"), export, "must be an absolute path");
            }
        }
        "csi" => names::check_csi_driver_name(CSIVolumeSource::like(source).driver(), &path.field("driver"), errors),
        "ephemeral" => check_ephemeral(EphemeralVolumeSource::of(source), path, errors),
        "gitRepo" => check_relative(GitRepoVolumeSource::of(source).directory(), &path.field("directory"), errors),
        "image" => {
            let policies = ["Always", "IfNotPresent", "Never"];
            check_choice(ImageVolumeSource::of(source).pull_policy(), &policies, &path.field("pullPolicy"), errors);
        }
        "iscsi" => check_iscsi(ISCSIVolumeSource::like(source), path, errors),
        _ => {}
    }
}

/// Checks the claim that is made with the pod. Its name is given to it, and so is all else but labels and annotations.
fn check_ephemeral(source: EphemeralVolumeSource<'_>, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("volumeClaimTemplate");
    let Some(claim) = source.volume_claim_template().present() else {
        errors.required(&path, "");
        return;
    };
    meta::check_claim_metadata(claim.metadata(), &path.field("metadata"), errors);
    if let Some(spec) = claim.spec().present() {
        persistent_volume_claim::check_spec(spec, &path.field("spec"), errors);
    }
}

fn check_iscsi(source: ISCSIVolumeSource<'_>, path: &Path<'_>, errors: &mut Errors) {
    let name = source.iqn();
    if !name.is_empty() && !["iqn", "eui", "naa"].iter().any(|form| name.starts_with(form)) {
        errors.invalid(&path.field("iqn"), name, "must be valid format starting with iqn, eui, or naa");
    }
    let unit = source.lun();
    if !(0..=255).contains(&unit) {
        errors.invalid(&path.field("lun"), unit, "must be between 0 and 255, inclusive");
    }
    let authenticates = source.chap_auth_discovery() || source.chap_auth_session();
    if authenticates && !source.secret_ref().is_set() {
        errors.required(&path.field("secretRef"), "");
    }
}
