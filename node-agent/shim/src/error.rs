//! The shim's errors: why a request is refused, and what was being done.

use crate::protocol::Failure;

/// Why a container cannot be started.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) failure: Failure,
    pub(crate) message: String,
}

impl Refusal {
    pub(crate) fn create(message: impl Into<String>) -> Self {
        Self { failure: Failure::Create, message: message.into() }
    }
}

/// Adds to an error what was being done.
pub(crate) fn during<E: std::fmt::Display>(what: impl std::fmt::Display) -> impl FnOnce(E) -> String {
    move |error| format!("{what}: {error}")
}
