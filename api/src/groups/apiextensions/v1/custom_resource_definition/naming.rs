//! CRD name conflicts, and a CRD's conditions.
//!
//! A CRD keeps the names that it has. It is first served when all its names are accepted.

use apimachinery::{
    object::Object,
    value::Struct,
    view::{
        View as _,
        apiextensions::v1::{
            CustomResourceDefinition, CustomResourceDefinitionCondition, CustomResourceDefinitionConditionMut,
        },
    },
};
use base64::prelude::{BASE64_STANDARD, Engine as _};

use crate::groups::certificates::v1::pem;
use crate::strategy::Kind;

/// Names that somebody else in the group has.
struct Taken<'a> {
    resources: Vec<&'a str>,
    kinds: Vec<&'a str>,
}

/// The definition with its status as it should be, given the other definitions and the kinds that are built in.
pub fn settle<'a>(
    definition: &Object,
    others: impl Iterator<Item = &'a Object>,
    built_in: impl Iterator<Item = &'static Kind>,
    now: &str,
) -> Object {
    let mut settled = definition.clone();
    let built_in: Vec<_> = built_in.map(|kind| (kind, kind.singular())).collect();
    let taken = taken(definition, others, &built_in);
    let mut conflict: Option<(&str, String)> = None;
    let wanted = CustomResourceDefinition::of(definition).spec().names();
    let mine = CustomResourceDefinition::of(definition).status().accepted_names();
    let mut editor = CustomResourceDefinition::edit(&mut settled);
    let mut status = editor.status();
    let mut accepted = status.accepted_names();
    let mut grant = |wanted: &str, mine: &str, others: &[&str], reason| {
        if others.contains(&wanted) {
            conflict.get_or_insert_with(|| (reason, in_use(wanted)));
            return mine.to_owned();
        }
        wanted.to_owned()
    };
    accepted.plural().set(grant(wanted.plural(), mine.plural(), &taken.resources, "PluralConflict"));
    accepted.singular().set(grant(wanted.singular(), mine.singular(), &taken.resources, "SingularConflict"));
    accepted.kind().set(grant(wanted.kind(), mine.kind(), &taken.kinds, "KindConflict"));
    accepted.list_kind().set(grant(wanted.list_kind(), mine.list_kind(), &taken.kinds, "ListKindConflict"));
    if let Some(name) = wanted.short_names().iter().find(|name| taken.resources.contains(name)) {
        conflict.get_or_insert_with(|| ("ShortNamesConflict", in_use(name)));
    } else {
        accepted.short_names().copy_from(*wanted.short_names());
    }
    accepted.categories().copy_from(*wanted.categories());
    let (reason, message) = conflict.clone().unwrap_or_else(|| ("NoConflicts", "no conflicts found".to_owned()));
    set_condition(&mut settled, ("NamesAccepted", conflict.is_none(), reason, &message), now);
    if !super::conditions_true(&settled, "Established") {
        let (holds, reason, message) = match conflict {
            Some(_) => (false, "NotAccepted", "not all names are accepted"),
            None if !has_valid_ca(definition) => {
                (false, "InvalidCABundle", "The conversion webhook CABundle is invalid")
            }
            None => (true, "InitialNamesAccepted", "the initial names have been accepted"),
        };
        set_condition(&mut settled, ("Established", holds, reason, message), now);
    }
    if let Some(approval) = super::check::approval(definition) {
        let (holds, reason, message) = match approval.starts_with("unapproved") {
            true => (false, "UnapprovedAnnotation", format!("not approved: {approval:?}")),
            false => (true, "ApprovedAnnotation", format!("approved in {approval}")),
        };
        set_condition(&mut settled, ("KubernetesAPIApprovalPolicyConformant", holds, reason, &message), now);
    }
    if definition.is_deleting() {
        let text = "CustomResource deletion is in progress";
        set_condition(&mut settled, ("Terminating", true, "InstanceDeletionInProgress", text), now);
    }
    // As decoding does, so that a status that did not change compares equal.
    settled.body.drop_zeros();
    settled
}

/// Whether a condition of a definition is true.
pub fn conditions_true(definition: &Object, ty: &str) -> bool {
    crate::custom::Definition::new(definition).condition(ty)
}

pub(super) fn has_valid_ca(definition: &Object) -> bool {
    let bundle = CustomResourceDefinition::of(definition).spec().conversion().webhook().client_config().ca_bundle();
    let text = BASE64_STANDARD.decode(bundle).unwrap_or_default();
    text.is_empty() || pem::blocks(&String::from_utf8_lossy(&text)).iter().any(pem::Block::is_certificate)
}

fn in_use(name: &str) -> String {
    format!("\"{name}\" is already in use")
}

fn taken<'a, 'o: 'a>(
    definition: &Object,
    others: impl Iterator<Item = &'o Object>,
    built_in: &'a [(&Kind, String)],
) -> Taken<'a> {
    let group = CustomResourceDefinition::of(definition).spec().group();
    let mut taken = Taken { resources: vec![], kinds: vec![] };
    let others = others.filter(|other| other.name() != definition.name()).map(CustomResourceDefinition::of);
    for other in others.filter(|other| other.spec().group() == group) {
        let names = other.status().accepted_names();
        taken.resources.extend([names.plural(), names.singular()]);
        taken.resources.extend(names.short_names());
        taken.kinds.extend([names.kind(), names.list_kind()]);
    }
    for (kind, singular) in built_in.iter().filter(|(kind, _)| kind.group == group) {
        taken.resources.extend([kind.plural, singular.as_str()]);
        taken.resources.extend(kind.short_names);
        taken.kinds.push(kind.kind);
    }
    taken.resources.retain(|name| !name.is_empty());
    taken.kinds.retain(|name| !name.is_empty());
    taken
}

/// Sets a condition: type, whether it holds, reason, message. Its time is that of its last change.
fn set_condition(definition: &mut Object, (ty, holds, reason, message): (&str, bool, &str, &str), now: &str) {
    let status = if holds { "True" } else { "False" };
    let fill = |condition: &mut CustomResourceDefinitionConditionMut<'_>| {
        let old = condition.view();
        let since = if old.status() == status { old.last_transition_time().text() } else { now }.to_owned();
        condition.set(Struct::new(CustomResourceDefinitionCondition::TYPE));
        condition.type_().set(ty);
        condition.status().set(status);
        condition.last_transition_time().set(since);
        condition.reason().set(reason);
        condition.message().set(message);
    };
    let mut definition = CustomResourceDefinition::edit(definition);
    if let Some(mut present) = definition.status().conditions().iter_mut().find(|one| one.view().type_() == ty) {
        return fill(&mut present);
    }
    definition.status().conditions().push_with(fill);
}
