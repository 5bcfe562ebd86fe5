//! FlowSchemas: which requests belong to which priority level, and what tells their flows apart.

use std::sync::Arc;

use apimachinery::view::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;

use super::{
    level::Level,
    metrics::{Metrics, SchemaMetrics},
};
use crate::request::{
    info::RequestInfo,
    user::{SERVICE_ACCOUNT_PREFIX, UserInfo},
};

const SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// A FlowSchema whose level exists.
pub(super) struct Schema {
    pub(super) name: String,
    pub(super) precedence: i64,
    pub(super) level: Arc<Level>,
    pub(super) exempt: bool,
    pub(super) metrics: SchemaMetrics,
    method: Method,
    rules: Vec<Rule>,
    /// Of the schema and of its level; absent for an object that is not stored yet.
    uids: [Option<HeaderValue>; 2],
}

#[derive(Clone, Copy)]
enum Method {
    OneFlow,
    ByUser,
    ByNamespace,
}

/// Every request is matched against the rules, so they are decoded once.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    subjects: Vec<Subject>,
    resource_rules: Vec<ResourceRule>,
    non_resource_rules: Vec<PathRule>,
}

/// Validation leaves exactly one of the three.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Subject {
    user: Option<Named>,
    group: Option<Named>,
    service_account: Option<Named>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Named {
    name: String,
    namespace: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ResourceRule {
    verbs: Vec<String>,
    api_groups: Vec<String>,
    resources: Vec<String>,
    namespaces: Option<Vec<String>>,
    cluster_scope: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PathRule {
    verbs: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    urls: Vec<String>,
}

impl Schema {
    pub(super) fn new(
        object: FlowSchema<'_>,
        level: Arc<Level>,
        level_object: PriorityLevelConfiguration<'_>,
        metrics: &Metrics,
    ) -> Self {
        let name = object.metadata().name();
        let spec = object.spec();
        let rules = Option::<Vec<Rule>>::deserialize(&spec.rules().to_json()).unwrap_or_else(|error| {
            tracing::error!(%error, name, "the rules of a FlowSchema cannot be read, so it matches nothing");
            None
        });
        Self {
            name: name.to_owned(),
            precedence: spec.matching_precedence(),
            exempt: level_object.spec().type_() == "Exempt",
            metrics: metrics.of_schema(name, &level.name),
            level,
            method: match spec.distinguisher_method().type_() {
                "ByUser" => Method::ByUser,
                "ByNamespace" => Method::ByNamespace,
                _ => Method::OneFlow,
            },
            rules: rules.unwrap_or_default(),
            uids: [object.metadata().uid(), level_object.metadata().uid()]
                .map(|uid| uid.parse().ok().filter(|_| !uid.is_empty())),
        }
    }

    pub(super) fn matches(&self, user: &UserInfo, info: &RequestInfo) -> bool {
        self.rules.iter().any(|rule| {
            rule.subjects.iter().any(|subject| subject.matches(user))
                && if info.is_resource() {
                    rule.resource_rules.iter().any(|rule| rule.matches(info))
                } else {
                    rule.non_resource_rules.iter().any(|rule| rule.matches(info))
                }
        })
    }

    /// What tells the request's flow from the other flows of this schema.
    pub(super) fn distinguisher<'a>(&self, user: &'a UserInfo, info: &'a RequestInfo) -> &'a str {
        match self.method {
            Method::OneFlow => "",
            Method::ByUser => &user.name,
            Method::ByNamespace => info.scope(),
        }
    }

    /// Tells the client how its request was classified.
    pub(super) fn write_headers(&self, headers: &mut HeaderMap) {
        for (name, uid) in [SCHEMA_UID, LEVEL_UID].into_iter().zip(&self.uids) {
            if let Some(uid) = uid {
                headers.insert(name, uid.clone());
            }
        }
    }
}

impl Subject {
    fn matches(&self, user: &UserInfo) -> bool {
        match (&self.user, &self.group, &self.service_account) {
            (Some(wanted), ..) => covers(&wanted.name, &user.name),
            (_, Some(wanted), _) => wanted.name == "*" || user.in_group(&wanted.name),
            (.., Some(wanted)) => service_account(user)
                .is_some_and(|(namespace, name)| namespace == wanted.namespace && covers(&wanted.name, name)),
            (None, None, None) => false,
        }
    }
}

impl ResourceRule {
    fn matches(&self, info: &RequestInfo) -> bool {
        let names_resource = |wanted: &String| {
            let (resource, subresource) = wanted.split_once('/').unwrap_or((wanted, ""));
            wanted == "*" || resource == info.resource() && subresource == info.subresource()
        };
        let in_scope = match info.scope() {
            "" => self.cluster_scope,
            namespace => self.namespaces.as_ref().is_some_and(|wanted| any_covers(wanted, namespace)),
        };
        in_scope
            && any_covers(&self.verbs, info.verb())
            && any_covers(&self.api_groups, info.group())
            && self.resources.iter().any(names_resource)
    }
}

impl PathRule {
    /// A URL stands for itself and for the paths below it, with or without a final `/*`.
    fn matches(&self, info: &RequestInfo) -> bool {
        let covers_path = |url: &String| {
            let directory = url.trim_end_matches('*').trim_end_matches('/');
            covers(url, info.path()) || info.path().strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
        };
        any_covers(&self.verbs, info.verb()) && self.urls.iter().any(covers_path)
    }
}

/// The namespace and the name of a service account.
pub(super) fn service_account(user: &UserInfo) -> Option<(&str, &str)> {
    user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')
}

fn covers(wanted: &str, value: &str) -> bool {
    wanted == "*" || wanted == value
}

fn any_covers(wanted: &[String], value: &str) -> bool {
    wanted.iter().any(|wanted| covers(wanted, value))
}
