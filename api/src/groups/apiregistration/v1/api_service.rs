//! `APIService`: registers a group and version. Without a Service, this API server serves it.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        apiregistration::v1::{APIService, APIServiceSpec},
    },
};

use crate::strategy::{Kind, Scope, Subresource};
use crate::table::{Cell, age_column, column, name_column};

const GROUP_PRIORITY_MAX: i64 = 20000;
const VERSION_PRIORITY_MAX: i64 = 1000;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "apiservices",
    categories: &["api-extensions"],
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        column("Service", "The Service that serves the version, or Local."),
        column("Available", "Whether the API version is available."),
        age_column(),
    ],
    cells,
    // What the name must be follows from the group and the version.
    name_rule: |_| Vec::new(),
    unconditional_update: false,
    defaults: |service: &mut Struct| {
        let mut service = APIService::edit(service);
        if service.view().spec().service().is_set() {
            service.spec().service().port().set_default(443_i64);
        }
    },
    on_create: |service| {
        if !APIService::of(&*service).spec().service().is_set() {
            set_available(service);
        }
    },
    check,
    check_status_update: |new, _, errors| {
        let path = Path::STATUS.field("conditions");
        for (path, condition) in path.items(APIService::of(new).status().conditions()) {
            errors.check_one_of(&path.field("status"), condition.status(), &["True", "False", "Unknown"]);
        }
    },
    ..Kind::BASE.for_type(&types::APIREGISTRATION_V1_API_SERVICE)
};

/// What this API server serves itself can be used from the beginning.
fn set_available(service: &mut Object) {
    let now = APIService::of(&*service).metadata().creation_timestamp().text().to_owned();
    let mut service = APIService::edit(service);
    service.status().conditions().unset();
    service.status().conditions().push_with(|condition| {
        condition.type_().set("Available");
        condition.status().set("True");
        condition.last_transition_time().set(now);
        condition.reason().set("Local");
        condition.message().set("Local APIServices are always available");
    });
}

fn cells(service: &Object) -> Vec<Cell> {
    let reference = APIService::of(service).spec().service().present();
    let server = reference
        .map_or_else(|| "Local".to_owned(), |reference| format!("{}/{}", reference.namespace(), reference.name()));
    let conditions = APIService::of(service).status().conditions();
    let available = conditions.iter().find(|condition| condition.type_() == "Available");
    let available = available.map_or_else(
        || "Unknown".to_owned(),
        |condition| match (condition.status(), condition.reason()) {
            ("True", _) => "True".to_owned(),
            (status, reason) => format!("{status} ({reason})"),
        },
    );
    vec![server.into(), available.into()]
}

fn check(service: &Object, errors: &mut Errors) {
    let spec = APIService::of(service).spec();
    let root = Path::Root;
    let path = root.field("spec");
    let (group, version) = (spec.group(), spec.version());
    let required = format!("{version}.{group}");
    let name = service.name();
    let mut problems = names::path_segment(name);
    if problems.is_empty() && name != required {
        problems.push(format!("must be `spec.version+\".\"+spec.group`: \"{required}\""));
    }
    if !name.is_empty() {
        errors.invalid_each(&root.field("metadata").field("name"), name, problems);
    }
    if group.is_empty() {
        if version != "v1" {
            let detail = "only v1 may have an empty group and it better be legacy kube";
            errors.required(&path.field("group"), detail);
        }
    } else {
        errors.check(&path.field("group"), group, names::dns1123_subdomain);
    }
    errors.check(&path.field("version"), version, names::dns1035_label);
    for (field, priority, max) in [
        ("groupPriorityMinimum", spec.group_priority_minimum(), GROUP_PRIORITY_MAX),
        ("versionPriority", spec.version_priority(), VERSION_PRIORITY_MAX),
    ] {
        if !(1..=max).contains(&priority) {
            errors.invalid(&path.field(field), priority, format!("must be positive and less than {max}"));
        }
    }
    check_server(spec, &path, errors);
}

