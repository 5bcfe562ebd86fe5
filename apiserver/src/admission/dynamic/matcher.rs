//! Decides whether a policy, binding or webhook applies to a request: rules, scope, match policy and selectors.

use api::kind::Kind;
use apimachinery::{
    Object,
    selector::LabelSelector,
    view::{
        Any, View as _,
        admissionregistration::v1::{MatchResources, MutatingWebhook, NamedRuleWithOperations},
    },
};

use super::request::Request;
use crate::{
    admission::{Change, Operation},
    error::Result,
};

/// One entry of `rules`, `resourceRules` or `excludeResourceRules`.
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Resource and subresource.
    resources: Vec<(String, String)>,
    /// Empty for all names.
    names: Vec<String>,
    /// `Some(true)` for the scope `Namespaced`.
    namespaced: Option<bool>,
}

fn covers(pattern: &str, value: &str) -> bool {
    pattern == value || pattern == "*"
}

fn any_covers(patterns: &[String], value: &str) -> bool {
    patterns.iter().any(|pattern| covers(pattern, value))
}

impl Rule {
    fn new(rule: NamedRuleWithOperations<'_>) -> Self {
        let split = |text: &str| {
            let (resource, subresource) = text.split_once('/').unwrap_or((text, ""));
            (resource.to_owned(), subresource.to_owned())
        };
        Self {
            operations: rule.operations().to_strings(),
            groups: rule.api_groups().to_strings(),
            versions: rule.api_versions().to_strings(),
            resources: rule.resources().iter().map(split).collect(),
            names: rule.resource_names().to_strings(),
            namespaced: match rule.scope() {
                Some("Namespaced") => Some(true),
                Some("Cluster") => Some(false),
                _ => None,
            },
        }
    }

    /// Compares what all versions of a resource have in common.
    fn may_match(&self, change: &Change<'_>) -> bool {
        let is_named = |(resource, subresource): &(String, String)| {
            covers(resource, change.kind.plural) && covers(subresource, change.subresource)
        };
        self.resources.iter().any(is_named)
            && any_covers(&self.operations, change.operation.name())
            && self.namespaced.is_none_or(|namespaced| namespaced == change.kind.is_namespaced())
            && (self.groups.iter().any(|group| covers(group, change.kind.group))
                || change.kind.custom.is_none() && self.groups.iter().any(|group| is_alias(change.kind, group)))
    }

    fn matches(&self, change: &Change<'_>, kind: &Kind) -> bool {
        any_covers(&self.groups, kind.group)
            && any_covers(&self.versions, kind.version)
            && (self.names.is_empty() || self.names.iter().any(|name| name == change.name))
    }
}

