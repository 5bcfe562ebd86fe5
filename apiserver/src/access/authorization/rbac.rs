//! RBAC: roles, bindings, and whether they allow a request.
//!
//! [`RoleIndex`] is fed the store's roles and bindings, and decides from memory without I/O. A binding has an effect
//! only while its role exists.

mod coverage;

use std::collections::{BTreeMap, HashMap};

use apimachinery::{
    Object,
    codec::json::Options,
    view::{
        View as _,
        rbac::v1::{Role, RoleBinding, Subject},
    },
};
use serde::Serialize;

use super::Attributes;
use crate::request::user::{SERVICE_ACCOUNT_PREFIX, UserInfo};

pub(crate) use coverage::Missing;

/// One rule of a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PolicyRule {
    /// Allowed verbs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub verbs: Vec<String>,
    /// API groups of the resources.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// Resources, `resource/subresource`, `*/subresource` or `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// Names the rule is limited to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// Paths outside the resources, with `*` as last character.
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

impl PolicyRule {
    /// The rules of a Role or a ClusterRole.
    pub(crate) fn of_role(role: &Object) -> Vec<Self> {
        let rules = Role::like(role).rules().iter().map(|rule| Self {
            verbs: rule.verbs().to_strings(),
            api_groups: rule.api_groups().to_strings(),
            resources: rule.resources().to_strings(),
            resource_names: rule.resource_names().to_strings(),
            non_resource_urls: rule.non_resource_urls().to_strings(),
        });
        rules.collect()
    }

    /// The rules of who may do all there is.
    pub(crate) fn everything() -> [Self; 2] {
        let all = || vec!["*".to_owned()];
        [
            Self { verbs: all(), api_groups: all(), resources: all(), ..Self::default() },
            Self { verbs: all(), non_resource_urls: all(), ..Self::default() },
        ]
    }

    /// True when the rule allows the request.
    pub(crate) fn allows(&self, request: &Attributes<'_>) -> bool {
        if !has(&self.verbs, request.verb) {
            return false;
        }
        if !request.is_resource {
            return self.non_resource_urls.iter().any(|url| match url.strip_suffix('*') {
                Some(prefix) => request.path.starts_with(prefix),
                None => url == request.path,
            });
        }
        has(&self.api_groups, request.group)
            && self.resources.iter().any(|resource| names(resource, request.resource, request.subresource))
            && (self.resource_names.is_empty() || self.resource_names.iter().any(|name| name == request.name))
    }
}

fn has(list: &[String], item: &str) -> bool {
    list.iter().any(|own| own == "*" || own == item)
}

/// An access review may have `pods/log` as its resource, with no subresource. Only `*` and that very text match it.
pub(super) fn names(rule: &str, resource: &str, subresource: &str) -> bool {
    if rule == "*" {
        return true;
    }
    if subresource.is_empty() {
        return rule == resource;
    }
    rule.split_once('/').is_some_and(|(own, sub)| sub == subresource && (own == "*" || own == resource))
}

/// The four kinds of objects the index is made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RoleKind {
    /// `ClusterRole`
    ClusterRole,
    /// `Role`
    Role,
    /// `ClusterRoleBinding`
    ClusterRoleBinding,
    /// `RoleBinding`
    RoleBinding,
}

type RoleKey = (bool, String, String);
type BindingKey = (String, String);

struct Held {
    role: RoleKey,
    subjects: Vec<String>,
}

/// Every role and binding, found by subject.
#[derive(Default)]
pub(crate) struct RoleIndex {
    roles: HashMap<RoleKey, Vec<PolicyRule>>,
    bindings: HashMap<BindingKey, Held>,
    /// Bindings by the subject they name; ordered, so that an answer never depends on a hash.
    by_subject: HashMap<String, BTreeMap<BindingKey, ()>>,
}