fn check_server(spec: APIServiceSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let trusting = spec.insecure_skip_tls_verify();
    let bundle = spec.ca_bundle();
    let Some(reference) = spec.service().present() else {
        if !bundle.is_empty() {
            let size = crate::groups::core::v1::config_map::decoded_len(bundle);
            let detail = "local APIServices may not have a caBundle";
            errors.invalid(&path.field("caBundle"), format!("{size} bytes"), detail);
        }
        if trusting {
            let detail = "local APIServices may not have insecureSkipTLSVerify";
            errors.invalid(&path.field("insecureSkipTLSVerify"), true, detail);
        }
        return;
    };
    let (group, version) = (spec.group(), spec.version());
    // The control plane reads these from the store, and would not see another server's objects.
    if !group.is_empty() && !crate::groups::kinds::in_version(group, version).is_empty() {
        let detail = format!("{group}/{version} is built in, and cannot be served by a Service");
        errors.forbidden(&path.field("service"), detail);
    }
    errors.check_not_empty(&path.field("service").field("namespace"), reference.namespace());
    errors.check_not_empty(&path.field("service").field("name"), reference.name());
    let port = reference.port().unwrap_or_default();
    for problem in names::port_number(port) {
        errors.invalid(&path.field("service").field("port"), port, format!("port is not valid: {problem}"));
    }
    if trusting && !bundle.is_empty() {
        errors.invalid(&path.field("insecureSkipTLSVerify"), true, "may not be true if caBundle is present");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, row};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        let good = "spec: {group: a.b, version: v1, groupPriorityMinimum: 100, versionPriority: 10";
        check_all(&[
            (&KIND, &format!("metadata: {{name: v1.a.b}}\n{good}}}"), &[]),
            (
                &KIND,
                &format!("metadata: {{name: other}}\n{good}, caBundle: QUJD, insecureSkipTLSVerify: true}}"),
                &[
                    "metadata.name: Invalid value: \"other\": must be `spec.version+\".\"+spec.group`: \"v1.a.b\"",
                    "spec.caBundle: Invalid value: \"3 bytes\": local APIServices may not have a caBundle",
                    "spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not have insecureSkipTLSVerify",
                ],
            ),
            (
                &KIND,
                &format!(
                    "metadata: {{name: v1.apps}}\n{}, service: {{namespace: n1, name: s}}}}",
                    good.replace("a.b", "apps")
                ),
                &["spec.service: Forbidden: apps/v1 is built in, and cannot be served by a Service"],
            ),
            (
                &KIND,
                "metadata: {name: v2.}\nspec: {version: v2, service: {name: s, port: 0}}",
                &[
                    "spec.group: Required value: only v1 may have an empty group and it better be legacy kube",
                    "spec.groupPriorityMinimum: Invalid value: 0: must be positive and less than 20000",
                    "spec.versionPriority: Invalid value: 0: must be positive and less than 1000",
                    "spec.service.namespace: Required value",
                    "spec.service.port: Invalid value: 0: port is not valid: must be between 1 and 65535, inclusive",
                ],
            ),
        ]);
    }

    #[test]
    fn the_row_says_who_serves() {
        let yaml = "spec: {service: {namespace: n1, name: s}}\nstatus: {conditions: [{type: Available, status: 'False', reason: MissingEndpoints}]}";
        assert_eq!(row(&KIND, yaml), "web | n1/s | False (MissingEndpoints) | <unknown>");
        assert_eq!(row(&KIND, "{}"), "web | Local | Unknown | <unknown>");
        let served = created(&KIND, yaml);
        assert_eq!((served.body.i64_at("spec.service.port"), served.at("status")), (Some(443), None));
        assert_eq!(created(&KIND, "{}").str_at("status.conditions.0.reason"), "Local");
    }
}
