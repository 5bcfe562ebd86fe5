//! Classifies the errors of requests, and logs one that keeps failing once, not at every retry.

use std::collections::BTreeSet;

use kontiki_api::status_cause;

/// Errors differ by the master that was tried. Beyond this many, all are forgotten.
const REMEMBERED_MAX: usize = 32;

/// The errors of one repeated request since it last succeeded.
pub(crate) struct ErrorLog {
    /// What the request does: "renew the node's lease".
    what: &'static str,
    logged: BTreeSet<String>,
    /// A refusal of the node's certificate strikes all requests, so only one of them logs it.
    logs_refusal: bool,
}

impl ErrorLog {
    pub(crate) fn new(what: &'static str) -> Self {
        Self { what, logged: BTreeSet::new(), logs_refusal: false }
    }

    /// For the node's registration, and for the renewals of its lease, which follow it.
    pub(crate) fn with_refusals(what: &'static str) -> Self {
        Self { logs_refusal: true, ..Self::new(what) }
    }

    /// Logs the error unless it has been logged already.
    pub(crate) fn failed(&mut self, error: &kube::Error) {
        let what = self.what;
        match error {
            // The master's message says why, and what to do.
            kube::Error::Api(status) if is_unauthorized(error) => {
                if self.logs_refusal && self.is_new(&status.message) {
                    let why = status.message.as_str();
                    tracing::error!(why, "the cluster refuses this node's identity");
                }
            }
            error => {
                if self.is_new(&error.to_string()) {
                    tracing::warn!(%error, "cannot {what}; retrying");
                }
            }
        }
    }

    /// Logs the recovery, if there was an error.
    pub(crate) fn succeeded(&mut self) {
        if !std::mem::take(&mut self.logged).is_empty() {
            tracing::info!("can {} again", self.what);
        }
    }

    fn is_new(&mut self, message: &str) -> bool {
        if self.logged.len() == REMEMBERED_MAX && !self.logged.contains(message) {
            self.logged.clear();
        }
        self.logged.insert(message.to_owned())
    }
}

/// An error that may mean that no master has served the request.
pub(crate) trait Unavailable {
    /// Whether it does. Otherwise it is a master's verdict, or a fault of this node.
    fn is_unavailable(&self) -> bool;
}

impl Unavailable for kube::Error {
    fn is_unavailable(&self) -> bool {
        match self {
            Self::Api(status) => status.code >= 500 || status.code == 429,
            Self::SerdeError(_) => false,
            _ => true,
        }
    }
}

/// Whether the node's certificate was refused. Registration and lease renewal log that; other requests do not.
pub(crate) fn is_unauthorized(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 401)
}

/// Whether a master states that this machine is not the node any more. No other refusal says that its pods may run elsewhere.
pub(crate) fn is_dismissal(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    is_unauthorized(error) && status_cause::has(status, status_cause::NODE_DISMISSED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_request_that_is_meant_to_logs_a_refused_certificate() {
        let refusal = kube::Error::Api(kube::core::Status::failure("revoked", "Unauthorized").with_code(401).boxed());
        let logged = [ErrorLog::new("report"), ErrorLog::with_refusals("renew")].map(|mut log| {
            log.failed(&refusal);
            log.logged.len()
        });
        assert_eq!(logged, [0, 1]);
    }

    #[test]
    fn an_error_is_new_once_until_the_request_succeeds() {
        let mut log = ErrorLog::new("test");
        assert_eq!(["a", "b", "a", "b"].map(|message| log.is_new(message)), [true, true, false, false]);
        log.succeeded();
        assert!(log.is_new("a"));
        for number in 0..100 {
            log.is_new(&number.to_string());
        }
        assert!(log.logged.len() <= REMEMBERED_MAX);
    }
}
