//! Sets server-managed fields on an object, and validates it before it is stored.

use std::collections::BTreeSet;

use api::status::Status;
use apimachinery::{
    Node, Object,
    validation::Errors,
    view::{
        self, View as _,
        meta::v1::{ObjectMeta, OwnerReference},
    },
};

use crate::{
    admission::dynamic::evaluation::off_request_thread, error::Result, registry::random, rest::context::RequestContext,
};

/// Metadata that clients may write in vain: only the server sets it.
const SERVER_SET: [&str; 6] =
    ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink", "resourceVersion"];

/// Leaves each owner once, and tells the client if one stood there twice.
pub(crate) fn distinct_owners(context: &RequestContext, object: &mut Object, when: &str) {
    let owners = view::metadata(&*object).owner_references().as_node().map_or_default(Node::items);
    let repeated =
        |(at, owner): (usize, &Node)| owners[..at].contains(owner).then(|| OwnerReference::of(owner).uid().to_owned());
    let uids: BTreeSet<String> = owners.iter().enumerate().filter_map(repeated).collect();
    if uids.is_empty() {
        return;
    }
    let mut distinct: Vec<Node> = Vec::new();
    for owner in owners {
        if !distinct.contains(owner) {
            distinct.push(owner.clone());
        }
    }
    ObjectMeta::edit(object.metadata_mut()).owner_references().set(distinct);
    let uids = Vec::from_iter(uids).join(", ");
    context.warn(format!(
        ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {uids}"
    ));
}

/// Makes a draft a new object.
pub(crate) fn create(context: &RequestContext, name: &str, object: &mut Object) {
    let metadata = object.metadata_mut();
    for field in SERVER_SET {
        metadata.remove(field);
    }
    let mut metadata = ObjectMeta::edit(metadata);
    if !name.is_empty() {
        metadata.name().set(name);
    }
    if !context.namespace().is_empty() {
        metadata.namespace().set(context.namespace());
    }
    metadata.uid().set(random::uuid(context.env()));
    metadata.creation_timestamp().set(apimachinery::time::format(context.env().now()));
    context.resource.kind.prepare_for_create(object);
}

/// Makes a draft the successor of an object: what the server set stays, and the other half (status for the main
/// resource, the rest for the status) does too.
pub(crate) fn update(context: &RequestContext, object: &mut Object, old: &Object) {
    for field in SERVER_SET {
        // A client may leave these out. Another uid or grace period is an error that validation reports, as is a deletion that nobody began.
        let reported = match field {
            "uid" | "deletionGracePeriodSeconds" => true,
            "deletionTimestamp" => !old.is_deleting(),
            _ => false,
        };
        let given = object.metadata().and_then(|metadata| metadata.get(field));
        if reported && given.is_some_and(|value| !matches!(value, Node::Null) && value.as_str() != Some("")) {
            continue;
        }
        match old.metadata().and_then(|metadata| metadata.get(field)).cloned() {
            Some(value) => object.metadata_mut().set(field, value),
            None => drop(object.metadata_mut().remove(field)),
        }
    }
    match context.info().subresource() {
        "" | "scale" => context.resource.kind.prepare_for_update(object, old),
        "status" => context.resource.kind.prepare_for_status_update(object, old),
        part => context.resource.kind.prepare_for_part_update(part, object, old),
    }
}

/// Checks an object, and the step from the old one.
pub(crate) fn validate(context: &RequestContext, object: &Object, old: Option<&Object>) -> Result<()> {
    let kind = context.resource.kind;
    let errors = match (old, context.info().subresource()) {
        _ if kind.custom.is_some() => kind.validate_custom(object, old, context).unwrap_or_default(),
        (None, _) => kind.validate(object),
        (Some(old), "" | "scale") => kind.validate_update(object, old),
        (Some(old), "status") => kind.validate_status_update(object, old),
        (Some(old), part) if kind.part(part).is_some() => kind.validate_part_update(part, object, old),
        _ => Errors::default(),
    };
    if errors.is_empty() {
        return Ok(());
    }
    // A kind that is seen in two groups is named as it is stored.
    Err(Status::invalid(kind.storage().grouped_kind(), object.name(), &errors).into())
}

impl api::custom::RuleHost for RequestContext {
    fn warn(&self, warning: String) {
        self.warnings.add(warning);
    }

    fn run_long(&self, work: &mut dyn FnMut()) {
        off_request_thread(work);
    }
}

/// True when nothing holds an object any longer whose deletion has begun.
pub(crate) fn is_released(context: &RequestContext, object: &Object) -> bool {
    let grace = view::metadata(object).deletion_grace_period_seconds().unwrap_or_default();
    object.is_deleting() && grace == 0 && object.finalizers().next().is_none() && !(context.resource.kind.held)(object)
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_requests_are_served_while_rules_run_long() {
        let write = tokio::spawn(async {
            let (served, is_served) = mpsc::channel();
            tokio::spawn(async move { served.send(()) });
            super::off_request_thread(|| is_served.recv_timeout(Duration::from_secs(60)).ok())
        });
        assert_eq!(write.await.unwrap(), Some(()));
    }
}
