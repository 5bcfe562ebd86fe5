//! Validation of environment variables and downward API field references.

use apimachinery::{
    names,
    quantity::Quantity,
    validation::{Errors, Path},
    view::{
        Any, View as _,
        core::v1::{
            ConfigMapKeySelector, Container, EnvVarSource, FileKeySelector, ObjectFieldSelector, ResourceFieldSelector,
        },
    },
};

use super::container::{Pod, check_no_parent};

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

/// Checks `env` and `envFrom`.
pub(super) fn check(container: Container<'_>, pod: &Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (path, variable) in path.field("env").items(container.env()) {
        errors.check_required(&path.field("name"), variable.name(), names::environment_variable);
        if let Some(source) = variable.value_from().present() {
            check_source(source, variable.value(), &path.field("valueFrom"), errors);
            check_file_volume(source.file_key_ref().volume_name(), pod, &path.field("valueFrom"), errors);
        }
    }
    let list = path.field("envFrom");
    for (path, from) in list.items(container.env_from()) {
        errors.check_unless_empty(&path.field("prefix"), from.prefix(), names::environment_variable);
        let sources = [
            ("configMapRef", from.config_map_ref().present().map(|source| source.name())),
            ("secretRef", from.secret_ref().present().map(|source| source.name())),
        ];
        let given = sources.into_iter().filter_map(|(field, name)| Some((field, name?)));
        for (field, name) in given.clone() {
            let path = path.field(field);
            errors.check_required(&path.field("name"), name, names::dns1123_subdomain);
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
        Some(volume) if volume.empty_dir().is_set() => {}
        Some(_) => errors.invalid(&path, name, "referenced volume must be of type emptyDir"),
    }
}

fn check_source(source: EnvVarSource<'_>, value: &str, path: &Path<'_>, errors: &mut Errors) {
    let sources = [
        ("fieldRef", *source.field_ref()),
        ("resourceFieldRef", *source.resource_field_ref()),
        ("configMapKeyRef", *source.config_map_key_ref()),
        ("secretKeyRef", *source.secret_key_ref()),
        ("fileKeyRef", *source.file_key_ref()),
    ];
    let given = sources.into_iter().filter(|(_, reference)| reference.is_set());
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

fn check_reference(field: &str, reference: Any<'_>, path: &Path<'_>, errors: &mut Errors) {
    match field {
        "fieldRef" => check_field(ObjectFieldSelector::of(reference), &ENV_FIELDS, path, errors),
        "resourceFieldRef" => check_resource(ResourceFieldSelector::of(reference), path, errors),
        "fileKeyRef" => {
            let reference = FileKeySelector::of(reference);
            errors.check_not_empty(&path.field("volumeName"), reference.volume_name());
            errors.check_not_empty(&path.field("path"), reference.path());
            errors.check_not_empty(&path.field("key"), reference.key());
            check_no_parent(reference.path(), &path.field("path"), errors);
            errors.check_unless_empty(&path.field("key"), reference.key(), names::environment_variable);
        }
        _ => {
            let reference = ConfigMapKeySelector::like(reference);
            let (name, key) = (reference.name(), reference.key());
            errors.check(&path.field("name"), name, names::dns1123_subdomain);
            errors.check_required(&path.field("key"), key, names::config_map_key);
        }
    }
}

/// Checks a reference to a field of the pod itself, of which only those in `known` can be shown there.
pub(super) fn check_field(reference: ObjectFieldSelector<'_>, known: &[&str], path: &Path<'_>, errors: &mut Errors) {
    let (version, field) = (reference.api_version(), reference.field_path());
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
        Some(("metadata.labels", key)) => return errors.check(path, key, names::qualified_name),
        Some(("metadata.annotations", key)) => {
            let key = key.to_lowercase();
            return errors.check(path, &key, names::qualified_name);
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
pub(super) fn check_resource(reference: ResourceFieldSelector<'_>, path: &Path<'_>, errors: &mut Errors) {
    let resource = reference.resource();
    let name = resource.strip_prefix("limits.").or(resource.strip_prefix("requests.")).unwrap_or("");
    let (units, what) = match name {
        "cpu" => ("1m and 1", "cpu"),
        "memory" => (BYTES, "memory"),
        "ephemeral-storage" => (BYTES, "local ephemeral storage"),
        name if name.starts_with("hugepages-") => (BYTES, "hugepages"),
        _ if resource.is_empty() => return errors.required(&path.field("resource"), ""),
        _ => return errors.not_supported(&path.field("resource"), resource, &RESOURCES),
    };
    let unit = reference.divisor().as_quantity().unwrap_or(Quantity::ZERO);
    if unit != Quantity::ZERO && !units.split([',', ' ']).any(|known| known == unit.to_string()) {
        let detail = format!("only divisor's values {units} are supported with the {what} resource");
        errors.invalid(&path.field("divisor"), resource, detail);
    }
}
