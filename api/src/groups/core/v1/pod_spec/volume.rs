//! Volume validation. For sources that nodes cannot mount yet, only required fields are checked.

use super::container::{check_no_parent, check_relative};
use super::{check_choice, check_listed, files};
use crate::core::v1::persistent_volume_claim;
use crate::meta;
use crate::names;
use crate::quantity::Quantity;
use crate::validation::{Errors, Path, quoted};
use crate::value::{Node, Struct};

/// What a source must say.
const REQUIRED: [(&str, &[&str]); 20] = [
    ("awsElasticBlockStore", &["volumeID"]),
    ("azureDisk", &["diskName", "diskURI"]),
    ("azureFile", &["secretName", "shareName"]),
    ("cephfs", &["monitors"]),
    ("cinder", &["volumeID"]),
    ("configMap", &["name"]),
    ("flexVolume", &["driver"]),
    ("gitRepo", &["repository"]),
    ("glusterfs", &["endpoints", "path"]),
    ("hostPath", &["path"]),
    ("image", &["reference"]),
    ("iscsi", &["targetPortal", "iqn"]),
    ("nfs", &["server", "path"]),
    ("persistentVolumeClaim", &["claimName"]),
    ("photonPersistentDisk", &["pdID"]),
    ("portworxVolume", &["volumeID"]),
    ("rbd", &["monitors", "image"]),
    ("scaleIO", &["gateway", "system", "volumeName"]),
    ("secret", &["secretName"]),
    ("vsphereVolume", &["volumePath"]),
];

