//! The authorizer chain: `system:masters`, the Node authorizer, RBAC, and a webhook before or after RBAC.
//!
//! Only a webhook before RBAC can deny what another allows. If a webhook is asked and fails, the request is refused.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use api::status::{Grouped, Status};
use parking_lot::RwLock;

use crate::{
    error::Error,
    remote::service_dialer::reviewer::Outcome as _,
    request::{
        info::RequestInfo,
        user::{MASTERS, UserInfo},
    },
};

pub(crate) mod authorized;
pub(crate) mod node;
pub(crate) mod rbac;
pub(crate) mod webhook;

use rbac::RoleIndex;
use webhook::{Access, AccessWebhook, WebhookOrder};

const WEBHOOK_FAILED: &str = "the authorization webhook failed; the master's log says why";

/// What is asked of an authorizer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Attributes<'a> {
    /// The Kubernetes verb, or the lower-case HTTP method.
    pub verb: &'a str,
    /// True when a resource is asked for, false when a path is.
    pub is_resource: bool,
    /// The group, empty for the core one.
    pub group: &'a str,
    /// The namespace; empty means all of them, or a resource that has none.
    pub namespace: &'a str,
    /// The plural name.
    pub resource: &'a str,
    /// The part of the object, if only a part is meant.
    pub subresource: &'a str,
    /// The object's name, if one is meant.
    pub name: &'a str,
    /// The path, when no resource is asked for.
    pub path: &'a str,
    /// The group's version; empty means all. Only a webhook looks at it, and at the label selector.
    pub version: &'a str,
    /// The field selector that narrows the request.
    pub field_selector: &'a str,
    /// The label selector that does.
    pub label_selector: &'a str,
}

impl<'a> From<&'a RequestInfo> for Attributes<'a> {
    fn from(info: &'a RequestInfo) -> Self {
        Self {
            verb: info.verb(),
            is_resource: info.is_resource(),
            group: info.group(),
            namespace: info.scope(),
            resource: info.resource(),
            subresource: info.subresource(),
            name: info.name(),
            path: info.path(),
            version: info.version(),
            field_selector: info.selector("fieldSelector"),
            label_selector: info.selector("labelSelector"),
        }
    }
}

impl Attributes<'_> {
    /// The status that a refused caller gets.
    pub(crate) fn forbidden(&self, user: &UserInfo) -> Status {
        Status::forbidden(Grouped::new(self.group, self.resource), self.name, &self.refusal(user))
    }

    /// The sentence a refused caller reads, without the object's name in front.
    pub(crate) fn refusal(&self, user: &UserInfo) -> String {
        if !self.is_resource {
            return format!("User \"{}\" cannot {} path \"{}\"", user.name, self.verb, self.path);
        }
        let part = if self.subresource.is_empty() { String::new() } else { format!("/{}", self.subresource) };
        let place = if self.namespace.is_empty() {
            "at the cluster scope".to_owned()
        } else {
            format!("in the namespace \"{}\"", self.namespace)
        };
        format!(
            "User \"{}\" cannot {} resource \"{}{part}\" in API group \"{}\" {place}",
            user.name, self.verb, self.resource, self.group
        )
    }
}

/// What the chain has decided.
pub(crate) struct Verdict {
    /// True when the caller may.
    pub allowed: bool,
    source: Source,
}

enum Source {
    Local,
    Webhook(Arc<Access>),
    FailedWebhook,
}

impl Verdict {
    const FAILED: Self = Self { allowed: false, source: Source::FailedWebhook };

    pub(crate) fn local(allowed: bool) -> Self {
        Self { allowed, source: Source::Local }
    }

    /// True when the webhook forbids the request, and does not just leave it to others.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(&self.source, Source::Webhook(access) if access.is_denied())
    }

    /// Why nothing could be decided.
    pub(crate) fn error(&self) -> Option<&'static str> {
        matches!(self.source, Source::FailedWebhook).then_some(WEBHOOK_FAILED)
    }

    /// The reason for reviews and expressions. Who may do everything needs no role.
    pub(crate) fn reason(&self, user: &UserInfo) -> String {
        match &self.source {
            Source::Webhook(access) => access.reason(),
            Source::Local if self.allowed && !user.in_group(MASTERS) => "RBAC: allowed".to_owned(),
            _ => String::new(),
        }
    }

    /// What a refused caller is told: `forbidden` with the webhook's reason, or that the webhook failed.
    pub(crate) fn refusal(&self, mut forbidden: Status) -> Error {
        let reason = match &self.source {
            Source::Local => String::new(),
            Source::Webhook(access) => access.reason(),
            Source::FailedWebhook => return Status::internal(WEBHOOK_FAILED).into(),
        };
        if !reason.is_empty() {
            forbidden.message.extend([": ", reason.as_str()]);
        }
        forbidden.into()
    }
}