impl RoleIndex {
    /// Takes in an object's JSON, or forgets it when there is none. One that cannot be read grants nothing.
    pub(crate) fn update(&mut self, kind: RoleKind, namespace: &str, name: &str, json: Option<&[u8]>) {
        let cluster = matches!(kind, RoleKind::ClusterRole | RoleKind::ClusterRoleBinding);
        let namespace = if cluster { "" } else { namespace };
        // The kinds for the whole cluster have the same fields as those for a namespace.
        let decode = |ty| Some(apimachinery::codec::json::decode(ty, json?, Options::LENIENT).ok()?.object);
        match kind {
            RoleKind::ClusterRole | RoleKind::Role => {
                let key = (cluster, namespace.to_owned(), name.to_owned());
                match decode(Role::TYPE) {
                    Some(role) => self.roles.insert(key, PolicyRule::of_role(&role)),
                    None => self.roles.remove(&key),
                };
            }
            RoleKind::ClusterRoleBinding | RoleKind::RoleBinding => {
                let key = (namespace.to_owned(), name.to_owned());
                self.unbind(&key);
                if let Some(binding) = decode(RoleBinding::TYPE) {
                    self.bind(key, RoleBinding::of(&binding));
                }
            }
        }
    }

    /// Forgets every object of a kind.
    pub(crate) fn clear(&mut self, kind: RoleKind) {
        match kind {
            RoleKind::ClusterRole => self.roles.retain(|(cluster, ..), _| !cluster),
            RoleKind::Role => self.roles.retain(|(cluster, ..), _| *cluster),
            RoleKind::ClusterRoleBinding | RoleKind::RoleBinding => {
                let cluster = kind == RoleKind::ClusterRoleBinding;
                let keys = self.bindings.keys().filter(|(namespace, _)| namespace.is_empty() == cluster);
                for key in keys.cloned().collect::<Vec<_>>() {
                    self.unbind(&key);
                }
            }
        }
    }

    fn unbind(&mut self, key: &BindingKey) {
        let Some(held) = self.bindings.remove(key) else { return };
        for subject in held.subjects {
            if let Some(bindings) = self.by_subject.get_mut(&subject) {
                bindings.remove(key);
                if bindings.is_empty() {
                    self.by_subject.remove(&subject);
                }
            }
        }
    }

    fn bind(&mut self, key: BindingKey, binding: RoleBinding<'_>) {
        let namespace = &key.0;
        let subjects: Vec<String> =
            binding.subjects().iter().filter_map(|subject| subject_key(subject, namespace)).collect();
        for subject in &subjects {
            self.by_subject.entry(subject.clone()).or_default().insert(key.clone(), ());
        }
        let role = binding.role_ref();
        let cluster = role.kind() == "ClusterRole";
        let role_namespace = if cluster { String::new() } else { namespace.clone() };
        self.bindings.insert(key, Held { role: (cluster, role_namespace, role.name().to_owned()), subjects });
    }

    /// Every rule `user` holds in `namespace` (cluster-wide ones alone when it is empty), until `visit` says stop.
    pub(crate) fn visit<'a>(&'a self, user: &UserInfo, namespace: &str, mut visit: impl FnMut(&'a PolicyRule) -> bool) {
        let groups = user.groups.iter().map(|group| format!("g:{group}"));
        for subject in std::iter::once(format!("u:{}", user.name)).chain(groups) {
            for key in self.by_subject.get(&subject).into_iter().flat_map(BTreeMap::keys) {
                if !key.0.is_empty() && key.0 != namespace {
                    continue;
                }
                let rules = self.bindings.get(key).and_then(|held| self.roles.get(&held.role));
                for rule in rules.into_iter().flatten() {
                    if visit(rule) {
                        return;
                    }
                }
            }
        }
    }

    /// True when a role bound to `user` allows the request.
    pub(crate) fn allows(&self, user: &UserInfo, request: &Attributes<'_>) -> bool {
        let mut allowed = false;
        self.visit(user, request.namespace, |rule| {
            allowed = rule.allows(request);
            allowed
        });
        allowed
    }

