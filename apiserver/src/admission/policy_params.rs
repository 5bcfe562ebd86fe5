//! Whoever makes objects the parameters of an admission policy must be allowed to read them: messages can reveal them.

use apimachinery::{
    Object,
    schema::split_api_version,
    stored::Part,
    validation::{Errors, Path},
    view::{
        View as _,
        admissionregistration::v1::{
            ParamKind, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, ValidatingAdmissionPolicySpec,
        },
    },
};

use super::{Change, dynamic::hooks::GROUP};
use crate::{error::Result, registry::storage::part_of, request::user::MASTERS};

pub(super) async fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    if change.kind.group != GROUP || !change.subresource.is_empty() || change.user.in_group(MASTERS) {
        return Ok(());
    }
    // The mutating kinds have these fields too.
    let kind = ValidatingAdmissionPolicy::like(object).spec().param_kind();
    let old_kind = ValidatingAdmissionPolicy::like(change.old).spec().param_kind();
    let binding = ValidatingAdmissionPolicyBinding::like(object).spec();
    let old_binding = ValidatingAdmissionPolicyBinding::like(change.old).spec();
    let reference = binding.param_ref();
    let is_rebound = reference != old_binding.param_ref() || binding.policy_name() != old_binding.policy_name();
    let user = &change.user.name;
    let (field, why) = if kind.is_set() && kind != old_kind {
        if may_read(change, kind, "get", "*", "*") {
            return Ok(());
        }
        let what = format!("the referenced paramKind (kind={}, apiVersion={})", kind.kind(), kind.api_version());
        ("paramKind", format!("user {user} must have \"get\" permission on all objects of {what}"))
    } else if reference.is_set() && is_rebound {
        let policies = change.kind.plural.replace("policybindings", "policies");
        let policy = change.find(GROUP, &policies, "", binding.policy_name()).await?;
        let spec =
            policy.map(|policy| part_of(&policy, Part::Spec, ValidatingAdmissionPolicySpec::TYPE)).transpose()?;
        let kind = ValidatingAdmissionPolicySpec::of(spec.as_ref()).param_kind();
        let verb = if reference.name().is_empty() { "list" } else { "get" };
        if may_read(change, kind, verb, reference.namespace(), reference.name()) {
            return Ok(());
        }
        ("paramRef", format!("user {user} does not have \"{verb}\" permission on the object referenced by paramRef"))
    } else {
        return Ok(());
    };
    let mut errors = Errors::new();
    errors.forbidden(&Path::SPEC.field(field), why);
    change.refuse_invalid(object, &errors)
}

/// An unknown group or resource could become any, so it needs the permission for all.
fn may_read(change: &Change<'_>, kind: ParamKind<'_>, verb: &str, namespace: &str, name: &str) -> bool {
    let (group, resource) = kind.present().map_or(("*", "*"), |kind| {
        let (group, version) = split_api_version(kind.api_version());
        let resource = change.storage.resources().of_kind(group, version, kind.kind());
        (group, resource.map_or("*", |resource| resource.kind.plural))
    });
    change.allows(verb, group, resource, namespace, name)
}
