//! `Workload`: the pod group templates of one workload.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Node,
    view::{
        List, View as _,
        scheduling::v1beta1::{CompositePodGroupTemplate, Workload, WorkloadSpec},
    },
};

use super::template;
use crate::meta::check_immutable;
use crate::strategy::{Generation, Kind};

const TEMPLATES_MAX: usize = 8;
/// Templates of groups of pods, and of groups of such groups.
const LISTS: [&str; 2] = ["podGroupTemplates", "compositePodGroupTemplates"];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "workloads",
    generation: Generation::Spec,
    served_by_default: false,
    check,
    check_update,
    ..Kind::BASE.for_type(&types::SCHEDULING_V1BETA1_WORKLOAD)
};

fn check(workload: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let spec = Workload::of(workload).spec();
    if let Some(owner) = spec.controller_ref().present() {
        let path = path.field("controllerRef");
        errors.check_unless_empty(&path.field("apiGroup"), owner.api_group(), names::dns1123_subdomain);
        names::check_required_segment(owner.kind(), &path.field("kind"), errors);
        names::check_required_segment(owner.name(), &path.field("name"), errors);
    }
    match [spec.pod_group_templates().is_empty(), spec.composite_pod_group_templates().is_empty()] {
        [true, true] => {
            errors.required(&path, "exactly one of `podGroupTemplates` or `compositePodGroupTemplates` is required");
        }
        [false, false] => errors.forbidden(
            &path.field(LISTS[1]),
            "exactly one of `podGroupTemplates` or `compositePodGroupTemplates` is required, but multiple fields are set",
        ),
        _ => check_templates(spec, &path, errors),
    }
}

/// Checks the templates of a workload, or of a group of groups.
fn check_templates(holder: WorkloadSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (list, templates, is_composite) in [
        (LISTS[0], holder.pod_group_templates(), false),
        (LISTS[1], List::like(holder.composite_pod_group_templates()), true),
    ] {
        let path = path.field(list);
        if templates.len() > TEMPLATES_MAX {
            errors.too_many(&path, templates.len(), TEMPLATES_MAX);
            continue;
        }
        for (index, template) in templates.iter().enumerate() {
            let (path, name) = (path.index(index), template.name());
            if templates.iter().take(index).any(|before| before.name() == name) {
                errors.duplicate(&path.field("name"), name);
            }
            errors.check(&path.field("name"), name, names::dns1123_label);
            if is_composite {
                let least = CompositePodGroupTemplate::of(template).scheduling_policy().gang().min_group_count();
                let policy = template.scheduling_policy();
                template::check_policy(policy, "minGroupCount", least, &path.field("schedulingPolicy"), errors);
                template::check_rest(template, &path, errors);
                check_templates(WorkloadSpec::like(template), &path, errors);
            } else {
                template::check(template, &path, errors);
            }
        }
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let [new, old] = [new, old].map(|workload| Workload::of(workload).spec());
    for (field, now, before) in [
        ("controllerRef", *new.controller_ref(), *old.controller_ref()),
        (LISTS[1], *new.composite_pod_group_templates(), *old.composite_pod_group_templates()),
    ] {
        check_immutable(now.as_node(), before.as_node(), &path.field(field), errors);
    }
    let lasting = |spec: WorkloadSpec<'_>| -> Node {
        let templates = spec.pod_group_templates().iter().filter_map(|template| template.as_struct());
        Node::List(templates.map(|template| template::lasting(template).into()).collect())
    };
    check_immutable(Some(&lasting(new)), Some(&lasting(old)), &path.field(LISTS[0]), errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, update_errors};

    const GOOD: &str = "spec: {controllerRef: {apiGroup: batch, kind: Job, name: train}, podGroupTemplates: [{name: workers, schedulingPolicy: {gang: {minCount: 4}}}]}";

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, GOOD, &[]),
            (
                &KIND,
                "spec: {controllerRef: {kind: Job}}",
                &[
                    "spec.controllerRef.name: Required value",
                    "spec: Required value: exactly one of `podGroupTemplates` or `compositePodGroupTemplates` is required",
                ],
            ),
            (
                &KIND,
                "spec: {podGroupTemplates: [{name: a, schedulingPolicy: {basic: {}}}, {name: a}]}",
                &[
                    "spec.podGroupTemplates[1].name: Duplicate value: \"a\"",
                    "spec.podGroupTemplates[1].schedulingPolicy: Required value: exactly one of `basic` or `gang` is required",
                ],
            ),
            (
                &KIND,
                "spec: {compositePodGroupTemplates: [{name: a, schedulingPolicy: {gang: {}}, podGroupTemplates: [{name: b, schedulingPolicy: {gang: {minCount: -1}}}]}]}",
                &[
                    "spec.compositePodGroupTemplates[0].schedulingPolicy.gang.minGroupCount: Invalid value: 0: must be greater than zero",
                    "spec.compositePodGroupTemplates[0].podGroupTemplates[0].schedulingPolicy.gang.minCount: Invalid value: -1: must be greater than zero",
                ],
            ),
        ]);
    }

    #[test]
    fn templates_stay_but_for_the_size_of_their_gangs() {
        assert_eq!(update_errors(&KIND, GOOD, &GOOD.replace("minCount: 4", "minCount: 5")), Vec::<String>::new());
        for (old, new) in [("workers", "others"), ("train", "other")] {
            let told = update_errors(&KIND, GOOD, &GOOD.replace(old, new));
            assert!(told.len() == 1 && told[0].ends_with("field is immutable"), "{told:?}");
        }
    }
}
