//! Who sends the requests, and how a user's name decides its credential.

pub(crate) const ADMINISTRATOR: &str = "administrator";
pub(crate) const ANONYMOUS: &str = "system:anonymous";
/// An authenticated user without any role.
pub(crate) const NOBODY: &str = "nobody";
/// It may create, read, change and delete everything, but has no special verb, such as `escalate` or `approve`.
pub(crate) const WRITER: &str = "cluster-writer";
/// The node that runs the world's pods.
pub(crate) const NODE: &str = "system:node:node-1";
/// A node whose own objects can be the subject.
pub(crate) const SUBJECT_NODE: &str = "system:node:subject";
/// `world.yaml` lets it impersonate a few names.
pub(crate) const IMPERSONATOR: &str = "impersonator";
pub(crate) const ROBOT: &str = "system:serviceaccount:mine:robot";

/// Tenants have their roles in these namespaces, which differ in Pod Security and quota.
pub(crate) const TENANT_NAMESPACES: [&str; 3] = ["mine", "open", "limited"];
/// Only users with cluster-wide roles have rights here.
pub(crate) const OTHER_NAMESPACE: &str = "other";

/// The group in a user's certificate.
pub(crate) fn group_of(user: &str) -> Option<&'static str> {
    if user == ADMINISTRATOR {
        Some("system:masters")
    } else {
        user.starts_with("system:node:").then_some("system:nodes")
    }
}

/// The namespace and name of a user that authenticates with a token.
pub(crate) fn service_account(user: &str) -> Option<(&str, &str)> {
    user.strip_prefix("system:serviceaccount:")?.split_once(':')
}