    /// Names a binding that allows the request, in Kubernetes' words.
    pub(crate) fn reason(&self, user: &UserInfo, request: &Attributes<'_>) -> Option<String> {
        let account = user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|rest| rest.split_once(':'));
        let groups = user.groups.iter().map(|group| format!("g:{group}"));
        std::iter::once(format!("u:{}", user.name)).chain(groups).find_map(|subject| {
            let bindings = self.by_subject.get(&subject)?.keys();
            let mut bindings = bindings.filter(|key| key.0.is_empty() || key.0 == request.namespace);
            let ((namespace, name), (is_cluster_role, _, role)) = bindings.find_map(|key| {
                let role = &self.bindings.get(key)?.role;
                self.roles.get(role)?.iter().any(|rule| rule.allows(request)).then_some((key, role))
            })?;
            let binding = match namespace.as_str() {
                "" => format!("ClusterRoleBinding \"{name}\""),
                namespace => format!("RoleBinding \"{name}/{namespace}\""),
            };
            let whom = match (subject.strip_prefix("g:"), account) {
                (Some(group), _) => format!("Group \"{group}\""),
                (None, Some((namespace, name))) => format!("ServiceAccount \"{name}/{namespace}\""),
                (None, None) => format!("User \"{}\"", user.name),
            };
            let kind = if *is_cluster_role { "ClusterRole" } else { "Role" };
            Some(format!("RBAC: allowed by {binding} of {kind} \"{role}\" to {whom}"))
        })
    }

    /// The first piece of `rules` that `user` does not hold in `namespace`; `None` when all are held.
    pub(crate) fn missing(&self, user: &UserInfo, namespace: &str, rules: &[PolicyRule]) -> Option<Missing> {
        let mut held = Vec::new();
        self.visit(user, namespace, |rule| {
            held.push(rule);
            false
        });
        coverage::check(&held, rules).err()
    }
}

