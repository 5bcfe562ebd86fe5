//! The audit policy (`audit.k8s.io/v1`): the first rule that matches a request sets its level.

use serde::{Deserialize, Serialize};

use crate::{
    config::file,
    request::{info::RequestInfo, user::UserInfo},
};

/// How much of a request is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

/// When an event is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    RequestReceived,
    ResponseStarted,
    ResponseComplete,
    Panic,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Policy {
    rules: Vec<Rule>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Rule {
    level: Option<Level>,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<GroupResources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// What the policy says about a request that it records.
pub(super) struct Decision {
    pub(super) level: Level,
    pub(super) omitted_stages: Vec<Stage>,
    pub(super) omits_managed_fields: bool,
}

impl Policy {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let policy: Self = file::parse(text, "Policy", &["audit.k8s.io/v1"])?;
        if policy.rules.is_empty() {
            return Err("the policy has no rules: `rules: [{level: Metadata}]` records every request".to_owned());
        }
        for (index, rule) in policy.rules.iter().enumerate() {
            rule.check().map_err(|error| format!("rules[{index}].{error}"))?;
        }
        Ok(policy)
    }

    /// `None` if the request is not recorded.
    pub(super) fn decide(&self, user: &UserInfo, info: &RequestInfo) -> Option<Decision> {
        let rule = self.rules.iter().find(|rule| rule.matches(user, info))?;
        Some(Decision {
            level: rule.level.filter(|level| *level != Level::None)?,
            omitted_stages: self.omit_stages.iter().chain(&rule.omit_stages).copied().collect(),
            omits_managed_fields: rule.omit_managed_fields.unwrap_or(self.omit_managed_fields),
        })
    }
}

fn is_any_or(list: &[String], value: &str) -> bool {
    list.is_empty() || list.iter().any(|item| item == value)
}

impl Rule {
    fn is_for_resources(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    fn check(&self) -> Result<(), String> {
        if self.level.is_none() {
            return Err("level is required: None, Metadata, Request or RequestResponse".to_owned());
        }
        if self.is_for_resources() && !self.non_resource_urls.is_empty() {
            return Err("nonResourceURLs cannot be combined with resources or namespaces: write two rules".to_owned());
        }
        let is_url = |url: &str| url.starts_with('/') && !url.trim_suffix('*').contains('*');
        if let Some(url) = self.non_resource_urls.iter().find(|url| *url != "*" && !is_url(url)) {
            return Err(format!("nonResourceURLs: {url:?} must begin with /, and may have * only at its end"));
        }
        for (index, GroupResources { group, resources, resource_names }) in self.resources.iter().enumerate() {
            if !group.is_empty() && group != "*" && !apimachinery::names::dns1123_subdomain(group).is_empty() {
                return Err(format!("resources[{index}].group: {group:?} is not an API group; leave out the version"));
            }
            if resources.is_empty() && !resource_names.is_empty() {
                return Err(format!("resources[{index}].resourceNames requires at least one resource"));
            }
        }
        Ok(())
    }

    fn matches(&self, user: &UserInfo, info: &RequestInfo) -> bool {
        let in_group = self.user_groups.is_empty() || self.user_groups.iter().any(|group| user.in_group(group));
        if !in_group || !is_any_or(&self.users, &user.name) || !is_any_or(&self.verbs, info.verb()) {
            return false;
        }
        if self.is_for_resources() {
            return info.is_resource()
                && is_any_or(&self.namespaces, info.scope())
                && (self.resources.is_empty() || self.resources.iter().any(|resources| resources.matches(info)));
        }
        let has_path =
            |url: &String| url.strip_suffix('*').map_or(*url == info.path(), |it| info.path().starts_with(it));
        self.non_resource_urls.is_empty() || (!info.is_resource() && self.non_resource_urls.iter().any(has_path))
    }
}

impl GroupResources {
    fn matches(&self, info: &RequestInfo) -> bool {
        // Policies written for Kubernetes do not name this removed group, and it must be no way around them.
        let successor = match (info.group(), info.resource()) {
            ("extensions", "ingresses") => "networking.k8s.io",
            ("extensions", _) => "apps",
            (group, _) => group,
        };
        let has_resource = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (*pattern == info.resource() && info.subresource().is_empty()),
            Some((resource, "*")) if resource == info.resource() => true,
            Some((resource, subresource)) => {
                !subresource.is_empty()
                    && subresource == info.subresource()
                    && [info.resource(), "*"].contains(&resource)
            }
        };
        ["*", info.group(), successor].contains(&self.group.as_str())
            && is_any_or(&self.resource_names, info.name())
            && (self.resources.is_empty() || self.resources.iter().any(has_resource))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rules: &str) -> Result<Policy, String> {
        Policy::parse(&format!("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{rules}]"))
    }

    #[test]
    fn rules_match_as_in_kubernetes() {
        const POD: &str = "/api/v1/namespaces/a/pods/p";
        const LOG: &str = "/api/v1/namespaces/a/pods/p/log";
        for (rule, path, expected) in [
            ("users: [jane], userGroups: [x, dev], verbs: [get]", POD, true),
            ("users: [joe]", POD, false),
            ("userGroups: [x]", POD, false),
            ("verbs: [list]", POD, false),
            ("namespaces: ['']", "/api/v1/nodes", true),
            ("namespaces: ['']", "/version", false),
            ("namespaces: [b]", POD, false),
            ("resources: [{group: ''}]", LOG, true),
            ("resources: [{group: '*', resources: ['*']}]", LOG, true),
            ("resources: [{group: apps}]", POD, false),
            ("resources: [{resources: [pods]}]", LOG, false),
            ("resources: [{resources: [pods/log]}]", LOG, true),
            ("resources: [{resources: [pods/log]}]", POD, false),
            ("resources: [{resources: ['*/log']}]", LOG, true),
            ("resources: [{resources: ['pods/*']}]", POD, true),
            ("resources: [{resources: [pods], resourceNames: [q]}]", POD, false),
            ("resources: [{group: apps, resources: [deployments]}]", "/apis/extensions/v1beta1/deployments", true),
            ("nonResourceURLs: ['/ver*']", "/version", true),
            ("nonResourceURLs: [/ver]", "/version", false),
            ("nonResourceURLs: ['*']", POD, false),
        ] {
            let policy = parse(&format!("{{level: Request, {rule}}}")).unwrap();
            let info = RequestInfo::new(&http::Method::GET, &path.parse().unwrap());
            assert_eq!(policy.decide(&UserInfo::new("jane", ["dev"]), &info).is_some(), expected, "{rule} {path}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (rules, expected) in [
            ("", "no rules"),
            ("{users: [a]}", "rules[0].level is required"),
            ("{level: All}", "unknown variant `All`"),
            ("{level: None, resource: []}", "unknown field `resource`"),
            ("{level: None, level: Request}", "duplicate mapping key `level`"),
            ("{level: None, omitStages: [Done]}", "unknown variant `Done`"),
            ("{level: None, nonResourceURLs: [/a], namespaces: [b]}", "write two rules"),
            ("{level: None}, {level: None, nonResourceURLs: ['/*/a']}", "rules[1].nonResourceURLs"),
            ("{level: None, resources: [{group: apps/v1}]}", "leave out the version"),
            ("{level: None, resources: [{resourceNames: [a]}]}", "at least one resource"),
        ] {
            let error = parse(rules).unwrap_err();
            assert!(error.contains(expected), "{rules}: {error}");
        }
        assert!(Policy::parse("kind: Pod").unwrap_err().contains("`apiVersion: audit.k8s.io/v1` and `kind: Policy`"));
    }
}
