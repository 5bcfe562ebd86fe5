//! The pod garbage collector and the cleaner of signing requests delete what is due, and nothing else.

use super::Evidence;
use crate::control_plane::{master::TERMINATED_PODS_KEPT, object_history::Object};

const REQUESTS: &str = "certificates.k8s.io/certificatesigningrequests/";

/// No user deletes these pods.
pub(super) fn pods(evidence: &Evidence) -> Result<(), String> {
    let mut terminated = 0_usize;
    for event in evidence.history.of_kind("pods/default/batch-") {
        let was_terminated = event.before.as_deref().is_some_and(Object::has_succeeded);
        terminated += usize::from(event.after.as_deref().is_some_and(Object::has_succeeded));
        terminated -= usize::from(was_terminated);
        if event.after.is_none() && (!was_terminated || terminated < TERMINATED_PODS_KEPT) {
            let (key, revision) = (&event.key, event.revision);
            return Err(format!("{key} (terminated: {was_terminated}) went at {revision}, which left {terminated}"));
        }
    }
    if terminated > TERMINATED_PODS_KEPT { Err(format!("{terminated} are left in the end")) } else { Ok(()) }
}

/// Every denial is dated long ago, and no run takes a day.
pub(super) fn requests(evidence: &Evidence) -> Result<(), String> {
    let is_denied = |request: &Object| request.json["status"]["conditions"][0]["type"] == "Denied";
    let mut deletions = evidence.history.of_kind(REQUESTS).filter(|event| event.after.is_none());
    if let Some(early) = deletions.find(|event| !event.before.as_deref().is_some_and(is_denied)) {
        return Err(format!("{} was pending, and went at {}", early.key, early.revision));
    }
    match evidence.history.last(REQUESTS).into_iter().find(|request| is_denied(request)) {
        Some(left) => Err(format!("{} is left in the end", left.json["metadata"]["name"])),
        None => Ok(()),
    }
}
