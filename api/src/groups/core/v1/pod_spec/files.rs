//! Validation of ConfigMap, Secret, downward API and projected volumes.

use apimachinery::{
    names, selector,
    validation::{Errors, Path},
    view::{
        View as _,
        core::v1::{
            ClusterTrustBundleProjection, ConfigMapVolumeSource, DownwardAPIVolumeSource, PodCertificateProjection,
            ProjectedVolumeSource, ServiceAccountTokenProjection,
        },
    },
};

use super::container::check_relative;
use super::environment::{FILE_FIELDS, check_field, check_resource};
use crate::groups::authentication::v1::token_request::check_lifetime;
use crate::groups::certificates::v1::{pod_certificate_request, signer_name};

const KEY_TYPES: [&str; 6] = ["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];

fn check_mode(mode: Option<i64>, path: &Path<'_>, errors: &mut Errors) {
    if let Some(mode) = mode.filter(|mode| !(0..=0o777).contains(mode)) {
        errors.invalid(path, mode, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

/// Checks where a file goes. What begins with two dots is where the volume is switched from old to new.
fn check_file_path(file: &str, path: &Path<'_>, errors: &mut Errors) {
    check_relative(file, path, errors);
    if file.starts_with("..") && file != ".." && !file.starts_with("../") {
        errors.invalid(path, file, "must not start with '..'");
    }
}

/// Checks modes, keys and paths of files made from an object's data.
pub(super) fn check_data(source: ConfigMapVolumeSource<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_mode(source.default_mode(), &path.field("defaultMode"), errors);
    for (path, item) in path.field("items").items(source.items()) {
        errors.check_not_empty(&path.field("key"), item.key());
        errors.check_not_empty(&path.field("path"), item.path());
        check_file_path(item.path(), &path.field("path"), errors);
        check_mode(item.mode(), &path.field("mode"), errors);
    }
}

/// Checks files that show fields of the pod. Kubernetes tells none of these paths with the file's number.
pub(super) fn check_downward(source: DownwardAPIVolumeSource<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_mode(source.default_mode(), &path.field("defaultMode"), errors);
    for item in source.items() {
        errors.check_not_empty(&path.field("path"), item.path());
        check_file_path(item.path(), &path.field("path"), errors);
        match (item.field_ref().present(), item.resource_field_ref().present()) {
            (Some(reference), other) => {
                check_field(reference, &FILE_FIELDS, &path.field("fieldRef"), errors);
                if other.is_some() {
                    let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                    errors.invalid(path, "resource", detail);
                }
            }
            (None, Some(reference)) if reference.container_name().is_empty() => {
                errors.required(&path.field("resourceFieldRef").field("containerName"), "");
            }
            (None, Some(reference)) => check_resource(reference, &path.field("resourceFieldRef"), errors),
            (None, None) => errors.required(path, "one of fieldRef and resourceFieldRef is required"),
        }
        check_mode(item.mode(), &path.field("mode"), errors);
    }
}

/// Checks a volume that brings files of several sources together; no two may go to the same place.
pub(super) fn check_projected(source: ProjectedVolumeSource<'_>, volume: &Path<'_>, errors: &mut Errors) {
    check_mode(source.default_mode(), &volume.field("defaultMode"), errors);
    let mut files: Vec<&str> = Vec::new();
    for (path, projection) in volume.field("sources").items(source.sources()) {
        for (field, source) in projection.members() {
            let path = path.field(field);
            // The items of every source have a path, as those of a ConfigMap do.
            let data = ConfigMapVolumeSource::like(source);
            match field {
                "secret" | "configMap" => {
                    errors.check_not_empty(&path.field("name"), data.name());
                    check_data(data, &path, errors);
                }
                "downwardAPI" => check_downward(DownwardAPIVolumeSource::like(source), &path, errors),
                "serviceAccountToken" => check_token(projection.service_account_token(), &path, volume, errors),
                "clusterTrustBundle" => check_trust_bundle(projection.cluster_trust_bundle(), &path, errors),
                "podCertificate" => check_certificate(projection.pod_certificate(), &path, errors),
                _ => {}
            }
            let own: &[&str] = match field {
                "clusterTrustBundle" => &[projection.cluster_trust_bundle().path()],
                "podCertificate" => &certificate_paths(projection.pod_certificate()).map(|(_, file)| file),
                _ => &[],
            };
            let items = data.items().iter().map(|item| item.path());
            for file in items.chain(own.iter().copied()).filter(|file| !file.is_empty()) {
                if files.contains(&file) {
                    let shown = if matches!(field, "secret" | "configMap") { data.name() } else { file };
                    errors.invalid(volume, shown, "conflicting duplicate paths");
                }
                files.push(file);
            }
        }
        if projection.members().count() > 1 {
            errors.forbidden(&path, "may not specify more than 1 volume type per source");
        }
    }
}

/// Kubernetes tells the path of the file as if it were the volume's.
fn check_token(source: ServiceAccountTokenProjection<'_>, path: &Path<'_>, volume: &Path<'_>, errors: &mut Errors) {
    let seconds = source.expiration_seconds().unwrap_or(3600);
    check_lifetime(seconds, &path.field("expirationSeconds"), errors);
    errors.check_not_empty(&volume.field("path"), source.path());
    check_file_path(source.path(), &volume.field("path"), errors);
}

fn check_trust_bundle(source: ClusterTrustBundleProjection<'_>, path: &Path<'_>, errors: &mut Errors) {
    match (source.name(), source.signer_name()) {
        (Some(_), Some(_)) => errors.invalid(path, source.shown(), "only one of name and signerName may be used"),
        (None, None) => errors.required(path, "either name or signerName must be specified"),
        (Some(name), None) => {
            // The name of a signer's bundle starts with the signer's, with colons for slashes.
            let own = name.rsplit_once(':').filter(|(signer, _)| !signer.is_empty()).map_or(name, |(_, own)| own);
            errors.check_required(&path.field("name"), own, names::dns1123_subdomain);
            if source.label_selector().is_set() {
                errors.forbidden(&path.field("labelSelector"), "must be unset if name is specified");
            }
        }
        (None, Some(signer)) => {
            signer_name::check(signer, &path.field("signerName"), errors);
            selector::check_object(source.label_selector().as_node(), &path.field("labelSelector"), errors);
        }
    }
    errors.check_not_empty(&path.field("path"), source.path());
    check_file_path(source.path(), &path.field("path"), errors);
}

fn check_certificate(source: PodCertificateProjection<'_>, path: &Path<'_>, errors: &mut Errors) {
    let signer = source.signer_name();
    signer_name::check(signer, &path.field("signerName"), errors);
    pod_certificate_request::check_user_annotations(
        source.user_annotations().as_node(),
        &path.field("userAnnotations"),
        errors,
    );
    errors.check_one_of(&path.field("keyType"), source.key_type(), &KEY_TYPES);
    let allowed = pod_certificate_request::lifetimes(signer);
    if let Some(seconds) = source.max_expiration_seconds().filter(|seconds| !allowed.contains(seconds)) {
        let (relation, bound) =
            if seconds < *allowed.start() { (">=", allowed.start()) } else { ("<=", allowed.end()) };
        let detail = format!("if provided, maxExpirationSeconds must be {relation} {bound}");
        errors.invalid(&path.field("maxExpirationSeconds"), seconds, detail);
    }
    for (name, file) in certificate_paths(source) {
        check_file_path(file, &path.field(name), errors);
    }
    if certificate_paths(source).iter().all(|(_, file)| file.is_empty()) {
        errors.required(path, "specify at least one of credentialBundlePath, keyPath, and certificateChainPath");
    }
}

fn certificate_paths(source: PodCertificateProjection<'_>) -> [(&'static str, &str); 3] {
    [
        ("credentialBundlePath", source.credential_bundle_path()),
        ("keyPath", source.key_path()),
        ("certificateChainPath", source.certificate_chain_path()),
    ]
}
