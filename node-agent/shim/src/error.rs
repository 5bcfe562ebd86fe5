//! The shim's errors: why a request is refused, and what was being done.

use crate::protocol::{Failure, Reply};

/// A message may quote an image. It is cut after so many characters, or it might not fit in a packet.
const MESSAGE_MAX: usize = 8192;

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

    pub(crate) fn config(message: String) -> Self {
        Self { failure: Failure::Config, message }
    }

    pub(crate) fn run(message: String) -> Self {
        Self { failure: Failure::Run, message }
    }

    pub(crate) fn not_found(message: String) -> Self {
        Self { failure: Failure::NotFound, message }
    }

    pub(crate) fn refused(message: String) -> Self {
        Self { failure: Failure::Refused, message }
    }

    pub(crate) fn no_process(error: impl Into<std::io::Error>) -> Self {
        Self::create(format!("creating a process: {}", error.into()))
    }

    pub(crate) fn into_reply(self) -> Reply {
        Reply::Failed { failure: self.failure, message: self.message.chars().take(MESSAGE_MAX).collect() }
    }
}

/// Adds to an error what was being done.
pub(crate) fn during<E: std::fmt::Display>(what: impl std::fmt::Display) -> impl FnOnce(E) -> String {
    move |error| format!("{what}: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::PACKET_MAX;

    #[test]
    fn any_refusal_fits_in_a_packet() {
        let reply = Refusal::create("\u{1}".repeat(PACKET_MAX)).into_reply();
        assert!(serde_json::to_vec(&reply).unwrap().len() < PACKET_MAX / 2);
    }
}
