//! `Event` of `events.k8s.io`. It is stored as a core Event, and is visible in both groups.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::{Node, Struct},
    view::{View as _, core::v1::Event},
};
use jiff::Timestamp;

use crate::groups::core::v1::event as core_event;
use crate::groups::immutable;
use crate::meta::check_immutable;
use crate::strategy::{Conversion, Kind, SelectableField, field_paths};
use crate::table::Row;

const fn field(label: &'static str, path: &'static str) -> SelectableField {
    SelectableField { label, ..SelectableField::text(path) }
}

const FIELDS: [SelectableField; 10] = [
    SelectableField::text("reason"),
    field("regarding.apiVersion", "involvedObject.apiVersion"),
    field("regarding.fieldPath", "involvedObject.fieldPath"),
    field("regarding.kind", "involvedObject.kind"),
    field("regarding.name", "involvedObject.name"),
    field("regarding.namespace", "involvedObject.namespace"),
    field("regarding.resourceVersion", "involvedObject.resourceVersion"),
    field("regarding.uid", "involvedObject.uid"),
    field("reportingController", "reportingComponent"),
    SelectableField::text("type"),
];

/// Fields that have another name here than in the core group.
const RENAMED: [(&str, &str); 7] = [
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("deprecatedSource", "source"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
    ("reportingController", "reportingComponent"),
];
/// Fields of the core group, in upstream's order of checking, that never change; all but the series.
const FIXED: [&str; 12] = [
    "involvedObject",
    "reason",
    "message",
    "source",
    "firstTimestamp",
    "lastTimestamp",
    "count",
    "type",
    "eventTime",
    "action",
    "related",
    "reportingInstance",
];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "events",
    short_names: &["ev"],
    stored_as: Some(&core_event::KIND),
    conversion: Some(Conversion { to_stored, from_stored }),
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: core_event::KIND.columns,
    row: Some(row),
    create_on_update: true,
    lifetime_seconds: core_event::KIND.lifetime_seconds,
    check: |event, errors| core_event::check_as(&stored(event), "reportingController", errors),
    check_create,
    check_update,
    ..Kind::BASE.for_type(&types::EVENTS_V1_EVENT)
};

