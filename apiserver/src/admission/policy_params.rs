//! Whoever makes objects the parameters of an admission policy must be allowed to read them: messages can reveal them.

use api::{
    Object,
    schema::split_api_version,
    status::Status,
    validation::{Errors, Path},
};

use super::{Change, dynamic::hooks::GROUP};
use crate::{authorization::Attributes, error::Result, request::user::MASTERS};

pub(super) async fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    if change.kind.group != GROUP || !change.subresource.is_empty() || change.user.in_group(MASTERS) {
        return Ok(());
    }
    let is_new = |path: &str| change.old.is_none_or(|old| old.at(path) != object.at(path));
    let user = &change.user.name;
    let (field, why) = if object.at("spec.paramKind").is_some() && is_new("spec.paramKind") {
        let (api_version, kind) = (object.str_at("spec.paramKind.apiVersion"), object.str_at("spec.paramKind.kind"));
        if may_read(change, Some((api_version, kind)), "get", "*", "*") {
            return Ok(());
        }
        let what = format!("the referenced paramKind (kind={kind}, apiVersion={api_version})");
        ("paramKind", format!("user {user} must have \"get\" permission on all objects of {what}"))
    } else if object.at("spec.paramRef").is_some() && (is_new("spec.paramRef") || is_new("spec.policyName")) {
        let policies = change.kind.plural.replace("policybindings", "policies");
        let policy = change.find(GROUP, &policies, "", object.str_at("spec.policyName")).await?.unwrap_or_default();
        let kind = &policy["spec"]["paramKind"];
        let (namespace, name) = (object.str_at("spec.paramRef.namespace"), object.str_at("spec.paramRef.name"));
        let verb = if name.is_empty() { "list" } else { "get" };
        if may_read(change, kind["apiVersion"].as_str().zip(kind["kind"].as_str()), verb, namespace, name) {
            return Ok(());
        }
        ("paramRef", format!("user {user} does not have \"{verb}\" permission on the object referenced by paramRef"))
    } else {
        return Ok(());
    };
    let mut errors = Errors::new();
    errors.forbidden(&Path::Root.field("spec").field(field), why);
    Err(Status::invalid(change.kind.grouped_kind(), object.name(), &errors).into())
}

/// An unknown group or resource could become any, so it needs the permission for all.
fn may_read(change: &Change<'_>, kind: Option<(&str, &str)>, verb: &str, namespace: &str, name: &str) -> bool {
    let (group, resource) = kind.map_or(("*", "*"), |(api_version, kind)| {
        let (group, version) = split_api_version(api_version);
        (group, change.storage.resources().of_kind(group, version, kind).map_or("*", |resource| resource.kind.plural))
    });
    let attributes = Attributes { verb, is_resource: true, group, namespace, resource, name, ..Attributes::default() };
    change.authorizer.allows(change.user, &attributes)
}
