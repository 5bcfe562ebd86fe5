//! Validation shared by roles and bindings: rules, subjects and role references.

use apimachinery::{
    names,
    object::Object,
    validation::{Errors, Path, Value},
    value::Struct,
    view::{
        View as _,
        rbac::v1::{PolicyRule, Role, RoleBinding, Subject},
    },
};

use crate::strategy::Kind;
use crate::table::{Cell, age_column, column, name_column, wide};

/// The group of these kinds, of roles and of users and groups as subjects.
pub(super) const GROUP: &str = "rbac.authorization.k8s.io";

/// What is alike in all four kinds: names may contain colons.
pub(super) const BASE: Kind = Kind { name_rule: names::path_segment, create_on_update: true, ..Kind::BASE };

/// What both kinds of binding have in common.
pub(super) const BINDING: Kind = Kind {
    columns: &[
        name_column(),
        column("Role", "The role that is granted."),
        age_column(),
        wide("Users", "The users that it is granted to."),
        wide("Groups", "The groups that it is granted to."),
        wide("ServiceAccounts", "The service accounts that it is granted to."),
    ],
    cells: binding_cells,
    defaults: binding_defaults,
    check_update: check_binding_update,
    ..BASE
};

fn binding_cells(binding: &Object) -> Vec<Cell> {
    let role = RoleBinding::like(binding).role_ref();
    let subjects = RoleBinding::like(binding).subjects();
    let of_kind = |kind: &str| -> Cell {
        let named = |subject: Subject<'_>| match (kind, subject.namespace()) {
            ("ServiceAccount", namespace) => format!("{namespace}/{}", subject.name()),
            _ => subject.name().to_owned(),
        };
        let names: Vec<String> = subjects.iter().filter(|subject| subject.kind() == kind).map(named).collect();
        names.join(", ").into()
    };
    vec![
        Cell::Str(format!("{}/{}", role.kind(), role.name())),
        of_kind("User"),
        of_kind("Group"),
        of_kind("ServiceAccount"),
    ]
}

/// Whether rules may name URLs: only roles for the whole cluster can.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Namespace,
    Cluster,
}

pub(super) fn check_rules(role: &Object, reach: Reach, errors: &mut Errors) {
    let path = Path::Root.field("rules");
    for (path, rule) in path.items(Role::like(role).rules()) {
        check_rule(rule, reach, &path, errors);
    }
}

fn check_rule(rule: PolicyRule<'_>, reach: Reach, path: &Path<'_>, errors: &mut Errors) {
    let (groups, resources) = (rule.api_groups(), rule.resources());
    let urls = rule.non_resource_urls();
    if rule.verbs().is_empty() {
        errors.required(&path.field("verbs"), "verbs must contain at least one value");
    }
    if !urls.is_empty() {
        if reach == Reach::Namespace {
            let shown = urls.shown();
            errors.invalid(&path.field("nonResourceURLs"), shown, "namespaced rules cannot apply to non-resource URLs");
        }
        if !groups.is_empty() || !resources.is_empty() || !rule.resource_names().is_empty() {
            let shown = urls.shown();
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            errors.invalid(&path.field("nonResourceURLs"), shown, detail);
        }
        return;
    }
    if groups.is_empty() {
        errors.required(&path.field("apiGroups"), "resource rules must supply at least one api group");
    }
    if resources.is_empty() {
        errors.required(&path.field("resources"), "resource rules must supply at least one resource");
    }
}

/// Users and groups belong to the group of these kinds, service accounts to the core group.
fn binding_defaults(binding: &mut Struct) {
    let mut binding = RoleBinding::edit(binding);
    binding.role_ref().api_group().set_default(GROUP);
    for mut subject in binding.subjects().iter_mut() {
        if matches!(subject.view().kind(), "User" | "Group") {
            subject.api_group().set_default(GROUP);
        }
    }
}

pub(super) fn check_binding(binding: &Object, kinds: &[&str], errors: &mut Errors) {
    let root = Path::Root;
    let path = root.field("roleRef");
    let role = RoleBinding::like(binding).role_ref();
    errors.check_one_of(&path.field("apiGroup"), role.api_group(), &[GROUP]);
    errors.check_one_of(&path.field("kind"), role.kind(), kinds);
    errors.check_required(&path.field("name"), role.name(), names::path_segment);
    for (path, subject) in root.field("subjects").items(RoleBinding::like(binding).subjects()) {
        check_subject(subject, binding.namespace().is_empty(), &path, errors);
    }
}

fn check_subject(subject: Subject<'_>, for_cluster: bool, path: &Path<'_>, errors: &mut Errors) {
    let (kind, name, group) = (subject.kind(), subject.name(), subject.api_group());
    errors.check_not_empty(&path.field("name"), name);
    match kind {
        "ServiceAccount" => {
            errors.check_unless_empty(&path.field("name"), name, names::dns1123_subdomain);
            if !group.is_empty() {
                errors.not_supported(&path.field("apiGroup"), group, &[""]);
            }
            if subject.namespace().is_empty() && for_cluster {
                errors.required(&path.field("namespace"), "");
            }
        }
        "User" | "Group" if group != GROUP => errors.not_supported(&path.field("apiGroup"), group, &[GROUP]),
        "User" | "Group" => {}
        _ => errors.not_supported(&path.field("kind"), kind, &["ServiceAccount", "User", "Group"]),
    }
}

/// What a binding gives never changes; only to whom.
fn check_binding_update(new: &Object, old: &Object, errors: &mut Errors) {
    let role = RoleBinding::like(new).role_ref();
    if role != RoleBinding::like(old).role_ref() {
        let shown = crate::meta::shown_in_full(role.as_node()).to_string().replacen("ApiGroup", "APIGroup", 1);
        errors.invalid(&Path::Root.field("roleRef"), Value::Text(shown), "cannot change roleRef");
    }
}
