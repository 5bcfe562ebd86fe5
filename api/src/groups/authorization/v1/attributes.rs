//! Validation shared by all access reviews.

use apimachinery::{
    names,
    object::Object,
    selector,
    validation::{Errors, Path},
    view::{
        self, View as _,
        authorization::v1::{LabelSelectorAttributes, SubjectAccessReview, SubjectAccessReviewSpec},
    },
};

use crate::meta::{shown, shown_in_full};

/// Either a resource or a URL is asked for.
pub(super) fn check(review: &Object, errors: &mut Errors) {
    check_spec(SubjectAccessReview::like(review).spec(), false, errors);
    check_metadata(review, "must be empty", errors);
}

/// Somebody else is asked about.
pub(super) fn check_with_subject(review: &Object, errors: &mut Errors) {
    check_spec(SubjectAccessReview::like(review).spec(), true, errors);
    check_metadata(review, "must be empty", errors);
}

/// Somebody else is asked about, and a resource in the namespace of the review.
pub(super) fn check_local(review: &Object, errors: &mut Errors) {
    let spec = SubjectAccessReview::like(review).spec();
    check_spec(spec, true, errors);
    check_metadata(review, "must be empty except for namespace", errors);
    let path = Path::SPEC;
    if let Some(resource) = spec.resource_attributes().present() {
        let namespace = resource.namespace();
        if namespace != review.namespace() {
            let path = path.field("resourceAttributes");
            errors.invalid(&path.field("namespace"), namespace, "must match metadata.namespace");
        }
    }
    let url = spec.non_resource_attributes().as_node();
    if url.is_some() {
        errors.invalid(&path.field("nonResourceAttributes"), shown_in_full(url), "disallowed on this kind of request");
    }
}

fn check_spec(spec: SubjectAccessReviewSpec<'_>, with_subject: bool, errors: &mut Errors) {
    let path = Path::SPEC;
    let resource = spec.resource_attributes();
    let url = spec.non_resource_attributes().as_node();
    if resource.is_set() && url.is_some() {
        let detail = "cannot be specified in combination with resourceAttributes";
        errors.invalid(&path.field("nonResourceAttributes"), shown_in_full(url), detail);
    }
    if !resource.is_set() && url.is_none() {
        let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
        errors.invalid(&path.field("resourceAttributes"), shown(None), detail);
    }
    if with_subject && spec.user().is_empty() && spec.groups().is_empty() {
        errors.invalid(&path.field("user"), "", "at least one of user or group must be specified");
    }
    let path = path.field("resourceAttributes");
    if let Some(selector) = resource.field_selector().present() {
        check_selector(LabelSelectorAttributes::like(selector), None, None, &path.field("fieldSelector"), errors);
    }
    if let Some(selector) = resource.label_selector().present() {
        let path = path.field("labelSelector");
        check_selector(selector, Some(names::qualified_name), Some(names::label_value), &path, errors);
    }
}

type NameRule = fn(&str) -> Vec<String>;

/// A selector is written in one of two ways. An operator may be one that only newer servers know.
fn check_selector(
    selector: LabelSelectorAttributes<'_>,
    key_rule: Option<NameRule>,
    value_rule: Option<NameRule>,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let (raw, requirements) = (selector.raw_selector(), selector.requirements());
    if !raw.is_empty() && !requirements.is_empty() {
        errors.invalid(&path.field("rawSelector"), raw, "may not specified at the same time as requirements");
    }
    if raw.is_empty() && requirements.is_empty() {
        let detail = format!("when {path} is specified, requirements or rawSelector is required");
        errors.required(&path.field("requirements"), detail);
    }
    for (path, requirement) in path.field("requirements").items(requirements) {
        let (key, values) = (requirement.key(), requirement.values());
        if let Some(requirement) = requirement.as_node() {
            selector::check_values(requirement, &path, errors);
        }
        match key_rule {
            Some(rule) => errors.invalid_each(&path.field("key"), key, rule(key)),
            None if key.is_empty() => errors.required(&path.field("key"), "must be specified"),
            None => {}
        }
        for (path, value) in path.field("values").items(values) {
            let problems = value_rule.map_or_default(|rule| rule(value));
            errors.invalid_each(&path, value, problems);
        }
    }
}

/// Nothing is kept of a review, so it has no metadata but who wrote it, and its place.
fn check_metadata(review: &Object, detail: &str, errors: &mut Errors) {
    let metadata = view::metadata(review);
    if metadata.members().any(|(field, _)| !matches!(field, "managedFields" | "namespace" | "selfLink")) {
        errors.invalid(&Path::METADATA, metadata.shown(), detail);
    }
}

#[cfg(test)]
mod tests {
    use crate::groups::authorization::v1::{local_subject_access_review as local, subject_access_review as anywhere};
    use crate::groups::kinds::testing::check_all;

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&anywhere::KIND, "spec: {user: u, resourceAttributes: {labelSelector: {rawSelector: a}}}", &[]),
            (
                &anywhere::KIND,
                "metadata: {name: a}\nspec: {resourceAttributes: {fieldSelector: {}}, nonResourceAttributes: {path: /a}}",
                &[
                    "spec.nonResourceAttributes: Invalid value: {\"Path\":\"/a\",\"Verb\":\"\"}: cannot be specified in combination with resourceAttributes",
                    "spec.user: Invalid value: \"\": at least one of user or group must be specified",
                    "spec.resourceAttributes.fieldSelector.requirements: Required value: when spec.resourceAttributes.fieldSelector is specified, requirements or rawSelector is required",
                    "metadata: Invalid value: {\"name\":\"a\"}: must be empty",
                ],
            ),
            (
                &anywhere::KIND,
                "spec: {user: u, resourceAttributes: {fieldSelector: {rawSelector: a=b, requirements: [{key: '', operator: Near}, {key: a, operator: In}, {key: a, operator: Exists, values: [b]}]}}}",
                &[
                    "spec.resourceAttributes.fieldSelector.rawSelector: Invalid value: \"a=b\": may not specified at the same time as requirements",
                    "spec.resourceAttributes.fieldSelector.requirements[0].key: Required value: must be specified",
                    "spec.resourceAttributes.fieldSelector.requirements[1].values: Required value: must be specified when `operator` is 'In' or 'NotIn'",
                    "spec.resourceAttributes.fieldSelector.requirements[2].values: Forbidden: may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
                ],
            ),
            (
                &local::KIND,
                "spec: {user: u, resourceAttributes: {namespace: other}}",
                &["spec.resourceAttributes.namespace: Invalid value: \"other\": must match metadata.namespace"],
            ),
            (
                &local::KIND,
                "spec: {user: u, nonResourceAttributes: {path: /a}}",
                &[
                    "spec.nonResourceAttributes: Invalid value: {\"Path\":\"/a\",\"Verb\":\"\"}: disallowed on this kind of request",
                ],
            ),
        ]);
    }
}
