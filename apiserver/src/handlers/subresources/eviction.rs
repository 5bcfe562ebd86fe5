//! `eviction`: deletes a pod if its PodDisruptionBudget allows it.

use api::status::Status;
use apimachinery::{
    Object,
    view::{
        View as _,
        core::v1::{Pod, PodCondition},
        policy::v1::Eviction,
    },
};
use axum::{body::Body, response::Response};
use jiff::Timestamp;

use super::posted;
use crate::{
    admission::{self, Operation},
    error::{Result, status_response},
    handlers::verbs::delete,
    request::{
        options::{DeleteOptions, WriteOptions},
        query::Query,
    },
    rest::{admit, context::RequestContext},
};

mod budget;

pub(super) async fn create(context: &RequestContext, body: Body) -> Result<Response> {
    let write = WriteOptions::parse(context.query(), "CreateOptions")?;
    // kubectl up to 1.21 drains nodes with v1beta1.
    let mut eviction = posted(context, body, "v1beta1").await?;
    admit::create(context, &mut eviction).await?;
    if eviction.name() != context.name() {
        return Err(Status::bad_request("name in URL does not match name in Eviction object").into());
    }
    let mut options = delete_options(context.query(), &eviction, write.dry_run)?;
    let now = context.env().now();
    options.note = Some((note, now));
    let pod = context.target().latest().await?.object;
    if budget::protects(&pod) {
        // A refusal must not use up the budget.
        admission::delete(&context.target().change(Operation::Delete, Some(&pod))).await?;
        budget::spend(context, &pod, options.dry_run).await?;
        // What was spent was spent for this pod, not for the next one of its name.
        options.preconditions.uid.get_or_insert_with(|| pod.uid().to_owned());
    }
    delete::one(context.target(), &options).await?;
    Ok(status_response(&Status::created()))
}

fn delete_options(query: &Query, eviction: &Object, dry_run: bool) -> Result<DeleteOptions> {
    let mut options = match Eviction::of(eviction).delete_options().present() {
        Some(options) => DeleteOptions::parse(query, Some(&options.to_json()))?,
        None => DeleteOptions::default(),
    };
    options.dry_run |= dry_run;

    // In Kubernetes an empty precondition fails every deletion, except that a real eviction overlooks an empty revision.
    if !options.dry_run {
        options.preconditions.resource_version.take_if(|revision| revision.is_empty());
    }
    Ok(options)
}

/// Says on the pod that it did not end by itself: whoever counts failures leaves this one out.
fn note(pod: &mut Object, now: Timestamp) {
    let mut pod = Pod::edit(pod);
    pod.status().conditions().retain(|known| PodCondition::of(known).type_() != "DisruptionTarget");
    pod.status().conditions().push_with(|condition| {
        condition.type_().set("DisruptionTarget");
        condition.status().set("True");
        condition.last_transition_time().set(apimachinery::time::format(now));
        condition.reason().set("EvictionByEvictionAPI");
        condition.message().set("Eviction API: evicting");
    });
}

#[cfg(test)]
mod tests {
    use apimachinery::codec::json;

    use super::*;

    #[test]
    fn only_an_empty_revision_of_a_real_eviction_is_no_precondition() {
        for (given, dry_run, expected) in [("", false, None), ("", true, Some("")), ("7", false, Some("7"))] {
            let text = format!(r#"{{"deleteOptions":{{"preconditions":{{"uid":"","resourceVersion":"{given}"}}}}}}"#);
            let eviction = json::decode(Eviction::TYPE, text.as_bytes(), json::Options::CHECKED).unwrap().object;
            let preconditions = delete_options(&Query::default(), &eviction, dry_run).unwrap().preconditions;
            assert_eq!(preconditions.resource_version.as_deref(), expected, "{given} {dry_run}");
            assert_eq!(preconditions.uid.as_deref(), Some(""));
        }
    }
}