/// Users and service accounts are found by user name, groups by group name.
fn subject_key(subject: Subject<'_>, binding_namespace: &str) -> Option<String> {
    let name = Some(subject.name()).filter(|name| !name.is_empty())?;
    match subject.kind() {
        "User" => Some(format!("u:{name}")),
        "Group" => Some(format!("g:{name}")),
        "ServiceAccount" => {
            let namespace = if subject.namespace().is_empty() { binding_namespace } else { subject.namespace() };
            (!namespace.is_empty()).then(|| format!("u:{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index() -> RoleIndex {
        let mut index = RoleIndex::default();
        let mut add = |kind, namespace: &str, name: &str, json: &str| {
            index.update(kind, namespace, name, Some(json.as_bytes()));
        };
        add(RoleKind::ClusterRole, "", "view", {
            r#"{"rules":[{"verbs":["get","list"],"apiGroups":[""],"resources":["pods","pods/log"]}]}"#
        });
        add(
            RoleKind::ClusterRole,
            "",
            "health",
            r#"{"rules":[{"verbs":["get"],"nonResourceURLs":["/healthz","/v/*"]}]}"#,
        );
        add(RoleKind::Role, "a", "named", {
            r#"{"rules":[{"verbs":["*"],"apiGroups":["*"],"resources":["configmaps"],"resourceNames":["one"]}]}"#
        });
        add(RoleKind::RoleBinding, "a", "view", {
            r#"{"subjects":[{"kind":"ServiceAccount","name":"sa"},{"kind":"User","name":"u"}],"roleRef":{"kind":"ClusterRole","name":"view"}}"#
        });
        add(RoleKind::RoleBinding, "a", "named", {
            r#"{"subjects":[{"kind":"Group","name":"team"}],"roleRef":{"kind":"Role","name":"named"}}"#
        });
        add(RoleKind::ClusterRoleBinding, "", "health", {
            r#"{"subjects":[{"kind":"Group","name":"system:authenticated"}],"roleRef":{"kind":"ClusterRole","name":"health"}}"#
        });
        index
    }

    fn resource<'a>(verb: &'a str, namespace: &'a str, resource: &'a str, name: &'a str) -> Attributes<'a> {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Attributes { verb, namespace, resource, subresource, name, is_resource: true, ..Attributes::default() }
    }

    #[test]
    fn bindings_grant_what_their_role_says_where_they_stand() {
        let index = index();
        let account = UserInfo::service_account("a", "sa", "");
        let team = UserInfo { name: "x".into(), groups: vec!["team".into()], ..UserInfo::default() };
        let cases = [
            (&account, resource("list", "a", "pods", ""), true),
            (&account, resource("get", "a", "pods/log", "p"), true),
            (&account, resource("get", "a", "pods/exec", "p"), false),
            (&account, resource("delete", "a", "pods", "p"), false),
            (&account, resource("list", "b", "pods", ""), false),
            (&account, resource("list", "", "pods", ""), false),
            (&team, resource("delete", "a", "configmaps", "one"), true),
            (&team, resource("delete", "a", "configmaps", "two"), false),
        ];
        for (user, request, expected) in cases {
            assert_eq!(index.allows(user, &request), expected, "{request:?}");
        }
        let path = |path| Attributes { verb: "get", path, ..Attributes::default() };
        assert!(index.allows(&account, &path("/healthz")));
        assert!(index.allows(&account, &path("/v/1")));
        assert!(!index.allows(&account, &path("/healthz/x")));
        assert!(!index.allows(&team, &path("/healthz")));
    }

    /// The expected values are those of kube-apiserver 1.34.
    #[test]
    fn a_review_may_name_the_subresource_in_its_resource() {
        for (granted, resource, subresource, expected) in [
            ("pods/log", "pods/log", "", true),
            ("*", "pods/log", "", true),
            ("pods", "pods/log", "", false),
            ("pods/log", "pods/exec", "", false),
            ("pods/log", "pods/log", "log", false),
            ("*/log", "pods/log", "", false),
            ("*/log", "pods", "log", true),
            ("pods/", "pods", "", false),
            ("*/", "pods", "", false),
        ] {
            let [everything, _] = PolicyRule::everything();
            let rule = PolicyRule { resources: vec![granted.to_owned()], ..everything };
            let request = Attributes { verb: "get", resource, subresource, is_resource: true, ..Attributes::default() };
            assert_eq!(rule.allows(&request), expected, "{granted}: {request:?}");
        }
    }

    #[test]
    fn what_is_deleted_grants_nothing() {
        let mut index = index();
        let account = UserInfo::service_account("a", "sa", "");
        index.update(RoleKind::RoleBinding, "a", "view", None);
        assert!(!index.allows(&account, &resource("list", "a", "pods", "")));
    }

    #[test]
    fn a_role_with_a_field_of_the_wrong_type_grants_nothing_and_leaves_the_others() {
        let mut index = index();
        let account = UserInfo::service_account("a", "sa", "");
        let role = br#"{"rules":[{"verbs":["get"],"apiGroups":[""],"resources":["pods"],"resourceNames":"one"}]}"#;
        index.update(RoleKind::ClusterRole, "", "view", Some(role));
        assert!(!index.allows(&account, &resource("get", "a", "pods", "two")));
        assert!(index.allows(&account, &Attributes { verb: "get", path: "/healthz", ..Attributes::default() }));
    }

    #[test]
    fn nobody_can_give_what_they_do_not_hold() {
        let mut index = index();
        let account = UserInfo::service_account("a", "sa", "");
        let rule = |verbs: &[&str], resource: &str| PolicyRule {
            verbs: verbs.iter().map(|&verb| verb.to_owned()).collect(),
            api_groups: vec![String::new()],
            resources: vec![resource.to_owned()],
            ..PolicyRule::default()
        };
        assert_eq!(index.missing(&account, "a", &[rule(&["get", "list"], "pods")]), None);
        let watch = Missing::Rule(Box::new(rule(&["watch"], "pods")));
        assert_eq!(index.missing(&account, "a", &[rule(&["get", "watch"], "pods")]), Some(watch));
        assert!(index.missing(&account, "a", &[rule(&["get"], "*")]).is_some());
        assert!(index.missing(&account, "b", &[rule(&["get"], "pods")]).is_some());
        let named = |name: &str| PolicyRule { resource_names: vec![name.to_owned()], ..rule(&["get"], "secrets") };
        let covers = |own: &str, asked: &str| coverage::check(&[&named(own)], &[named(asked)]).is_ok();
        assert!(covers("one", "one") && !covers("*", "one"));
        let everything = PolicyRule::everything();
        assert!(index.missing(&account, "a", &everything).is_some());
        let all = serde_json::json!({ "rules": everything }).to_string();
        index.update(RoleKind::ClusterRole, "", "view", Some(all.as_bytes()));
        assert_eq!(index.missing(&account, "a", &everything), None);
    }
}
