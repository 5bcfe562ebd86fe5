//! Conditions, which every kind of the group has in `status.conditions`.
//!
//! All kinds use the type [`READY`] in one way. `True` means that all is well, `Unknown` that work is under way, and `False` that
//! something has failed and its message names the fix. So `status`, `doctor`, `why`, the dashboard and the metrics need only
//! [`failure`] to agree on what is broken.

use std::borrow::Cow;

use jiff::Timestamp;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// The type of the condition that sums up an object.
pub const READY: &str = "Ready";
/// A longer message is cut.
const MESSAGE_CHARACTERS_MAX: usize = 2000;

/// A moment, written as in RFC 3339.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Time(pub Timestamp);

impl Time {
    /// The beginning of the second that contains `moment`.
    pub fn in_seconds(moment: Timestamp) -> Self {
        Self(Timestamp::from_second(moment.as_second()).unwrap_or(moment))
    }
}

impl JsonSchema for Time {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Time".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "format": "date-time"})
    }
}

/// Whether a condition holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "a comment on a variant would turn the schema's enum into a oneOf")]
pub enum Status {
    True,
    False,
    #[default]
    Unknown,
}

/// One aspect of an object's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The aspect. Ready is True if all is well, Unknown while work is under way, and False after a failure.
    #[serde(rename = "type")]
    pub type_: String,
    /// Whether the condition holds.
    pub status: Status,
    /// The cause, as one word in CamelCase.
    pub reason: String,
    /// The cause for people, with the fix after a failure.
    pub message: String,
    /// When the status last changed.
    pub last_transition_time: Time,
    /// The generation of the object that the condition is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
}

impl Condition {
    /// A condition that has had this status since `now`.
    pub fn new(type_: &str, status: Status, reason: &str, message: &str, now: Timestamp) -> Self {
        Self {
            type_: type_.to_owned(),
            status,
            reason: reason.to_owned(),
            message: message.chars().take(MESSAGE_CHARACTERS_MAX).collect(),
            last_transition_time: Time::in_seconds(now),
            observed_generation: None,
        }
    }

    /// The same for the type [`READY`].
    pub fn ready(status: Status, reason: &str, message: &str, now: Timestamp) -> Self {
        Self::new(READY, status, reason, message, now)
    }
}

/// The condition of this type.
pub fn find<'a>(conditions: &'a [Condition], type_: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == type_)
}

/// The condition [`READY`], if it reports a failure.
pub fn failure(conditions: &[Condition]) -> Option<&Condition> {
    find(conditions, READY).filter(|ready| ready.status == Status::False)
}

/// Adds or replaces a condition. It keeps its time while its status stays the same, so an unchanged state needs no write.
pub fn set(conditions: &mut Vec<Condition>, mut new: Condition) {
    let Some(old) = conditions.iter_mut().find(|old| old.type_ == new.type_) else { return conditions.push(new) };
    if old.status == new.status {
        new.last_transition_time = old.last_transition_time;
    }
    *old = new;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_keeps_its_time_until_its_status_changes() {
        let at = |second| Timestamp::from_second(second).expect("a small number");
        let mut conditions = Vec::new();
        set(&mut conditions, Condition::ready(Status::False, "Failed", "first", at(1)));
        set(&mut conditions, Condition::ready(Status::False, "Failed", "second", at(2)));
        let failed = failure(&conditions).expect("it has failed");
        assert_eq!((failed.message.as_str(), failed.last_transition_time), ("second", Time(at(1))));
        set(&mut conditions, Condition::ready(Status::Unknown, "Pending", "", at(3)));
        assert_eq!((failure(&conditions), conditions[0].last_transition_time), (None, Time(at(3))));
    }
}