/// The built-in kinds that are stored as the same objects.
fn built_in_versions(kind: &'static Kind) -> impl Iterator<Item = &'static Kind> {
    api::kind::KINDS.iter().copied().filter(move |other| std::ptr::eq(other.storage(), kind.storage()))
}

/// Whether the objects of a built-in kind are also served in `group`.
fn is_alias(kind: &'static Kind, group: &str) -> bool {
    // Of the current versions, only Events are in two groups.
    group == kind.storage().group || (group, kind.storage().kind) == ("events.k8s.io", "Event")
}

/// A version that Kubernetes has removed, and that is served here so that old manifests apply.
fn is_removed(kind: &Kind) -> bool {
    kind.custom.is_none() && kind.stored_as.is_some() && kind.served_by_default && kind.deprecation.is_some()
}

/// The rules and selectors of a webhook, policy or binding.
pub(crate) struct Matcher {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// A binding without rules matches whatever its policy matches.
    unrestricted: bool,
    equivalent: bool,
    namespaces: LabelSelector,
    objects: LabelSelector,
}

impl Matcher {
    /// The matcher of one webhook of a configuration.
    pub(crate) fn of_webhook(webhook: MutatingWebhook<'_>) -> Self {
        let rules = webhook.rules().iter().map(NamedRuleWithOperations::like).map(Rule::new).collect();
        Self { rules, unrestricted: false, ..Self::of_resources(MatchResources::like(webhook)) }
    }

    /// The matcher of a policy's `matchConstraints` or a binding's `matchResources`.
    pub(crate) fn of_resources(resources: MatchResources<'_>) -> Self {
        let selector = |field: Any<'_>| field.as_node().and_then(LabelSelector::from_object).unwrap_or_default();
        Self {
            rules: resources.resource_rules().iter().map(Rule::new).collect(),
            excluded: resources.exclude_resource_rules().iter().map(Rule::new).collect(),
            unrestricted: resources.resource_rules().is_empty(),
            equivalent: resources.match_policy() != Some("Exact"),
            namespaces: selector(*resources.namespace_selector()),
            objects: selector(*resources.object_selector()),
        }
    }

    /// False if certainly no rule matches. Every write runs this, so it allocates nothing.
    pub(crate) fn may_match(&self, change: &Change<'_>) -> bool {
        self.unrestricted || self.rules.iter().any(|rule| rule.may_match(change))
    }

    /// If the request matches: the version of its resource that the matching rule names.
    pub(crate) async fn matches(
        &self,
        request: &Request<'_>,
        object: Option<&Object>,
    ) -> Result<Option<&'static Kind>> {
        let change = &request.change;
        let kind = if self.unrestricted { Some(change.kind) } else { self.find(&self.rules, change) };
        let applies = kind.is_some()
            && self.find(&self.excluded, change).is_none()
            && self.selects_object(change, object)
            && self.selects_namespace(request, object).await?;
        Ok(kind.filter(|_| applies))
    }

    fn find(&self, rules: &[Rule], change: &Change<'_>) -> Option<&'static Kind> {
        let rules = || rules.iter().filter(move |rule| rule.may_match(change));
        let is_named = |kind: &&'static Kind| rules().any(|rule| rule.matches(change, kind));
        // Hooks are written for Kubernetes, where a removed version cannot be used to get around them.
        let current = is_removed(change.kind).then(|| change.kind.storage());
        let exact = current.into_iter().chain([change.kind]).find(is_named);
        if exact.is_some() || !self.equivalent {
            return exact;
        }
        rules().find_map(|rule| equivalents(change).into_iter().find(|kind| rule.matches(change, kind)))
    }

    fn selects_object(&self, change: &Change<'_>, object: Option<&Object>) -> bool {
        let selected = |object: &Object| object.body.ty().field("metadata").is_some() && selects(&self.objects, object);
        self.objects.is_everything() || object.is_some_and(selected) || change.old.is_some_and(selected)
    }

    async fn selects_namespace(&self, request: &Request<'_>, object: Option<&Object>) -> Result<bool> {
        let change = &request.change;
        if self.namespaces.is_everything() {
            return Ok(true);
        }
        if change.is("", "namespaces")
            && matches!(change.operation, Operation::Create | Operation::Update)
            && let Some(namespace) = object
        {
            return Ok(selects(&self.namespaces, namespace));
        }
        let Some(namespace) = request.namespace().await? else { return Ok(true) };
        Ok(self.namespaces.matches(|key| namespace.header().label(key)))
    }
}

fn selects(selector: &LabelSelector, object: &Object) -> bool {
    selector.matches(|key| object.label(key))
}

/// All served versions of the request's resource that have its subresource.
fn equivalents(change: &Change<'_>) -> Vec<&'static Kind> {
    let (resources, kind) = (change.storage.resources(), change.kind);
    let mut kinds: Vec<&'static Kind> = if kind.custom.is_some() {
        resources.custom_versions(kind.group, kind.plural)
    } else {
        let is_served = |other: &&'static Kind| resources.served(other.group, other.version, other.plural).is_some();
        built_in_versions(kind).filter(|other| !is_removed(other)).filter(is_served).collect()
    };
    kinds.retain(|kind| change.subresource.is_empty() || kind.subresource(change.subresource).is_some());
    kinds
}
