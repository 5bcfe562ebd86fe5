//! The route of `kontiki master`, with which an administrator changes a master's role.

use std::sync::Arc;

use api::status::Reason;
use apiserver::Permission;
use axum::{
    Router,
    extract::{Path, State},
    http::{StatusCode, request::Parts},
    response::IntoResponse as _,
    routing::post,
};
use kontiki_access::{etcd::NO_HEALTHY_MAJORITY, routes::MEMBERS_PATH};
use store::Error;

use crate::{
    join::JoinService,
    reply::{Failure, Reply},
};

pub(crate) fn routes(service: Arc<JoinService>) -> Router {
    Router::new().route(&format!("{MEMBERS_PATH}/{{id}}/{{action}}"), post(change)).with_state(service)
}

async fn change(
    State(service): State<Arc<JoinService>>,
    Path((id, action)): Path<(String, String)>,
    mut parts: Parts,
) -> Reply {
    service.api.permit(&mut parts, Permission::Administrator).await?;
    let id = u64::from_str_radix(&id, 16).map_err(|_| Failure::bad_request("a member's ID is hexadecimal"))?;

    let store = &service.store;
    let outcome = match action.as_str() {
        "remove" => store.member_remove(id).await,
        "promote" => store.member_promote(id).await,
        "lead" => store.move_leader(id).await,
        _ => return Err(Failure::bad_request("the actions are remove, promote and lead")),
    };

    let refusal = match outcome {
        // A client repeats a request whose response was lost.
        Ok(()) | Err(Error::MemberNotLearner) => return Ok(StatusCode::NO_CONTENT.into_response()),
        Err(Error::MemberNotFound) if action == "remove" => return Ok(StatusCode::NO_CONTENT.into_response()),
        Err(Error::MemberNotFound) => "it is no member any more",
        Err(Error::NotEnoughStartedMembers) => NO_HEALTHY_MAJORITY,
        Err(Error::BadLeaderTransferee) => "only a voter that responds can lead",
        Err(Error::LearnerNotReady) => "it is down, impaired or still catching up. Try again when it is healthy",
        Err(Error::VoteNotNeeded) => "its vote would let no more masters or zones fail. It gets one when that changes",
        Err(Error::Invalid(why)) => return Err(Failure::new(Reason::Conflict, why)),
        Err(error) => return Err(anyhow::Error::from(error).into()),
    };
    Err(Failure::new(Reason::Conflict, refusal))
}