/// Moves all fields into the other shape. The series has the same fields in both.
fn convert(mut from: Struct, mut to: Struct, name: impl Fn(&'static str) -> &'static str) -> Struct {
    for field in from.ty().fields {
        let Some(value) = from.remove_field(field.name) else { continue };
        match value {
            Node::Struct(series) if field.name == "series" => {
                let mut event = Event::edit(&mut to);
                let mut target = event.series();
                target.make_struct();
                for (field, value) in series.iter() {
                    target.member(field.name).set(value.clone());
                }
            }
            value => to.set(name(field.name), value),
        }
    }
    to
}

fn to_stored(event: Struct) -> Struct {
    convert(event, Struct::new(core_event::KIND.ty), |name| {
        RENAMED.iter().find(|(here, _)| *here == name).map_or(name, |(_, there)| there)
    })
}

fn from_stored(event: Struct) -> Struct {
    convert(event, Struct::new(KIND.ty), |name| {
        RENAMED.iter().find(|(_, there)| *there == name).map_or(name, |(here, _)| here)
    })
}

fn stored(event: &Object) -> Object {
    KIND.to_stored(event.clone())
}

fn row(event: &Object, now: Timestamp) -> Row {
    core_event::row(&stored(event), now)
}

fn check_create(object: &Object, errors: &mut Errors) {
    let stored = stored(object);
    let event = Event::of(&stored);
    let root = Path::Root;
    check_series(event, errors);
    if !event.event_time().is_set() {
        errors.required(&root.field("eventTime"), "");
    }
    let kind = event.type_();
    if !matches!(kind, "Normal" | "Warning") {
        errors.invalid(&root.field("type"), "", format!("has invalid value: {kind}"));
    }
    // Only the older form may still fill these fields.
    for (field, is_set) in [
        ("firstTimestamp", !event.first_timestamp().text().is_empty()),
        ("lastTimestamp", !event.last_timestamp().text().is_empty()),
        ("count", event.count() != 0),
        ("source", event.source().is_set()),
    ] {
        if is_set {
            errors.invalid(&root.field(field), "", "needs to be unset");
        }
    }
}

fn check_series(event: Event<'_>, errors: &mut Errors) {
    let Some(series) = event.series().present() else { return };
    let path = Path::Root.field("series");
    if series.count() < 2 {
        errors.invalid(&path.field("count"), "", "should be at least 2");
    }
    if !series.last_observed_time().is_set() {
        errors.required(&path.field("lastObservedTime"), "");
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let events = [new, old].map(stored);
    let [new, old] = events.each_ref().map(Event::of);
    if new.series() != old.series() {
        check_series(new, errors);
    }
    let root = Path::Root;
    for field in FIXED {
        check_immutable(new.member(field).as_node(), old.member(field).as_node(), &root.field(field), errors);
    }
    let path = root.field("reportingController");
    immutable::check_text(new.reporting_component(), old.reporting_component(), &path, errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row, update_errors, written};

    const EVENT: &str = "{eventTime: '2026-11-23T11:59:30.000001Z', type: Normal, reason: Pulled, action: Pull, note: done, reportingController: kubelet, reportingInstance: n1, regarding: {kind: Pod, name: web, namespace: default}, series: {count: 3, lastObservedTime: '2026-11-23T11:59:50.000000Z'}}";

    #[test]
    fn nothing_is_lost_on_the_way_to_the_store_and_back() {
        let event = written(&KIND, EVENT);
        let kept = KIND.to_stored(event.clone());
        assert_eq!(&*kept.api_version, "v1");
        assert_eq!((kept.str_at("involvedObject.name"), kept.str_at("message")), ("web", "done"));
        assert_eq!((kept.str_at("reportingComponent"), kept.body.i64_at("series.count")), ("kubelet", Some(3)));
        let mut back = KIND.from_stored(kept);
        back.api_version.clone_from(&event.api_version);
        back.kind.clone_from(&event.kind);
        assert_eq!(back, event);
        for field in core_event::KIND.ty.fields {
            let here = RENAMED.iter().find(|(_, there)| *there == field.name).map_or(field.name, |(here, _)| here);
            assert!(KIND.ty.field(here).is_some(), "{here}");
        }
        assert_eq!(KIND.ty.fields.len(), core_event::KIND.ty.fields.len());
    }

    #[test]
    fn new_events_say_who_does_what() {
        check_all(&[
            (&KIND, EVENT, &[]),
            (
                &KIND,
                "{regarding: {namespace: default}, deprecatedCount: 2, type: Odd, series: {count: 1}}",
                &[
                    "series.count: Invalid value: \"\": should be at least 2",
                    "series.lastObservedTime: Required value",
                    "eventTime: Required value",
                    "type: Invalid value: \"\": has invalid value: Odd",
                    "count: Invalid value: \"\": needs to be unset",
                ],
            ),
            (
                &KIND,
                "{eventTime: '2026-11-23T11:59:30.000000Z', type: Normal, reportingController: kubelet, reason: a, regarding: {namespace: default}}",
                &["reportingInstance: Required value", "action: Required value"],
            ),
        ]);
    }

    #[test]
    fn only_the_series_of_an_event_goes_on() {
        let counted = EVENT.replace("count: 3", "count: 4");
        assert_eq!(update_errors(&KIND, EVENT, &counted), Vec::<String>::new());
        let other = EVENT.replace("note: done", "note: other").replace("kubelet", "scheduler");
        assert_eq!(
            update_errors(&KIND, EVENT, &other),
            [
                "message: Invalid value: \"other\": field is immutable",
                "reportingController: Invalid value: \"scheduler\": field is immutable",
            ]
        );
    }

    #[test]
    fn the_row_is_that_of_the_core_group() {
        assert_eq!(row(&KIND, EVENT), "10s | Normal | Pulled | pod/web |  | kubelet, n1 | done | 30s | 3 | web");
    }
}
