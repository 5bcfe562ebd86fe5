//! Validation shared by all access reviews.

use crate::meta::{shown, shown_in_full};
use crate::names;
use crate::object::Object;
use crate::selector;
use crate::validation::{Errors, Path};
use crate::value::Node;

/// Either a resource or a URL is asked for.
pub(super) fn check(review: &Object, errors: &mut Errors) {
    check_spec(review, false, errors);
    check_metadata(review, "must be empty", errors);
}

/// Somebody else is asked about.
pub(super) fn check_with_subject(review: &Object, errors: &mut Errors) {
    check_spec(review, true, errors);
    check_metadata(review, "must be empty", errors);
}

/// Somebody else is asked about, and a resource in the namespace of the review.
pub(super) fn check_local(review: &Object, errors: &mut Errors) {
    check_spec(review, true, errors);
    check_metadata(review, "must be empty except for namespace", errors);
    let path = Path::Root.field("spec");
    if let Some(resource) = review.at("spec.resourceAttributes") {
        let namespace = resource.str_at("namespace");
        if namespace != review.namespace() {
            let path = path.field("resourceAttributes");
            errors.invalid(&path.field("namespace"), namespace, "must match metadata.namespace");
        }
    }
    let url = review.at("spec.nonResourceAttributes");
    if url.is_some() {
        errors.invalid(&path.field("nonResourceAttributes"), shown_in_full(url), "disallowed on this kind of request");
    }
}

fn check_spec(review: &Object, with_subject: bool, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    let (resource, url) = (review.at("spec.resourceAttributes"), review.at("spec.nonResourceAttributes"));
    if resource.is_some() && url.is_some() {
        let detail = "cannot be specified in combination with resourceAttributes";
        errors.invalid(&path.field("nonResourceAttributes"), shown_in_full(url), detail);
    }
    if resource.is_none() && url.is_none() {
        let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
        errors.invalid(&path.field("resourceAttributes"), shown(None), detail);
    }
    if with_subject && review.str_at("spec.user").is_empty() && review.body.items_at("spec.groups").is_empty() {
        errors.invalid(&path.field("user"), "", "at least one of user or group must be specified");
    }
    let path = path.field("resourceAttributes");
    for (field, key_rule, value_rule) in SELECTORS {
        if let Some(selector) = resource.and_then(|resource| resource.get(field)) {
            check_selector(selector, key_rule, value_rule, &path.field(field), errors);
        }
    }
}

type NameRule = fn(&str) -> Vec<String>;

/// Each selector with what its keys and its values must look like.
const SELECTORS: [(&str, Option<NameRule>, Option<NameRule>); 2] =
    [("fieldSelector", None, None), ("labelSelector", Some(names::qualified_name), Some(names::label_value))];

/// A selector is written in one of two ways. An operator may be one that only newer servers know.
fn check_selector(
    selector: &Node,
    key_rule: Option<NameRule>,
    value_rule: Option<NameRule>,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let (raw, requirements) = (selector.str_at("rawSelector"), selector.items_at("requirements"));
    if !raw.is_empty() && !requirements.is_empty() {
        errors.invalid(&path.field("rawSelector"), raw, "may not specified at the same time as requirements");
    }
    if raw.is_empty() && requirements.is_empty() {
        let detail = format!("when {path} is specified, requirements or rawSelector is required");
        errors.required(&path.field("requirements"), detail);
    }
    for (index, requirement) in requirements.iter().enumerate() {
        let path = path.field("requirements");
        let path = path.index(index);
        let (key, values) = (requirement.str_at("key"), requirement.items_at("values"));
        selector::check_values(requirement, &path, errors);
        match key_rule {
            Some(rule) => errors.invalid_each(&path.field("key"), key, rule(key)),
            None if key.is_empty() => errors.required(&path.field("key"), "must be specified"),
            None => {}
        }
        for (index, value) in values.iter().filter_map(Node::as_str).enumerate() {
            let problems = value_rule.map(|rule| rule(value)).unwrap_or_default();
            errors.invalid_each(&path.field("values").index(index), value, problems);
        }
    }
}

/// Nothing is kept of a review, so it has no metadata but who wrote it, and its place.
fn check_metadata(review: &Object, detail: &str, errors: &mut Errors) {
    let mut given = review.metadata().into_iter().flat_map(crate::value::Struct::iter).map(|(field, _)| field.name);
    if given.any(|field| !matches!(field, "managedFields" | "namespace")) {
        errors.invalid(&Path::Root.field("metadata"), shown(review.at("metadata")), detail);
    }
}

#[cfg(test)]
mod tests {
    use crate::authorization::v1::{local_subject_access_review as local, subject_access_review as anywhere};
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
