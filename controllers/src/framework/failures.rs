//! What failed of a plan. The next reconcile of its key can report that.

use client::Resource;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Failure {
    /// In CamelCase: the server's reason, `Unconfirmed` for a precondition, or `CreateBackOff` if the runtime has held it back.
    pub(crate) reason: String,
    /// For people.
    pub(crate) message: String,
}

impl Failure {
    /// Whether it only says that the plan was made from an outdated cache. No status reports that.
    pub(crate) fn is_race(&self) -> bool {
        matches!(self.reason.as_str(), "Conflict" | "Unconfirmed")
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        match error {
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
