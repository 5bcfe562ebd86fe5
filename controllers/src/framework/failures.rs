//! What failed of a plan. The next reconcile of its key can report that.

use client::Resource;

/// The cause with which the server refuses a creation in a namespace that is being deleted.
const NAMESPACE_TERMINATING: &str = "NamespaceTerminating";

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Failure {
    /// In CamelCase: the server's reason or cause, `Unconfirmed` for a precondition, or `CreateBackOff` if the runtime has held it back.
    pub(crate) reason: String,
    /// For people.
    pub(crate) message: String,
}

impl Failure {
    /// Whether it only says that the plan was overtaken by a change, or by its namespace's deletion. No status reports that.
    pub(crate) fn is_race(&self) -> bool {
        matches!(self.reason.as_str(), "Conflict" | "Unconfirmed" | NAMESPACE_TERMINATING)
    }

    /// Whether admission has refused the request, so another attempt would fail too. A webhook may give any reason for its denial.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.reason.as_str(), "Forbidden" | "Invalid" | "BadRequest")
            || self.message.contains("denied the request")
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status)
                if status.details.iter().flat_map(|it| &it.causes).any(|it| it.reason == NAMESPACE_TERMINATING) =>
            {
                Self { reason: NAMESPACE_TERMINATING.to_owned(), message: status.message.clone() }
            }
            // A webhook need not give a reason for its denial.
            kube::Error::Api(status) if status.reason.is_empty() && matches!(status.code, 400 | 403) => {
                Self { reason: "Forbidden".to_owned(), message: status.message.clone() }
            }
            kube::Error::Api(status) => Self { reason: status.reason.clone(), message: status.message.clone() },
            other => Self { reason: "Unreachable".to_owned(), message: other.to_string() },
        }
    }
}

/// What a write does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    /// It creates an object.
    Create,
    /// It changes anything but the status.
    Update,
    /// It changes the status.
    UpdateStatus,
    /// It deletes objects.
    Delete,
}

impl Verb {
    /// The reason of a Warning that such a write was refused.
    pub(crate) fn failure_reason(self) -> &'static str {
        match self {
            Self::Create => "FailedCreate",
            Self::Update | Self::UpdateStatus => "FailedUpdate",
            Self::Delete => "FailedDelete",
        }
    }
}

/// The failures of one plan: the first of each reason, for each verb and resource.
#[derive(Clone, Debug, Default)]
pub struct Failures(Vec<(Option<(Verb, Resource)>, Failure)>);

impl Failures {
    /// `write` is `None` for a precondition.
    pub(crate) fn add(&mut self, write: Option<(Verb, Resource)>, failure: Failure) {
        let is_known = self.0.iter().any(|(known, earlier)| *known == write && earlier.reason == failure.reason);
        if !is_known {
            self.0.push((write, failure));
        }
    }

    /// Why such a write failed, other than by a race.
    pub(crate) fn of(&self, verb: Verb, resource: &Resource) -> Option<&Failure> {
        let wanted = Some((verb, resource.clone()));
        let matching = self.0.iter().find(|(write, failure)| *write == wanted && !failure.is_race());
        matching.map(|(_, failure)| failure)
    }

    /// All of them, in the order in which they happened.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Failure> {
        self.0.iter().map(|(_, failure)| failure)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::framework::caches::resources::PODS;

    #[test]
    fn a_refusal_is_reported_unless_the_namespace_is_being_deleted() {
        for (cause, is_reported) in [("FieldValueForbidden", true), ("NamespaceTerminating", false)] {
            let status = json!({"code": 403, "reason": "Forbidden", "details": {"causes": [{"reason": cause}]}});
            let error = kube::Error::Api(serde_json::from_value(status).unwrap());

            let mut failures = Failures::default();
            failures.add(Some((Verb::Create, PODS)), error.into());
            assert_eq!(failures.of(Verb::Create, &PODS).is_some(), is_reported, "{cause}");
        }
    }
}
