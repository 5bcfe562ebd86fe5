//! Captures what the code under test logs.

use serde_json::Value;
use tempfile::NamedTempFile;
use tracing::subscriber::DefaultGuard;

/// The log of the current thread, until this is dropped.
pub struct Logs {
    file: NamedTempFile,
    _subscriber: DefaultGuard,
}

impl Logs {
    /// Captures what passes `filter`, which has the syntax of `RUST_LOG`.
    pub fn capture(filter: &str) -> Self {
        let file = NamedTempFile::new().expect("a temporary file");
        let writer = file.reopen().expect("the file opens again");
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).json().finish();
        Self { file, _subscriber: tracing::subscriber::set_default(subscriber) }
    }

    /// The spans of the first line that has this message, the outermost first.
    pub fn spans_of(&self, message: &str) -> Option<Value> {
        let text = std::fs::read_to_string(self.file.path()).expect("the log is text");
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.find(|line| line["fields"]["message"] == message).map(|line| line["spans"].clone())
    }
}
