//! `Event`: something that happened to an object. Events disappear an hour after they were last written.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    time,
    validation::{Errors, Path},
    view::{Any, View as _, core::v1::Event},
};
use jiff::Timestamp;

use crate::strategy::{Kind, SelectableField, field_paths};
use crate::table::{Cell, Row, column, wide};

const FIELDS: [SelectableField; 11] = [
    SelectableField::text("involvedObject.apiVersion"),
    SelectableField::text("involvedObject.fieldPath"),
    SelectableField::text("involvedObject.kind"),
    SelectableField::text("involvedObject.name"),
    SelectableField::text("involvedObject.namespace"),
    SelectableField::text("involvedObject.resourceVersion"),
    SelectableField::text("involvedObject.uid"),
    SelectableField::text("reason"),
    SelectableField::text("reportingComponent"),
    SelectableField { label: "source", fallback: "reportingComponent", ..SelectableField::text("source.component") },
    SelectableField::text("type"),
];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "events",
    short_names: &["ev"],
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        column("Last Seen", "How long ago it happened last."),
        column("Type", "Whether it is normal or a warning."),
        column("Reason", "The reason for the event."),
        column("Object", "The object that the event is about."),
        wide("Subobject", "The part of the object that the event is about."),
        wide("Source", "The component that reported the event."),
        column("Message", "The event's message."),
        wide("First Seen", "How long ago it happened first."),
        wide("Count", "How often it happened."),
        wide("Name", "The name of the event itself."),
    ],
    row: Some(row),
    create_on_update: true,
    lifetime_seconds: Some(3600),
    // Kubernetes asks for no more than that the name fits into a path; the newer form is stricter.
    name_rule: names::path_segment,
    check: |event, errors| check_as(event, "reportingComponent", errors),
    ..Kind::BASE.for_type(&types::CORE_V1_EVENT)
};

pub(crate) fn row(object: &Object, now: Timestamp) -> Row {
    let event = Event::of(object);
    let at = |times: [Any<'_>; 3]| time::age(times.into_iter().map(Any::text).find(|text| !text.is_empty()), now);
    let first = at([event.first_timestamp(), event.event_time(), event.metadata().creation_timestamp()]);
    let last = at([event.series().last_observed_time(), event.last_timestamp(), event.event_time()]);
    let last = if last == time::UNKNOWN { first.clone() } else { last };
    let count = [event.series().count(), event.count()].into_iter().find(|count| *count != 0).unwrap_or(1);
    let object = match event.involved_object().name() {
        "" => event.involved_object().kind().to_lowercase(),
        name => format!("{}/{name}", event.involved_object().kind().to_lowercase()),
    };
    Row::of([
        last.into(),
        event.type_().into(),
        event.reason().into(),
        object.into(),
        event.involved_object().field_path().into(),
        source(event).into(),
        event.message().trim().into(),
        first.into(),
        Cell::Str(count.to_string()),
        event.metadata().name().into(),
    ])
}

fn source(event: Event<'_>) -> String {
    let (component, host) = (event.source().component(), event.source().host());
    let (component, host) = if component.is_empty() {
        (event.reporting_component(), event.reporting_instance())
    } else {
        (component, host)
    };
    if host.is_empty() { component.to_owned() } else { format!("{component}, {host}") }
}

/// Rules for events however they are written; `reporter` is the name of the field that says who reports.
pub(crate) fn check_as(event: &Object, reporter: &str, errors: &mut Errors) {
    let event = Event::of(event);
    let root = Path::Root;
    let path = root.field("involvedObject");
    let (namespace, about) = (event.metadata().namespace(), event.involved_object().namespace());
    let is_new = event.event_time().is_set();
    // Events about cluster-scoped objects live in the default namespace, the newer ones also where the reporter lives.
    let fits = match (about, is_new) {
        ("", false) => namespace == "default",
        ("", true) => matches!(namespace, "default" | "kube-system"),
        (about, false) => namespace == about,
        (_, true) => true,
    };
    if !fits {
        errors.invalid(&path.field("namespace"), about, "does not match event.namespace");
    }
    if !is_new {
        return;
    }
    let controller = event.reporting_component();
    errors.check_not_empty(&root.field(reporter), controller);
    errors.check(&root.field(reporter), controller, names::qualified_name);
    for (field, text) in
        [("reportingInstance", event.reporting_instance()), ("action", event.action()), ("reason", event.reason())]
    {
        errors.check_not_empty(&root.field(field), text);
        check_length(text, field, 128, errors);
    }
    check_length(event.message(), "message", 1024, errors);
}

fn check_length(text: &str, field: &str, max: usize, errors: &mut Errors) {
    if text.len() > max {
        errors.invalid(&Path::Root.field(field), "", format!("can have at most {max} characters"));
    }
}