/// Every authorizer of this server. Clones share everything.
#[derive(Clone)]
pub(crate) struct Authorizer {
    /// Roles and bindings as the local replica has them.
    pub roles: Arc<RwLock<RoleIndex>>,
    /// What agents may do with the objects that concern them.
    pub node: node::NodeAuthorizer,
    /// Set at most once, before the server listens.
    pub webhook: Arc<OnceLock<AccessWebhook>>,
    /// The users of the control plane.
    pub components: Arc<RwLock<BTreeSet<&'static str>>>,
}

impl Authorizer {
    pub(crate) fn new(roles: Arc<RwLock<RoleIndex>>, node: node::NodeAuthorizer) -> Self {
        Self { roles, node, webhook: Arc::default(), components: Arc::default() }
    }

    /// Decides a request. It waits only if a webhook has to be called.
    pub(crate) async fn decide(&self, user: &UserInfo, request: &Attributes<'_>) -> Verdict {
        match self.webhook_for(user) {
            None => Verdict::local(self.allows_locally(user, request)),
            Some(webhook) => Box::pin(self.consult(webhook, user, request)).await,
        }
    }

    /// [`Self::decide`] for admission and CEL, which cannot await. It gives up on a slow webhook sooner.
    pub(crate) fn decide_blocking(&self, user: &UserInfo, request: &Attributes<'_>) -> Verdict {
        match self.webhook_for(user) {
            None => Verdict::local(self.allows_locally(user, request)),
            Some(webhook) => webhook.block_on(self.consult(webhook, user, request)).unwrap_or(Verdict::FAILED),
        }
    }

    /// True when the caller may, by [`Self::decide_blocking`].
    pub(crate) fn allows(&self, user: &UserInfo, request: &Attributes<'_>) -> bool {
        self.decide_blocking(user, request).allowed
    }

    /// True for the callers that keep the cluster running and can repair it. They depend on no authorization or audit webhook.
    pub(crate) fn is_essential(&self, user: &UserInfo) -> bool {
        user.in_group(MASTERS) || user.node_name().is_some() || self.components.read().contains(user.name.as_str())
    }

    /// The webhook, if it has a say about this caller.
    pub(crate) fn webhook_for(&self, user: &UserInfo) -> Option<&AccessWebhook> {
        self.webhook.get().filter(|_| !self.is_essential(user))
    }

    fn allows_locally(&self, user: &UserInfo, request: &Attributes<'_>) -> bool {
        user.in_group(MASTERS) || self.node.allows(user, request) || self.roles.read().allows(user, request)
    }

    async fn consult(&self, webhook: &AccessWebhook, user: &UserInfo, request: &Attributes<'_>) -> Verdict {
        let is_first = webhook.order == WebhookOrder::BeforeRbac;
        if !is_first && self.allows_locally(user, request) {
            return Verdict::local(true);
        }
        let Some(access) = webhook.ask(user, request).await else { return Verdict::FAILED };
        let allowed = access.is_accepted();
        if is_first && !allowed && !access.is_denied() && self.allows_locally(user, request) {
            return Verdict::local(true);
        }
        Verdict { allowed, source: Source::Webhook(access) }
    }

    /// The reason for the audit log. As in Kubernetes, only RBAC and the webhook give one.
    pub(crate) fn reason(&self, user: &UserInfo, request: &Attributes<'_>, verdict: &Verdict) -> String {
        match &verdict.source {
            Source::Local if verdict.allowed && !user.in_group(MASTERS) => {
                self.roles.read().reason(user, request).unwrap_or_default()
            }
            Source::Local => String::new(),
            Source::Webhook(access) => access.reason(),
            Source::FailedWebhook => "internal error".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_read_as_upstream_writes_them() {
        let user = UserInfo { name: "x".into(), ..UserInfo::default() };
        let mut request = Attributes { verb: "list", is_resource: true, resource: "pods", ..Attributes::default() };
        assert_eq!(
            request.refusal(&user),
            r#"User "x" cannot list resource "pods" in API group "" at the cluster scope"#
        );
        (request.namespace, request.subresource) = ("y", "log");
        assert_eq!(
            request.refusal(&user),
            r#"User "x" cannot list resource "pods/log" in API group "" in the namespace "y""#
        );
        let path = Attributes { verb: "get", path: "/metrics", ..Attributes::default() };
        assert_eq!(path.refusal(&user), r#"User "x" cannot get path "/metrics""#);
    }
}
