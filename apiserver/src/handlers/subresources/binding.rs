//! `binding`: assigns a pod to a node, once.

use api::status::{Grouped, Status};
use apimachinery::{
    Object,
    env::InjectedBug,
    view::{
        View as _,
        core::v1::{Binding, Pod, PodCondition},
    },
};
use axum::{body::Body, response::Response};
use jiff::Timestamp;

use super::posted;
use crate::{
    admission::pod_topology_labels,
    error::{Result, status_response},
    request::options::{WriteOptions, parse_revision},
    rest::{
        admit,
        context::{Live, RequestContext},
        write::{Draft, Presence, Subject, write_as},
    },
};

pub(super) async fn create(context: &RequestContext, body: Body) -> Result<Response> {
    let options = WriteOptions::parse(context.query(), "CreateOptions")?;
    let mut binding = posted(context, body, "").await?;
    let node = Binding::of(&binding).target().name().to_owned();
    pod_topology_labels::copy(&context.server.storage, &node, &mut binding);
    admit::create(context, &mut binding).await?;
    if binding.name() != context.name() {
        return Err(Status::bad_request("name in URL does not match name in Binding object").into());
    }

    // Its labels and annotations become the pod's, which is not validated again.
    let errors = context.resource.kind.validate_metadata(&binding);
    if !errors.is_empty() {
        return Err(Status::invalid(Grouped::new("", "Binding"), context.name(), &errors).into());
    }

    let revision = parse_revision(binding.resource_version())?;
    let target = Binding::of(&binding).target();
    if !matches!(target.kind(), "" | "Node") || !apimachinery::names::dns1123_subdomain(target.name()).is_empty() {
        return Err(Status::bad_request("a binding must have a target of kind Node with a valid name").into());
    }
    let draft = |live: Option<&Live>| {
        let live = live.ok_or_else(|| context.not_found())?;
        let refuse = |why: &str| Status::conflict(context.resource.kind.resource(), context.name(), why);
        if !binding.uid().is_empty() && binding.uid() != live.object.uid() {
            return Err(refuse("the pod in the binding is not the pod of this name").into());
        }
        if live.object.is_deleting() {
            let why = format!("pod {} is being deleted, cannot be assigned to a host", context.name());
            return Err(refuse(&why).into());
        }
        let spec = Pod::of(&live.object).spec();
        let bound = spec.node_name();
        if !bound.is_empty() && !context.env().has(InjectedBug::BindAgain) {
            let why = format!("pod {} is already assigned to node {bound:?}", context.name());
            return Err(refuse(&why).with_cause(kontiki_api::status_cause::ALREADY_BOUND).into());
        }
        if !spec.scheduling_gates().is_empty() {
            let why = format!("pod {} has non-empty .spec.schedulingGates", context.name());
            return Err(refuse(&why).into());
        }
        let mut pod = live.object.clone();
        bind(&mut pod, &binding, context.env().now());
        // As in Kubernetes, a binding changes no field's owner.
        Ok(Draft { object: pod, owned: true, revision })
    };
    write_as(context.target(), Presence::Present, &options, &draft, Subject::Admitted).await?;
    Ok(status_response(&Status::created()))
}

fn bind(pod: &mut Object, binding: &Object, now: Timestamp) {
    let binding = Binding::of(binding);
    let mut pod = Pod::edit(pod);
    pod.spec().node_name().set(binding.target().name());
    for (key, value) in binding.metadata().annotations().iter() {
        pod.metadata().annotations().insert(key, value);
    }
    for (key, value) in binding.metadata().labels().iter() {
        pod.metadata().labels().insert(key, value);
    }
    let mut status = pod.status();
    status.nominated_node_name().unset();
    status.conditions().retain(|condition| PodCondition::of(condition).type_() != "PodScheduled");
    status.conditions().push_with(|condition| {
        condition.type_().set("PodScheduled");
        condition.status().set("True");
        condition.last_transition_time().set(apimachinery::time::format(now));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_pod_says_so_once() {
        let mut pod = Object::of("v1", "Pod").unwrap();
        let mut binding = Object::of("v1", "Binding").unwrap();
        binding.set("target.name", "one");
        bind(&mut pod, &binding, Timestamp::UNIX_EPOCH);
        bind(&mut pod, &binding, Timestamp::UNIX_EPOCH);
        assert_eq!(pod.str_at("spec.nodeName"), "one");
        let conditions = pod.body.items_at("status.conditions");
        assert_eq!((conditions.len(), conditions[0].str_at("status")), (1, "True"));
    }
}