/// Checks all volumes and returns those with which nothing is wrong: mounts refer to them. `pod` is the pod's name, and
/// empty in a template.
pub(super) fn check_all<'a>(volumes: &'a [Node], pod: &str, path: &Path<'_>, errors: &mut Errors) -> Vec<&'a Node> {
    let mut known: Vec<&Node> = Vec::new();
    for (index, volume) in volumes.iter().enumerate() {
        let path = path.index(index);
        let before = errors.len();
        check_source(volume, pod, &path, errors);
        let name = volume.str_at("name");
        if name.is_empty() {
            errors.required(&path.field("name"), "");
        } else {
            errors.invalid_each(&path.field("name"), name, names::dns1123_label(name));
        }
        if known.iter().any(|known| known.str_at("name") == name) {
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
fn made_claim(volume: &Node, pod: &str) -> String {
    format!("{pod}-{}", volume.str_at("name"))
}

/// No other volume may use the claim that is made for an ephemeral one.
fn check_claim_is_free(volume: &Node, volumes: &[Node], pod: &str, path: &Path<'_>, errors: &mut Errors) {
    let used = volume.str_at("persistentVolumeClaim.claimName");
    let is_made = |other: &Node| other.get("ephemeral").is_some() && made_claim(other, pod) == used;
    if !used.is_empty() && volumes.iter().any(is_made) {
        let path = path.field("persistentVolumeClaim");
        let detail = "must not reference a PVC that gets created for an ephemeral volume";
        errors.invalid(&path.field("claimName"), used, detail);
    }
}

fn check_source(volume: &Node, pod: &str, path: &Path<'_>, errors: &mut Errors) {
    let sources = volume.as_struct().into_iter().flat_map(Struct::iter).filter(|(field, _)| field.name != "name");
    let mut sources: Vec<_> = sources.collect();
    // The one that every volume without a source has is looked at first.
    sources.sort_by_key(|(field, _)| field.name != "emptyDir");
    let Some(((field, source), others)) = sources.split_first() else {
        errors.required(path, "must specify a volume type");
        return;
    };
    check_named_source(field.name, source, &path.field(field.name), errors);
    let name = volume.str_at("name");
    if field.name == "ephemeral" && !pod.is_empty() && !name.is_empty() {
        let claim = made_claim(volume, pod);
        for problem in names::dns1123_subdomain(&claim) {
            errors.invalid(&path.field("name"), name, format!("PVC name {}: {problem}", quoted(&claim)));
        }
    }
    if let Some(secret) = volume.at("csi.nodePublishSecretRef") {
        check_secret(secret.str_at("name"), &path.field("csi"), errors);
    }
    for (field, _) in others {
        errors.forbidden(&path.field(field.name), "may not specify more than 1 volume type");
    }
}

/// Kubernetes tells the path of a name that is odd without the name of the reference.
fn check_secret(name: &str, path: &Path<'_>, errors: &mut Errors) {
    if name.is_empty() {
        errors.required(&path.field("nodePublishSecretRef").field("name"), "");
    } else {
        errors.invalid_each(&path.field("name"), name, names::dns1123_subdomain(name));
    }
}

/// Checks a source by the name of its field.
pub(crate) fn check_named_source(name: &str, source: &Node, path: &Path<'_>, errors: &mut Errors) {
    let required = REQUIRED.iter().filter(|(source, _)| *source == name).flat_map(|(_, fields)| *fields);
    for field in required.filter(|field| source.get(field).is_none_or(Node::is_zero)) {
        errors.required(&path.field(field), "");
    }
    match name {
        "emptyDir" if source.str_at("sizeLimit").parse::<Quantity>().is_ok_and(|limit| limit.sign() < 0) => {
            errors.forbidden(&path.field("sizeLimit"), "SizeLimit field must be a valid resource quantity");
        }
        "hostPath" => {
            check_no_parent(source.str_at("path"), &path.field("path"), errors);
            if let Some(source) = source.as_struct() {
                check_listed(source, &["type"], path, errors);
            }
        }
        "secret" | "configMap" => files::check_data(source, path, errors),
        "downwardAPI" => files::check_downward(source, path, errors),
        "projected" => files::check_projected(source, path, errors),
        "nfs" if !source.str_at("path").starts_with('/') => {
            errors.invalid(&path.field("path"), source.str_at("path"), "must be an absolute path");
        }
        "csi" => names::check_csi_driver_name(source.str_at("driver"), &path.field("driver"), errors),
        "ephemeral" => check_ephemeral(source, path, errors),
        "gitRepo" => check_relative(source.str_at("directory"), &path.field("directory"), errors),
        "image" => {
            let policies = ["Always", "IfNotPresent", "Never"];
            check_choice(source.str_at("pullPolicy"), &policies, &path.field("pullPolicy"), errors);
        }
        "iscsi" => check_iscsi(source, path, errors),
        _ => {}
    }
}

/// Checks the claim that is made with the pod. Its name is given to it, and so is all else but labels and annotations.
fn check_ephemeral(source: &Node, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("volumeClaimTemplate");
    let Some(claim) = source.get("volumeClaimTemplate").and_then(Node::as_struct) else {
        errors.required(&path, "");
        return;
    };
    let metadata_path = path.field("metadata");
    let map = |field: &str| claim.at(&format!("metadata.{field}")).and_then(Node::as_map);
    meta::check_annotations(map("annotations"), &metadata_path.field("annotations"), errors);
    meta::check_labels(map("labels"), &metadata_path.field("labels"), errors);
    for (field, _) in claim.get("metadata").and_then(Node::as_struct).into_iter().flat_map(Struct::iter) {
        if !matches!(field.name, "annotations" | "labels") {
            errors.forbidden(&metadata_path.field(field.name), "cannot be set");
        }
    }
    if let Some(spec) = claim.get("spec").and_then(Node::as_struct) {
        persistent_volume_claim::check_spec(spec, &path.field("spec"), errors);
    }
}

fn check_iscsi(source: &Node, path: &Path<'_>, errors: &mut Errors) {
    let name = source.str_at("iqn");
    if !name.is_empty() && !["iqn", "eui", "naa"].iter().any(|form| name.starts_with(form)) {
        errors.invalid(&path.field("iqn"), name, "must be valid format starting with iqn, eui, or naa");
    }
    let unit = source.i64_at("lun").unwrap_or(0);
    if !(0..=255).contains(&unit) {
        errors.invalid(&path.field("lun"), unit, "must be between 0 and 255, inclusive");
    }
    let authenticates =
        ["chapAuthDiscovery", "chapAuthSession"].iter().any(|field| source.bool_at(field) == Some(true));
    if authenticates && source.get("secretRef").is_none() {
        errors.required(&path.field("secretRef"), "");
    }
}
