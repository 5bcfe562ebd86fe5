//! `Job`: pods that run until enough of them have succeeded.

use apimachinery::{
    object::Object,
    schema::types,
    time,
    validation::Path,
    value::Struct,
    view::{
        View as _,
        batch::v1::{Job, JobSpec},
    },
};
use jiff::Timestamp;

use crate::groups::apps::v1::workload;
use crate::groups::core::v1::pod_template;
use crate::strategy::{Generation, Kind, SelectableField, Subresource, field_paths};
use crate::table::{CONTAINERS, Cell, IMAGES, Row, SELECTOR, age_column, column, name_column};
use crate::warnings::Warnings;

mod check;
mod indexes;
mod status;
mod update;

pub(super) use check::check_spec;

/// The labels by which a Job knows its pods, and their older names.
const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";
const JOB_NAME: &str = "batch.kubernetes.io/job-name";
const LEGACY_CONTROLLER_UID: &str = "controller-uid";
const LEGACY_JOB_NAME: &str = "job-name";

const FIELDS: [SelectableField; 1] =
    [SelectableField { label: "status.successful", absent: "0", ..SelectableField::text("status.succeeded") }];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "jobs",
    categories: &["all"],
    subresources: &[Subresource::STATUS],
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        name_column(),
        column("Status", "Whether the Job is running, or its outcome."),
        column("Completions", "Succeeded pods, out of the required number."),
        column("Duration", "How long the job took, or has taken until now."),
        age_column(),
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    row: Some(row),
    generation: Generation::Spec,
    orphan_by_default: true,
    defaults,
    on_create: |job| {
        generate_selector(job);
        label_by_template(&mut job.body);
    },
    on_update: |new, _| label_by_template(&mut new.body),
    check: check::job,
    check_update: update::check,
    check_status_update: status::check_update,
    host_names: pod_template::HOST_NAMES,
    warnings: |job, warnings| spec_warnings(Job::of(job).spec(), &Path::SPEC, warnings),
    ..Kind::BASE.for_type(&types::BATCH_V1_JOB)
};

/// Tells what is odd in the specification of a Job.
pub(super) fn spec_warnings(spec: JobSpec<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    if spec.completion_mode() == Some("Indexed")
        && spec.completions() > Some(100_000)
        && spec.parallelism() > Some(10_000)
    {
        warnings.at(
            path,
            "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail",
        );
    }
    pod_template::template_warnings(spec.template(), &path.field("template"), warnings);
}

fn defaults(job: &mut Struct) {
    let mut job = Job::edit(job);
    let mut spec = job.spec();
    if spec.view().completions().is_none() && spec.view().parallelism().is_none() {
        spec.completions().set(1_i64);
    }
    spec.parallelism().set_default(1_i64);
    let limit = if spec.view().backoff_limit_per_index().is_some() { i64::from(i32::MAX) } else { 6 };
    spec.backoff_limit().set_default(limit);
    spec.completion_mode().set_default("NonIndexed");
    spec.suspend().set_default(false);
    spec.manual_selector().set_default(false);
    let replacement = if spec.view().pod_failure_policy().is_set() { "Failed" } else { "TerminatingOrFailed" };
    spec.pod_replacement_policy().set_default(replacement);
    for mut rule in spec.pod_failure_policy().rules().iter_mut() {
        for mut pattern in rule.on_pod_conditions().iter_mut() {
            pattern.status().set_default("True");
        }
    }
    pod_template::defaults(&mut spec.template());
}

/// A Job without labels has those of its pods, also the ones that are made for them.
fn label_by_template(job: &mut Struct) {
    let mut job = Job::edit(job);
    if job.view().metadata().labels().is_empty()
        && let Some(labels) = pod_template::labels(job.view().spec().template())
    {
        job.metadata().labels().set(labels);
    }
}

/// Gives the pods labels that are the Job's alone, unless the client sees to that.
fn generate_selector(job: &mut Object) {
    if Job::of(&*job).spec().manual_selector() == Some(true) {
        return;
    }
    let (name, uid) = (job.name().to_owned(), job.uid().to_owned());
    let mut job = Job::edit(job);
    let mut spec = job.spec();
    for (key, value) in
        [(LEGACY_JOB_NAME, &name), (JOB_NAME, &name), (LEGACY_CONTROLLER_UID, &uid), (CONTROLLER_UID, &uid)]
    {
        // Whoever sets a label already is told by validation if it is wrong.
        spec.template().metadata().labels().entry(key).set_default(value.as_str());
    }
    spec.selector().match_labels().entry(CONTROLLER_UID).set_default(uid);
}

fn is_true(job: Job<'_>, kind: &str) -> bool {
    let conditions = job.status().conditions();
    conditions.iter().any(|condition| condition.type_() == kind && condition.status() == "True")
}

fn row(job: &Object, now: Timestamp) -> Row {
    let [containers, images, selector] = workload::wide_cells(job);
    Row::of([
        job.name().into(),
        status_cell(job),
        completions(Job::of(job)).into(),
        duration(Job::of(job), now).into(),
        Row::age(job, now),
        containers,
        images,
        selector,
    ])
}

fn status_cell(job: &Object) -> Cell {
    let first = |kinds: &[&'static str]| kinds.iter().find(|kind| is_true(Job::of(job), kind)).copied();
    let word = first(&["Complete", "Failed"])
        .or_else(|| job.is_deleting().then_some("Terminating"))
        .or_else(|| first(&["Suspended", "FailureTarget", "SuccessCriteriaMet"]));
    word.unwrap_or("Running").into()
}

fn completions(job: Job<'_>) -> String {
    let succeeded = job.status().succeeded();
    match (job.spec().completions(), job.spec().parallelism()) {
        (Some(wanted), _) => format!("{succeeded}/{wanted}"),
        (None, Some(parallelism @ 2..)) => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

fn duration(job: Job<'_>, now: Timestamp) -> String {
    let Some(start) = job.status().start_time().as_time() else { return String::new() };
    let end = job.status().completion_time().as_time().unwrap_or(now);
    time::human_duration((end.as_millisecond() - start.as_millisecond()) / 1000)
}
