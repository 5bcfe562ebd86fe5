//! The log of a service: text on a terminal and JSON otherwise, filtered by `RUST_LOG`.

use std::{fmt, io::IsTerminal as _};

use tracing::{
    Dispatch,
    field::{Field, Visit},
    span::Record,
};
use tracing_subscriber::{
    EnvFilter,
    field::RecordFields,
    fmt::{FormatFields, FormattedFields, MakeWriter, format::Writer},
    util::SubscriberInitExt as _,
};

const DEFAULT_FILTER: &str = "info,openraft=error";
/// Enough for the fields of most spans.
const SPAN_BYTES: usize = 256;

pub(super) fn to_stderr() {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| DEFAULT_FILTER.into());
    subscriber(filter, std::io::stderr, std::io::stderr().is_terminal()).init();
}

fn subscriber(
    filter: EnvFilter,
    writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static,
    is_terminal: bool,
) -> Dispatch {
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer);
    if is_terminal {
        Dispatch::new(log.finish())
    } else {
        Dispatch::new(log.json().with_current_span(false).fmt_fields(JsonSpanFields).finish())
    }
}

/// Keeps the fields of a span as a JSON object of strings, by appending to its text.
///
/// Every API request has a span, whether or not it logs. The library's formatter builds a map for each span, and parses its own
/// text again when a field is added.
struct JsonSpanFields;

impl<'a> FormatFields<'a> for JsonSpanFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> fmt::Result {
        let mut object = OpenObject(Vec::with_capacity(SPAN_BYTES));
        object.0.push(b'{');
        fields.record(&mut object);
        writer.write_str(&object.close()?)
    }

    fn add_fields(&self, current: &'a mut FormattedFields<Self>, fields: &Record<'_>) -> fmt::Result {
        let mut object = OpenObject(std::mem::take(&mut current.fields).into_bytes());
        object.0.pop();
        fields.record(&mut object);
        current.fields = object.close()?;
        Ok(())
    }
}

/// The text of a JSON object without its closing brace.
struct OpenObject(Vec<u8>);

impl OpenObject {
    fn close(mut self) -> Result<String, fmt::Error> {
        self.0.push(b'}');
        String::from_utf8(self.0).map_err(|_| fmt::Error)
    }
}

impl Visit for OpenObject {
    fn record_str(&mut self, field: &Field, value: &str) {
        if self.0 != b"{" {
            self.0.push(b',');
        }
        // Writing a string to memory cannot fail.
        serde_json::to_writer(&mut self.0, field.name()).ok();
        self.0.push(b':');
        serde_json::to_writer(&mut self.0, value).ok();
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tracing::field::Empty;

    use super::*;

    const ODD_PATH: &str = "/\"a\"\u{1b}[2J\n";

    /// What is logged for a warning in two spans.
    fn logged(filter: &str, is_terminal: bool) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = subscriber(filter.into(), file.reopen().unwrap(), is_terminal);
        tracing::dispatcher::with_default(&subscriber, || {
            let outer = tracing::error_span!("outer", member = Empty).entered();
            outer.record("member", 7);
            let request = tracing::error_span!("request", path = ODD_PATH, user = Empty).entered();
            request.record("user", "jane");
            tracing::warn!("it failed");
        });
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn a_line_of_json_lists_its_spans() {
        let spans = json!([{"name": "outer", "member": "7"}, {"name": "request", "path": ODD_PATH, "user": "jane"}]);
        for filter in [DEFAULT_FILTER, "warn"] {
            let line: Value = serde_json::from_str(&logged(filter, false)).unwrap();
            assert_eq!(line["spans"], spans);
            assert_eq!(line["fields"], json!({"message": "it failed"}));
        }
    }

    #[test]
    fn a_terminal_gets_the_spans_without_their_control_characters() {
        let line = logged("warn", true);
        assert!(line.contains(r#""/\"a\"\u{1b}[2J\n""#) && line.contains(r#""jane""#), "{line}");
        assert_eq!(line.lines().count(), 1, "{line}");
    }
}
