//! Validation of ConfigMap, Secret, downward API and projected volumes.

use super::container::check_relative;
use super::environment::{FILE_FIELDS, check_field, check_resource};
use crate::certificates::v1::{pod_certificate_request, signer_name};
use crate::meta::shown;
use crate::validation::{Errors, Path};
use crate::value::Node;

/// The longest life of a token in seconds.
const TOKEN_MAX: i64 = 1 << 32;
const KEY_TYPES: [&str; 6] = ["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];
const CERTIFICATE_PATHS: [&str; 3] = ["credentialBundlePath", "keyPath", "certificateChainPath"];

fn require(value: &str, path: &Path<'_>, errors: &mut Errors) {
    if value.is_empty() {
        errors.required(path, "");
    }
}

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
pub(super) fn check_data(source: &Node, path: &Path<'_>, errors: &mut Errors) {
    check_mode(source.i64_at("defaultMode"), &path.field("defaultMode"), errors);
    for (index, item) in source.items_at("items").iter().enumerate() {
        let path = path.field("items");
        let path = path.index(index);
        require(item.str_at("key"), &path.field("key"), errors);
        require(item.str_at("path"), &path.field("path"), errors);
        check_file_path(item.str_at("path"), &path.field("path"), errors);
        check_mode(item.i64_at("mode"), &path.field("mode"), errors);
    }
}

/// Checks files that show fields of the pod. Kubernetes tells none of these paths with the file's number.
pub(super) fn check_downward(source: &Node, path: &Path<'_>, errors: &mut Errors) {
    check_mode(source.i64_at("defaultMode"), &path.field("defaultMode"), errors);
    for item in source.items_at("items") {
        require(item.str_at("path"), &path.field("path"), errors);
        check_file_path(item.str_at("path"), &path.field("path"), errors);
        match (item.get("fieldRef"), item.get("resourceFieldRef")) {
            (Some(reference), other) => {
                check_field(reference, &FILE_FIELDS, &path.field("fieldRef"), errors);
                if other.is_some() {
                    let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                    errors.invalid(path, "resource", detail);
                }
            }
            (None, Some(reference)) if reference.str_at("containerName").is_empty() => {
                errors.required(&path.field("resourceFieldRef").field("containerName"), "");
            }
            (None, Some(reference)) => check_resource(reference, &path.field("resourceFieldRef"), errors),
            (None, None) => errors.required(path, "one of fieldRef and resourceFieldRef is required"),
        }
        check_mode(item.i64_at("mode"), &path.field("mode"), errors);
    }
}

/// Checks a volume that brings files of several sources together; no two may go to the same place.
pub(super) fn check_projected(source: &Node, volume: &Path<'_>, errors: &mut Errors) {
    check_mode(source.i64_at("defaultMode"), &volume.field("defaultMode"), errors);
    let mut files: Vec<&str> = Vec::new();
    for (index, projection) in source.items_at("sources").iter().enumerate() {
        let path = volume.field("sources");
        let path = path.index(index);
        let Some(projection) = projection.as_struct() else { continue };
        for (field, source) in projection.iter() {
            let path = path.field(field.name);
            match field.name {
                "secret" | "configMap" => {
                    require(source.str_at("name"), &path.field("name"), errors);
                    check_data(source, &path, errors);
                }
                "downwardAPI" => check_downward(source, &path, errors),
                "serviceAccountToken" => check_token(source, &path, volume, errors),
                "clusterTrustBundle" => check_trust_bundle(source, &path, errors),
                "podCertificate" => check_certificate(source, &path, errors),
                _ => {}
            }
            let own: &[&str] = match field.name {
                "clusterTrustBundle" => &["path"],
                "podCertificate" => &CERTIFICATE_PATHS,
                _ => &[],
            };
            let items = source.items_at("items").iter().map(|item| item.str_at("path"));
            for file in items.chain(own.iter().map(|name| source.str_at(name))).filter(|file| !file.is_empty()) {
                if files.contains(&file) {
                    let shown = if matches!(field.name, "secret" | "configMap") { source.str_at("name") } else { file };
                    errors.invalid(volume, shown, "conflicting duplicate paths");
                }
                files.push(file);
            }
        }
        if projection.iter().count() > 1 {
            errors.forbidden(&path, "may not specify more than 1 volume type per source");
        }
    }
}

/// Kubernetes tells the path of the file as if it were the volume's.
fn check_token(source: &Node, path: &Path<'_>, volume: &Path<'_>, errors: &mut Errors) {
    let seconds = source.i64_at("expirationSeconds").unwrap_or(3600);
    let seconds_path = path.field("expirationSeconds");
    if seconds < 600 {
        errors.invalid(&seconds_path, seconds, "may not specify a duration less than 10 minutes");
    }
    if seconds > TOKEN_MAX {
        errors.invalid(&seconds_path, seconds, "may not specify a duration larger than 2^32 seconds");
    }
    require(source.str_at("path"), &volume.field("path"), errors);
    check_file_path(source.str_at("path"), &volume.field("path"), errors);
}

fn check_trust_bundle(source: &Node, path: &Path<'_>, errors: &mut Errors) {
    match (source.get("name"), source.get("signerName")) {
        (Some(_), Some(_)) => errors.invalid(path, shown(Some(source)), "only one of name and signerName may be used"),
        (None, None) => errors.required(path, "either name or signerName must be specified"),
        _ => {}
    }
    require(source.str_at("path"), &path.field("path"), errors);
    check_file_path(source.str_at("path"), &path.field("path"), errors);
}

fn check_certificate(source: &Node, path: &Path<'_>, errors: &mut Errors) {
    let signer = source.str_at("signerName");
    signer_name::check(signer, &path.field("signerName"), errors);
    pod_certificate_request::check_user_annotations(
        source.get("userAnnotations"),
        &path.field("userAnnotations"),
        errors,
    );
    let key_type = source.str_at("keyType");
    if !KEY_TYPES.contains(&key_type) {
        errors.not_supported(&path.field("keyType"), key_type, &KEY_TYPES);
    }
    let allowed = pod_certificate_request::lifetimes(signer);
    if let Some(seconds) = source.i64_at("maxExpirationSeconds").filter(|seconds| !allowed.contains(seconds)) {
        let (relation, bound) =
            if seconds < *allowed.start() { (">=", allowed.start()) } else { ("<=", allowed.end()) };
        let detail = format!("if provided, maxExpirationSeconds must be {relation} {bound}");
        errors.invalid(&path.field("maxExpirationSeconds"), seconds, detail);
    }
    for name in CERTIFICATE_PATHS {
        check_file_path(source.str_at(name), &path.field(name), errors);
    }
    if CERTIFICATE_PATHS.iter().all(|name| source.str_at(name).is_empty()) {
        errors.required(path, "specify at least one of credentialBundlePath, keyPath, and certificateChainPath");
    }
}
