//! Job update validation.

use apimachinery::{
    object::Object,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        batch::v1::{Job, JobSpec},
        core::v1::{PodSpec, PodSpecMut, PodTemplateSpec, PodTemplateSpecMut},
    },
};

use crate::groups::core::v1::pod_spec::copy_node_affinity;
use crate::meta::{check_immutable, check_unchanged};

pub(super) fn check(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let is_at_rest = is_at_rest(Job::of(old));
    let new = Job::of(new).spec();
    let old = Job::of(old).spec();
    check_completions(new, old, &path, errors);
    check_immutable(new.selector().as_node(), old.selector().as_node(), &path.field("selector"), errors);
    check_unchanged(new.completion_mode(), old.completion_mode(), &path.field("completionMode"), errors);
    let [now, before] = [new, old].map(|spec| spec.pod_failure_policy().as_node());
    check_immutable(now, before, &path.field("podFailurePolicy"), errors);
    let [now, before] = [new, old].map(JobSpec::backoff_limit_per_index);
    check_unchanged(now, before, &path.field("backoffLimitPerIndex"), errors);
    check_unchanged(new.managed_by(), old.managed_by(), &path.field("managedBy"), errors);
    let [now, before] = [new, old].map(|spec| spec.success_policy().as_node());
    check_immutable(now, before, &path.field("successPolicy"), errors);
    let mut template = old.template().as_node().cloned();
    if is_at_rest
        && new.template().is_set()
        && let Some(template) = &mut template
    {
        let mut template = PodTemplateSpec::edit(template);
        take_over_scheduling(&mut template, new.template());
        take_over_resources(&mut template.spec(), new.template().spec());
    }
    check_immutable(new.template().as_node(), template.as_ref(), &path.field("template"), errors);
}

/// Whether the Job is suspended and has no active pods, so that a queue may place and size it again.
fn is_at_rest(job: Job<'_>) -> bool {
    let mut conditions = job.status().conditions().iter();
    let is_noticed = conditions.any(|it| it.type_() == "Suspended" && it.status() == "True");
    job.spec().suspend() == Some(true)
        && (!job.status().start_time().is_set() || is_noticed)
        && job.status().active() == 0
}

fn take_over_resources(spec: &mut PodSpecMut<'_>, new: PodSpec<'_>) {
    for (mut container, wanted) in spec.containers().iter_mut().zip(new.containers()) {
        container.resources().copy_from(*wanted.resources());
    }
    for (mut container, wanted) in spec.init_containers().iter_mut().zip(new.init_containers()) {
        container.resources().copy_from(*wanted.resources());
    }
}

/// Copies the fields that say where the pods run, which may change while a Job is at rest.
fn take_over_scheduling(template: &mut PodTemplateSpecMut<'_>, new: PodTemplateSpec<'_>) {
    let mut spec = template.spec();
    spec.node_selector().copy_from(*new.spec().node_selector());
    spec.tolerations().copy_from(*new.spec().tolerations());
    spec.scheduling_gates().copy_from(*new.spec().scheduling_gates());
    copy_node_affinity(&mut spec, new.spec());
    let mut metadata = template.metadata();
    metadata.annotations().copy_from(*new.metadata().annotations());
    metadata.labels().copy_from(*new.metadata().labels());
    if !new.metadata().is_set() && metadata.view().as_struct().is_some_and(Struct::is_empty) {
        metadata.unset();
    }
}

/// An indexed Job may become longer or shorter, together with its parallelism.
fn check_completions(new: JobSpec<'_>, old: JobSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let field = path.field("completions");
    let completions = new.completions();
    if new.completion_mode() != Some("Indexed") {
        check_unchanged(completions, old.completions(), &field, errors);
    } else if completions != old.completions()
        && completions != new.parallelism()
        && let Some(completions) = completions
    {
        errors.invalid(&field, completions, "can only be modified in tandem with spec.parallelism");
    }
}
