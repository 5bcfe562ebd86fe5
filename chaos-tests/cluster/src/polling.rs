//! The client that a [`Kubectl`](crate::cluster::Kubectl) keeps for repeated reads.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use testing::kubectl::{Query, Reader, Unanswered};

/// The shortest time between two requests. A faster loop would spend on the masters what it saves on kubectl.
const INTERVAL: Duration = Duration::from_millis(100);
/// After this time the kept connection counts as lost, as it is when its master was cut off.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct KeptClient {
    reader: Option<Reader>,
    last_request: Option<Instant>,
}

impl KeptClient {
    /// The output of the query, or `None` if kubectl has to run it. `kubectl` starts the reader where there is none.
    #[allow(clippy::disallowed_methods, reason = "the pause between two looks at a condition that has a deadline")]
    pub(crate) fn answer(&mut self, query: &Query, kubectl: Command) -> Option<String> {
        let reader = self.reader.take().or_else(|| Reader::start(kubectl).ok())?;
        if let Some(last) = self.last_request {
            std::thread::sleep(INTERVAL.saturating_sub(last.elapsed()));
        }
        self.last_request = Some(Instant::now());
        let answer = reader.answer(query, RESPONSE_TIMEOUT);
        if answer != Err(Unanswered::Unreachable) {
            self.reader = Some(reader);
        }
        answer.ok()
    }
}
