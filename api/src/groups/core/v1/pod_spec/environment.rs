//! Validation of environment variables and downward API field references.

use super::container::{Pod, check_no_parent};
use crate::names;
use crate::quantity::Quantity;
use crate::validation::{Errors, Path};
use crate::value::{Node, Struct};

/// Fields of a pod that an environment variable can show.
const ENV_FIELDS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
/// Fields of a pod that a file of a downward volume can show.
pub(super) const FILE_FIELDS: [&str; 5] =
    ["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];
/// Fields that can be named, and shown nowhere.
const HIDDEN_FIELDS: [&str; 3] = ["spec.restartPolicy", "spec.schedulerName", "status.phase"];
/// What of a container's resources can be shown, beside huge pages.
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
/// Units of what is counted in bytes.
const BYTES: &str = "1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei";
const SOURCES: [&str; 5] = ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"];

/// Checks `env` and `envFrom`.
pub(super) fn check(container: &Struct, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (index, variable) in container.items_at("env").iter().enumerate() {
        let path = path.field("env");
        let path = path.index(index);
        let name = variable.str_at("name");
        if name.is_empty() {
            errors.required(&path.field("name"), "");
        } else {
            errors.invalid_each(&path.field("name"), name, names::environment_variable(name));
        }
        if let Some(source) = variable.get("valueFrom") {
            check_source(source, variable.str_at("value"), &path.field("valueFrom"), errors);
            check_file_volume(source.str_at("fileKeyRef.volumeName"), pod, &path.field("valueFrom"), errors);
        }
    }
    let list = path.field("envFrom");
    for (index, from) in container.items_at("envFrom").iter().enumerate() {
        let path = list.index(index);
        let prefix = from.str_at("prefix");
        if !prefix.is_empty() {
            errors.invalid_each(&path.field("prefix"), prefix, names::environment_variable(prefix));
        }
        let given = ["configMapRef", "secretRef"].into_iter().filter(|field| from.get(field).is_some());
        for field in given.clone() {
            let name = from.get(field).map_or("", |source| source.str_at("name"));
            let path = path.field(field);
            match name {
                "" => errors.required(&path.field("name"), ""),
                name => errors.invalid_each(&path.field("name"), name, names::dns1123_subdomain(name)),
            }
        }
        // Kubernetes does not say which element it is.
        match given.count() {
            0 => errors.invalid(&list, "", "must specify one of: `configMapRef` or `secretRef`"),
            1 => {}
            _ => errors.invalid(&list, "", "may not have more than one field specified at a time"),
        }
    }
}

/// A file of variables is in an `emptyDir` of the pod.
fn check_file_volume(name: &str, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("fileKeyRef");
    let path = path.field("volumeName");
    match pod.volume(name) {
        _ if name.is_empty() => {}
        None => errors.not_found(&path, name),
        Some(volume) if volume.get("emptyDir").is_some() => {}
        Some(_) => errors.invalid(&path, name, "referenced volume must be of type emptyDir"),
    }
}

fn require(node: &Node, at: &str, path: &Path<'_>, errors: &mut Errors) {
    if node.str_at(at).is_empty() {
        errors.required(path, "");
    }
}

fn check_source(source: &Node, value: &str, path: &Path<'_>, errors: &mut Errors) {
    let given = SOURCES.into_iter().filter_map(|field| Some((field, source.get(field)?)));
    for (field, reference) in given.clone() {
        check_reference(field, reference, &path.field(field), errors);
    }
    let detail = match given.count() {
        0 => "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
        _ if !value.is_empty() => "may not be specified when `value` is not empty",
        1 => return,
        _ => "may not have more than one field specified at a time",
    };
    errors.invalid(path, "", detail);
}

fn check_reference(field: &str, reference: &Node, path: &Path<'_>, errors: &mut Errors) {
    match field {
        "fieldRef" => check_field(reference, &ENV_FIELDS, path, errors),
        "resourceFieldRef" => check_resource(reference, path, errors),
        "fileKeyRef" => {
            for name in ["volumeName", "path", "key"] {
                require(reference, name, &path.field(name), errors);
            }
            check_no_parent(reference.str_at("path"), &path.field("path"), errors);
            let key = reference.str_at("key");
            if !key.is_empty() {
                errors.invalid_each(&path.field("key"), key, names::environment_variable(key));
            }
        }
        _ => {
            let (name, key) = (reference.str_at("name"), reference.str_at("key"));
            errors.invalid_each(&path.field("name"), name, names::dns1123_subdomain(name));
            if key.is_empty() {
                errors.required(&path.field("key"), "");
            } else {
                errors.invalid_each(&path.field("key"), key, names::config_map_key(key));
            }
        }
    }
}

/// Checks a reference to a field of the pod itself, of which only those in `known` can be shown there.
pub(super) fn check_field(reference: &Node, known: &[&str], path: &Path<'_>, errors: &mut Errors) {
    let (version, field) = (reference.str_at("apiVersion"), reference.str_at("fieldPath"));
    let field_path = path.field("fieldPath");
    if version.is_empty() {
        return errors.required(&path.field("apiVersion"), "");
    }
    if field.is_empty() {
        return errors.required(&field_path, "");
    }
    let one_of = field.strip_suffix("']").and_then(|start| start.split_once("['")).filter(|(map, _)| !map.is_empty());
    let problem = match one_of {
        _ if version != "v1" => format!("unsupported pod version: {version}"),
        Some(("metadata.labels", key)) => return errors.invalid_each(path, key, names::qualified_name(key)),
        Some(("metadata.annotations", key)) => {
            let key = key.to_lowercase();
            return errors.invalid_each(path, &key, names::qualified_name(&key));
        }
        Some(_) => format!("field label does not support subscript: {field}"),
        None if known.contains(&field) => return,
        None if [&ENV_FIELDS[..], &FILE_FIELDS, &HIDDEN_FIELDS].concat().contains(&field) => {
            return errors.not_supported(&field_path, field, known);
        }
        None => format!("field label not supported: {field}"),
    };
    errors.invalid(&field_path, field, format!("error converting fieldPath: {problem}"));
}

/// Checks a reference to what a container asks for or is limited to, and the unit in which that is counted.
pub(super) fn check_resource(reference: &Node, path: &Path<'_>, errors: &mut Errors) {
    let resource = reference.str_at("resource");
    let name = resource.strip_prefix("limits.").or(resource.strip_prefix("requests.")).unwrap_or("");
    let (units, what) = match name {
        "cpu" => ("1m and 1", "cpu"),
        "memory" => (BYTES, "memory"),
        "ephemeral-storage" => (BYTES, "local ephemeral storage"),
        name if name.starts_with("hugepages-") => (BYTES, "hugepages"),
        _ if resource.is_empty() => return errors.required(&path.field("resource"), ""),
        _ => return errors.not_supported(&path.field("resource"), resource, &RESOURCES),
    };
    let unit = reference.str_at("divisor").parse::<Quantity>().unwrap_or(Quantity::ZERO);
    if unit != Quantity::ZERO && !units.split([',', ' ']).any(|known| known == unit.to_string()) {
        let detail = format!("only divisor's values {units} are supported with the {what} resource");
        errors.invalid(&path.field("divisor"), resource, detail);
    }
}
