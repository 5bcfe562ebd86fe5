//! Constrained impersonation: the right to act as somebody for certain requests only.
//!
//! The sender needs `impersonate:MODE` on the identity, and `impersonate-on:MODE:VERB` on what the request asks for.

use std::sync::Arc;

use apimachinery::{
    names,
    validation::{Errors, Path},
};
use kontiki_api::node_identity::{NODE_PREFIX, NODES};

use super::{AUTHENTICATION, Impersonated, Wanted, account_of, require};
use crate::{
    access::authorization::{Attributes, Authorizer},
    request::{
        info::RequestInfo,
        user::{MASTERS, UserInfo},
    },
};

/// The node on which the sender's pod runs.
const ASSOCIATED_NODE: &str = "associated-node";
const ARBITRARY_NODE: &str = "arbitrary-node";

/// `None` if no mode allows it.
pub(super) async fn impersonate(
    authorizer: &Authorizer,
    sender: &UserInfo,
    info: &RequestInfo,
    mut wanted: Wanted,
) -> Option<Impersonated> {
    for mode in modes(&wanted, sender) {
        let on_request = format!("impersonate-on:{mode}:{}", info.verb());
        let verb = format!("impersonate:{mode}");
        let node = node_of(&wanted.name);

        let mut questions = vec![Attributes { verb: &on_request, ..Attributes::from(info) }];
        for asked in wanted.questions() {
            let asked = Attributes { verb: &verb, group: AUTHENTICATION, ..asked };
            questions.push(match node {
                Some(_) if *mode == ASSOCIATED_NODE => Attributes { resource: "nodes", name: "*", ..asked },
                Some(name) => Attributes { resource: "nodes", name, ..asked },
                None => asked,
            });
        }

        if require(authorizer, sender, &questions).await.is_ok() {
            if node.is_some() {
                wanted.groups.push(NODES.to_owned());
            }
            return Some(Impersonated { user: Arc::new(wanted.user()), constraint: Some(verb) });
        }
    }
    None
}

/// The modes that can allow this identity. A node or a service account has fixed groups, so only its name may be given.
fn modes(wanted: &Wanted, sender: &UserInfo) -> &'static [&'static str] {
    let is_name_only = wanted.uid.is_empty() && wanted.groups.is_empty() && wanted.extra.is_empty();
    match (node_of(&wanted.name), account_of(&wanted.name)) {
        (Some(node), _) if is_name_only && runs_on(sender, node) => &[ASSOCIATED_NODE, ARBITRARY_NODE],
        (Some(_), _) if is_name_only => &[ARBITRARY_NODE],
        (_, Some(_)) if is_name_only => &["serviceaccount"],
        (None, None) if is_ordinary(wanted) => &["user-info"],
        _ => &[],
    }
}

fn node_of(user: &str) -> Option<&str> {
    user.strip_prefix(NODE_PREFIX).filter(|name| names::dns1123_subdomain(name).is_empty())
}

/// Whether the sender is a service account whose token is bound to this node, or to a pod on it.
fn runs_on(sender: &UserInfo, node: &str) -> bool {
    let nodes = sender.extra.get("authentication.kubernetes.io/node-name");
    account_of(&sender.name).is_some() && nodes.is_some_and(|nodes| *nodes == [node])
}

/// Refuses administrators, and empty values, which authorizers read as all names.
fn is_ordinary(wanted: &Wanted) -> bool {
    let mut errors = Errors::default();
    for key in wanted.extra.keys() {
        names::check_domain_prefixed_path(key, &Path::Root, &mut errors);
    }

    errors.is_empty()
        && wanted.groups.iter().all(|group| !group.is_empty() && group != MASTERS)
        && wanted.extra.iter().all(|(key, values)| *key == key.to_lowercase() && !values.iter().any(String::is_empty))
}
