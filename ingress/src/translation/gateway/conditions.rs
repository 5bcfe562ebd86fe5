//! The conditions of Gateway API's statuses.

use serde_json::{Value, json};

use super::views::Conditions;

/// The CRDs allow 32,768.
const MESSAGE_CHARACTERS_MAX: usize = 2000;
/// The types that this controller writes. Those of other writers are kept.
const OWN_TYPES: &[&str] = &[
    "Accepted",
    "Conflicted",
    "InsecureFrontendValidationMode",
    "OverlappingTLSConfig",
    "PartiallyInvalid",
    "Programmed",
    "ResolvedRefs",
];

/// Why a condition does not hold.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Fault {
    pub(super) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Condition {
    kind: &'static str,
    holds: bool,
    reason: &'static str,
    message: String,
}

impl Condition {
    pub(super) fn new(kind: &'static str, holds: bool, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, holds, reason, message: message.into() }
    }

    /// True, with its type as the reason, unless there is a fault.
    pub(super) fn unless(kind: &'static str, fault: Option<&Fault>) -> Self {
        match fault {
            Some(fault) => Self::new(kind, false, fault.reason, fault.message.as_str()),
            None => Self::new(kind, true, kind, ""),
        }
    }
}

/// The list that replaces `old`. A condition keeps its time while its status stays the same.
pub(super) fn merged(old: Conditions<'_>, new: &[Condition], generation: i64, now: &str) -> Value {
    let own = new.iter().map(|condition| {
        let status = if condition.holds { "True" } else { "False" };
        let same = old.iter().find(|old| old.type_() == condition.kind && old.status() == status);
        let message: String = condition.message.chars().take(MESSAGE_CHARACTERS_MAX).collect();
        json!({
            "type": condition.kind, "status": status, "reason": condition.reason, "message": message,
            "observedGeneration": generation,
            "lastTransitionTime": same.and_then(|old| old.last_transition_time().as_str()).unwrap_or(now),
        })
    });
    let foreign = old.iter().filter(|old| !OWN_TYPES.contains(&old.type_())).map(|old| old.to_json());
    own.chain(foreign).collect()
}
