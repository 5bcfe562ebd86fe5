//! CSR conditions: each is set once, through its own subresource, and cannot be removed.

use apimachinery::{
    object::Object,
    validation::{Errors, Path},
    view::{
        View as _,
        certificates::v1::{CertificateSigningRequest, CertificateSigningRequestCondition},
    },
};

use crate::groups::core::v1::pod_spec::check_choice;

/// What `approval` decides.
const DECISIONS: [&str; 2] = ["Approved", "Denied"];
/// What can only be true, and never goes away.
const FINAL: [&str; 3] = ["Approved", "Denied", "Failed"];

fn of_type<'a>(request: &'a Object, kind: &str) -> Vec<CertificateSigningRequestCondition<'a>> {
    let conditions = CertificateSigningRequest::of(request).status().conditions();
    conditions.iter().filter(|condition| condition.type_() == kind).collect()
}

/// The cell of the table.
pub(super) fn summary(request: &Object) -> String {
    let mut words: Vec<&str> = Vec::new();
    let has = |kind: &str| !of_type(request, kind).is_empty();
    match (has("Denied"), has("Approved")) {
        (true, _) => words.push("Denied"),
        (false, true) => words.push("Approved"),
        (false, false) => words.push("Pending"),
    }
    if has("Failed") {
        words.push("Failed");
    }
    if !CertificateSigningRequest::of(request).status().certificate().is_empty() {
        words.push("Issued");
    }
    words.join(",")
}

/// Keeps the decisions of `old` as they are, as long as there are as many of them; if not, validation tells.
pub(super) fn keep_decisions(new: &mut Object, old: &Object) {
    let mut new = CertificateSigningRequest::edit(new);
    let mut status = new.status();
    for kind in DECISIONS {
        let before = of_type(old, kind);
        let mut conditions = status.conditions();
        let now: Vec<_> = conditions.iter_mut().filter(|condition| condition.view().type_() == kind).collect();
        if now.len() == before.len() {
            now.into_iter().zip(before).for_each(|(mut now, before)| now.copy_from(*before));
        }
    }
}

/// What is wrong with the conditions themselves.
pub(super) fn check(request: &Object, errors: &mut Errors) {
    let path = Path::STATUS.field("conditions");
    let conditions = CertificateSigningRequest::of(request).status().conditions();
    for (index, condition) in conditions.iter().enumerate() {
        let path = path.index(index);
        let (kind, status) = (condition.type_(), condition.status());
        let before = |kind: &str| conditions.iter().take(index).any(|before| before.type_() == kind);
        errors.check_not_empty(&path.field("type"), kind);
        let allowed = if FINAL.contains(&kind) { &["True"][..] } else { &["False", "True", "Unknown"] };
        check_choice(status, allowed, &path.field("status"), errors);
        if kind == "Approved" && before("Denied") || kind == "Denied" && before("Approved") {
            errors.invalid(&path.field("type"), kind, "Approved and Denied conditions are mutually exclusive");
        }
        if before(kind) {
            errors.duplicate(&path.field("type"), kind);
        }
    }
}

/// What was decided stays decided.
pub(super) fn check_kept(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::STATUS;
    for kind in FINAL {
        if of_type(new, kind).len() < of_type(old, kind).len() {
            let detail = format!("updates may not remove a condition of type \"{kind}\"");
            errors.forbidden(&path.field("conditions"), detail);
        }
    }
}

/// Only `approval` decides.
pub(super) fn check_decisions(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::STATUS;
    for kind in DECISIONS {
        let (now, before) = (of_type(new, kind), of_type(old, kind));
        let what = match now.len().cmp(&before.len()) {
            std::cmp::Ordering::Greater => "add",
            std::cmp::Ordering::Equal if now != before => "modify",
            _ => continue,
        };
        errors.forbidden(&path.field("conditions"), format!("updates may not {what} a condition of type \"{kind}\""));
    }
}
