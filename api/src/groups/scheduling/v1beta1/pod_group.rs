//! `PodGroup`: pods that are scheduled together, or not at all.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        scheduling::v1beta1::{PodGroup, PodGroupTemplate},
    },
};

use super::template;
use crate::meta::check_immutable;
use crate::strategy::{Generation, Kind, Subresource};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "podgroups",
    subresources: &[Subresource::STATUS],
    generation: Generation::Spec,
    served_by_default: false,
    defaults: |group: &mut Struct| {
        if !PodGroup::of(&*group).spec().disruption_mode().is_set() {
            PodGroup::edit(group).spec().disruption_mode().single().make_struct();
        }
    },
    check,
    check_update,
    ..Kind::BASE.for_type(&types::SCHEDULING_V1BETA1_POD_GROUP)
};

fn check(group: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let spec = PodGroup::of(group).spec();
    template::check(PodGroupTemplate::like(spec), &path, errors);
    if let Some(origin) = spec.workload_ref().present() {
        let path = path.field("workloadRef");
        let (workload, template) = (origin.workload_name(), origin.template_name());
        errors.check(&path.field("workloadName"), workload, names::dns1123_subdomain);
        errors.check(&path.field("templateName"), template, names::dns1123_label);
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let lasting = |group: &Object| PodGroup::of(group).spec().as_struct().map(|spec| template::lasting(spec).into());
    check_immutable(lasting(new).as_ref(), lasting(old).as_ref(), &Path::SPEC, errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, update_errors};

    const GANG: &str = "spec: {schedulingPolicy: {gang: {minCount: 3}}, priorityClassName: high}";

    #[test]
    fn a_group_says_how_its_pods_are_scheduled() {
        let policy = "spec.schedulingPolicy";
        check_all(&[
            (&KIND, GANG, &[]),
            (&KIND, "spec: {schedulingPolicy: {basic: {}}}", &[]),
            (&KIND, "spec: {}", &[&format!("{policy}: Required value: exactly one of `basic` or `gang` is required")]),
            (
                &KIND,
                "spec: {schedulingPolicy: {gang: {}}, preemptionPolicy: Often, resourceClaims: [{name: a}], disruptionMode: {}}",
                &[
                    &format!("{policy}.gang.minCount: Invalid value: 0: must be greater than zero"),
                    "spec.preemptionPolicy: Unsupported value: \"Often\": supported values: \"Never\", \"PreemptLowerPriority\"",
                    "spec.disruptionMode: Invalid value: {}: exactly one of `single` or `all` is required",
                    "spec.resourceClaims[0]: Invalid value: {\"name\":\"a\"}: exactly one of `resourceClaimName` or `resourceClaimTemplateName` is required",
                ],
            ),
        ]);
        assert!(created(&KIND, GANG).at("spec.disruptionMode.single").is_some());
    }

    #[test]
    fn nothing_changes_but_how_many_pods_have_to_be_there() {
        assert_eq!(update_errors(&KIND, GANG, &GANG.replace('3', "5")), Vec::<String>::new());
        let told = update_errors(&KIND, GANG, &GANG.replace("high", "low"));
        assert!(told[0].starts_with("spec: Invalid value: {") && told[0].ends_with("field is immutable"), "{told:?}");
    }
}
