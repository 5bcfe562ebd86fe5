//! Migration between client-side and server-side apply, through kubectl's last-applied annotation.
//!
//! An apply by kubectl does not conflict with fields set by client-side apply, and keeps the annotation current so that
//! client-side apply still works. Other field managers get neither behaviour (KEP-555).

use apimachinery::{
    codec::json::{self, Options},
    object::Object,
};
use serde_json::Value;

use super::compare::compare;
use super::{FieldSet, Writer, merge};
use crate::meta;

pub(super) const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The manager of kubectl's server-side applies, unless it is told another one.
const KUBECTL: &str = "kubectl";

/// The fields that still are as client-side apply left them, if kubectl asks.
pub(super) fn untouched(writer: &Writer<'_>, live: Option<&Object>) -> FieldSet {
    live.filter(|_| writer.manager == KUBECTL).and_then(|live| left(writer, live)).unwrap_or_default()
}

/// `None` where the annotation is missing, of another version or unreadable.
fn left(writer: &Writer<'_>, live: &Object) -> Option<FieldSet> {
    let text = live.annotation(ANNOTATION)?.as_bytes();
    let decoded = json::decode(live.body.ty(), text, Options { check: true, keep_zeros: true }).ok()?;
    if *decoded.object.api_version != *writer.api_version || !decoded.problems.is_empty() {
        return None;
    }
    let mut last = decoded.object.body;
    last.canonical_quantities();
    let listed = merge::paths(&last).ok()?;
    last.drop_zeros();
    let changes = compare(&last, &live.body);
    Some(listed.difference(&changes.added).difference(&changes.modified).difference(&changes.removed))
}

/// Brings the annotation of an object that has one up to date with what kubectl applied, `config` in JSON. Where it
/// would not fit it goes.
pub fn renew_last_applied(manager: &str, object: &mut Object, config: &[u8]) {
    if manager != KUBECTL || object.annotation(ANNOTATION).is_none_or(str::is_empty) {
        return;
    }
    let Ok(mut config) = apimachinery::codec::json::to_exact_value(config, apimachinery::codec::json::VALUE_DEPTH)
    else {
        return;
    };
    if let Some(annotations) = config.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(ANNOTATION);
    }
    // With a newline, as kubectl writes it.
    object.set_annotation(ANNOTATION, &format!("{config}\n"));
    if !meta::annotations_fit(object.annotations()) {
        object.metadata_mut().entry("annotations").remove(ANNOTATION);
    }
}
