//! Logs the failures of a step that is repeated, without flooding the log.

use anyhow::Result;

/// The message of the step's last failure, until it succeeds.
#[derive(Default)]
pub(crate) struct LastError(Option<String>);

impl LastError {
    /// Logs a warning for an error that differs from the last one.
    pub(crate) fn log(&mut self, result: Result<()>, warning: &str) {
        let error = result.err().map(|error| format!("{error:#}"));
        if error.is_some() && error != self.0 {
            tracing::warn!(error, "{warning}");
        }
        self.0 = error;
    }
}
