//! What a master refuses while the other masters find it impaired. It still serves reads, so that it can be diagnosed.

use std::sync::Arc;

use api::status::Status;
use http::request::Parts;
use kontiki_api::heartbeat;
use store::{Store, Symptom};

use super::{flow_control::connections::Connection, info::RequestInfo};
use crate::error::Result;

/// Whether it shows that a quorum of better masters exists. All masters may be behind, and one with a slow disk finishes its work.
pub(crate) fn is_impairment(symptom: Symptom) -> bool {
    !matches!(symptom, Symptom::Behind | Symptom::SlowDisk)
}

pub(crate) fn impairment(store: &Store) -> Option<Symptom> {
    store.withdrawal().filter(|symptom| is_impairment(*symptom))
}

pub(crate) fn reason(symptom: Symptom) -> &'static str {
    match symptom {
        Symptom::Stuck => "large messages do not pass between this master and the others: check its MTU and bandwidth",
        Symptom::Late => "this master's messages are often late: check its link for packet loss",
        Symptom::Starved => "this master gets too little CPU time",
        Symptom::Clock { .. } => "this master's clock differs from those of the others: set it",
        Symptom::SlowDisk => "the local disk is much slower than another master's",
        _ => "this master completes no linearizable read in time",
    }
}

/// Refuses a watch, which would be silent; a 401, which may come of the clock or a stale replica; and a write, token or review
/// that would use a wrong time. The connection ends gracefully, so that the client's retry reaches another master.
pub(crate) fn check(store: &Store, info: &RequestInfo, parts: &Parts, is_authenticated: bool) -> Result<()> {
    let is_unreliable = !is_authenticated || info.verb() == "watch";
    let uses_clock = info.is_mutating() && info.namespace() != heartbeat::NAMESPACE;
    let symptom = (is_unreliable || uses_clock).then(|| impairment(store)).flatten();
    let Some(symptom) = symptom.filter(|it| is_unreliable || matches!(it, Symptom::Clock { .. })) else {
        return Ok(());
    };
    if let Some(connection) = parts.extensions.get::<Arc<Connection>>() {
        connection.drain.cancel();
    }
    Err(Status::too_many_requests(format!("use another master, because {}", reason(symptom)), 1).into())
}
