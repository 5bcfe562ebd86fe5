//! Validation of a flow schema's rules: subjects and resources.

use apimachinery::{
    names,
    validation::{Errors, Path},
    view::{
        List, View as _,
        flowcontrol::v1::{
            NonResourcePolicyRule, PolicyRulesWithSubjects, ResourcePolicyRule, ServiceAccountSubject, Subject,
        },
    },
};

/// All verbs there are, sorted.
const VERBS: [&str; 9] = ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];

pub(super) fn check(rule: PolicyRulesWithSubjects<'_>, path: &Path<'_>, errors: &mut Errors) {
    let subjects = rule.subjects();
    if subjects.is_empty() {
        errors.required(&path.field("subjects"), "subjects must contain at least one value");
    }
    for (path, subject) in path.field("subjects").items(subjects) {
        check_subject(subject, &path, errors);
    }
    let (resources, others) = (rule.resource_rules(), rule.non_resource_rules());
    if resources.is_empty() && others.is_empty() {
        errors.required(path, "at least one of resourceRules and nonResourceRules has to be non-empty");
    }
    for (path, rule) in path.field("resourceRules").items(resources) {
        check_resources(rule, &path, errors);
    }
    for (path, rule) in path.field("nonResourceRules").items(others) {
        check_paths(rule, &path, errors);
    }
}

fn check_subject(subject: Subject<'_>, path: &Path<'_>, errors: &mut Errors) {
    let kind = subject.kind();
    let forms = [
        ("ServiceAccount", "serviceAccount", *subject.service_account()),
        ("User", "user", *subject.user()),
        ("Group", "group", *subject.group()),
    ];
    let Some((_, own, named)) = forms.into_iter().find(|(known, ..)| *known == kind) else {
        return errors.not_supported(&path.field("kind"), kind, &["Group", "ServiceAccount", "User"]);
    };
    match ServiceAccountSubject::like(named).present() {
        Some(named) => check_named(named, own, &path.field(own), errors),
        None => errors.required(&path.field(own), format!("{own} is required when subject kind is '{kind}'")),
    }
    for (needed, field, named) in forms {
        if field != own && named.is_set() {
            let detail = format!("{field} is forbidden when subject kind is not '{needed}'");
            errors.forbidden(&path.field(field), detail);
        }
    }
}

fn check_named(named: ServiceAccountSubject<'_>, kind: &str, path: &Path<'_>, errors: &mut Errors) {
    let (name, namespace) = (named.name(), named.namespace());
    errors.check_not_empty(&path.field("name"), name);
    if kind != "serviceAccount" {
        return;
    }
    if !matches!(name, "" | "*") {
        errors.check(&path.field("name"), name, names::dns1123_subdomain);
    }
    if namespace.is_empty() {
        errors.required(&path.field("namespace"), "must specify namespace for service account");
    } else {
        errors.check(&path.field("namespace"), namespace, names::dns1123_label);
    }
}

/// Whether `*` stands in a list; if it does not stand alone, that is reported.
fn has_wildcard(items: List<'_, &str>, field: &str, others: &str, path: &Path<'_>, errors: &mut Errors) -> bool {
    let found = items.contains("*");
    if found && items.len() > 1 {
        let detail = format!("if '*' is present, must not specify other {others}");
        errors.invalid(&path.field(field), items.shown(), detail);
    }
    found
}

fn check_verbs(verbs: List<'_, &str>, path: &Path<'_>, errors: &mut Errors) {
    if verbs.is_empty() {
        errors.required(&path.field("verbs"), "verbs must contain at least one value");
    } else if !has_wildcard(verbs, "verbs", "verbs", path, errors) && !verbs.iter().all(|verb| VERBS.contains(&verb)) {
        errors.not_supported(&path.field("verbs"), verbs.shown(), &VERBS);
    }
}

fn check_resources(rule: ResourcePolicyRule<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_verbs(rule.verbs(), path, errors);
    for (field, items, others, one) in [
        ("apiGroups", rule.api_groups(), "api groups", "api group"),
        ("resources", rule.resources(), "resources", "resource"),
    ] {
        if items.is_empty() {
            errors.required(&path.field(field), format!("resource rules must supply at least one {one}"));
        }
        has_wildcard(items, field, others, path, errors);
    }
    let (namespaces, list) = (rule.namespaces(), path.field("namespaces"));
    if namespaces.is_empty() && !rule.cluster_scope() {
        let detail = "resource rules that are not cluster scoped must supply at least one namespace";
        errors.required(&list, detail);
    } else if !has_wildcard(namespaces, "namespaces", "namespaces", path, errors) {
        for (index, namespace) in namespaces.iter().enumerate() {
            for problem in names::dns1123_label(namespace) {
                let detail = format!("each member of this list must be '*' or a DNS-1123 label; {problem}");
                errors.invalid(&list.index(index), namespace, detail);
            }
        }
    }
}

fn check_paths(rule: NonResourcePolicyRule<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_verbs(rule.verbs(), path, errors);
    let (urls, list) = (rule.non_resource_urls(), path.field("nonResourceURLs"));
    if urls.is_empty() {
        errors.required(&list, "nonResourceURLs must contain at least one value");
    } else if !has_wildcard(urls, "nonResourceURLs", "non-resource URLs", path, errors) {
        for (path, url) in list.items(urls) {
            if let Some(problem) = url_problem(url) {
                errors.invalid(&path, url, problem);
            }
        }
    }
}

fn url_problem(url: &str) -> Option<&'static str> {
    let stars = url.matches('*').count();
    match url {
        "" => Some("must not be empty"),
        "/" => None,
        _ if !url.starts_with('/') => Some("must start with slash"),
        _ if url.contains(' ') => Some("must not contain white-space"),
        _ if url.contains("//") => Some("must not contain double slash"),
        _ if stars > 1 || stars == 1 && !url.ends_with("/*") => Some("wildcard can only do suffix matching"),
        _ => None,
    }
}
