//! Reads the YAML files that users write, such as configuration files and scenarios, into Rust types.
//!
//! The field's type decides what a bare value means. A text field keeps `01` and `no` as they were typed, and any other field
//! gets what the API would read, so `0755` is octal. A repeated key is an error.
//!
//! An error names the line or the key, and the fix. It shows no lines of the file, which may hold credentials.

use std::{fmt, marker::PhantomData};

use serde::de::{DeserializeOwned, DeserializeSeed};
use serde_saphyr::{DuplicateKeyPolicy, MessageFormatter as _, UserMessageFormatter};

/// What is wrong with a file, and where. The caller adds the file's name.
#[derive(Debug)]
pub struct FileError {
    /// The line, counted from 1, if it is known.
    pub line: Option<usize>,
    /// The path of the key, such as `steps[0].for`. It is empty for the document as a whole.
    key: String,
    /// What is wrong there, or what to write instead.
    pub message: String,
}

/// Reads a text that has one document.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<T, FileError> {
    read_with(text, PhantomData)
}

/// As [`read`], for a document whose form is only known at run time.
pub fn read_with<'a, S: DeserializeSeed<'a>>(text: &'a str, seed: S) -> Result<S::Value, FileError> {
    let mut options = super::options(super::SHALLOW);
    options.duplicate_keys = DuplicateKeyPolicy::Error;
    // Templates often quote every value, also a port or a switch.
    options.coerce_quoted_scalars = true;

    let mut track = serde_path_to_error::Track::new();
    let result = serde_saphyr::with_deserializer_from_str_with_options(text, options, |yaml| {
        seed.deserialize(serde_path_to_error::Deserializer::new(yaml, &mut track))
    });
    result.map_err(|error| FileError { key: key(&track.path()), ..FileError::of(&error) })
}

/// Decodes a document whose bare values have their types already. As in Kubernetes, a text field refuses a number.
pub fn decode<T: DeserializeOwned>(document: serde_json::Value) -> Result<T, FileError> {
    serde_path_to_error::deserialize(document).map_err(|error| FileError {
        line: None,
        key: key(error.path()),
        message: advice(&error.inner().to_string()).to_owned(),
    })
}

/// The library prints `.` for the whole document, and `?` for a key that it has not read yet.
fn key(path: &serde_path_to_error::Path) -> String {
    path.to_string().trim_end_matches(['.', '?']).to_owned()
}

/// Replaces a message about types, which serde and the parser give in Rust's terms. Any other message stays.
fn advice(message: &str) -> &str {
    let expected = message.rsplit("expected ").next().unwrap_or_default();
    match expected.trim_start_matches("invalid ") {
        "a string" => "it must be text: put it in quotes",
        "string scalar" => "write one value, not a list or a map",
        "a boolean" | "boolean" => "write true or false",
        "a sequence" | "sequence start" => "write a list, like [a, b]",
        name if name == "a map" || name == "mapping start" || name.starts_with("struct ") => {
            "write a map, like {key: value}"
        }
        "f64" | "floating point" => "write a number",
        "i32" | "i64" | "u16" | "u32" | "u64" | "usize" | "a nonzero usize" => "write a whole number within its range",
        name if name.ends_with("is not a finite number") => "it looks like an infinite number: put it in quotes",
        _ => message,
    }
}

impl FileError {
    fn of(error: &serde_saphyr::Error) -> Self {
        let error = error.without_snippet();
        Self {
            line: error.location().and_then(|location| location.line().try_into().ok()),
            key: String::new(),
            message: advice(&UserMessageFormatter.format_message(error)).to_owned(),
        }
    }
}

impl From<super::Error> for FileError {
    fn from(error: super::Error) -> Self {
        Self::of(&error.0)
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(formatter, "line {line}: ")?;
        }
        if !self.key.is_empty() {
            write!(formatter, "{}: ", self.key)?;
        }
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for FileError {}

/// One document of a file.
#[derive(Default)]
pub struct Document {
    /// The number of lines before it.
    first_line: usize,
    /// The first line that is no comment, counted from 1; `None` if it has only comments.
    pub content_line: Option<usize>,
    /// The lines, without the marker `---`.
    pub text: String,
}

impl Document {
    /// The text below as many empty lines as precede it, so that the parser's line numbers are the file's.
    pub fn text_in_place(&self) -> String {
        "\n".repeat(self.first_line) + &self.text
    }
}

/// Splits a file into documents. A marker at the start of a line ends one wherever it stands, even in a block scalar.
pub fn split(text: &str) -> Vec<Document> {
    // YAML has three line ends, and reads each as a line feed, also within a scalar.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");

    let mut documents = Vec::new();
    let mut current = Document::default();
    for (index, mut line) in text.split_inclusive('\n').enumerate() {
        let rest = line.strip_prefix("---").or_else(|| line.strip_prefix("..."));
        if let Some(rest) = rest.filter(|rest| rest.chars().next().is_none_or(char::is_whitespace)) {
            documents.push(std::mem::replace(&mut current, Document { first_line: index, ..Document::default() }));
            line = rest.trim_start_matches([' ', '\t']);
        }
        let is_blank = line.trim().is_empty() || line.trim_start().starts_with('#') || line.starts_with('%');
        if !is_blank && current.content_line.is_none() {
            current.content_line = Some(index + 1);
        }
        current.text.push_str(line);
    }
    documents.push(current);
    documents
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, num::NonZeroUsize};

    use serde_json::{Value, json};

    use super::*;

    #[derive(Debug, Default, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct File {
        name: String,
        names: Vec<String>,
        mode: u32,
        count: Option<NonZeroUsize>,
        share: f64,
        switch: bool,
        labels: BTreeMap<String, String>,
        inner: Option<Box<Self>>,
        object: Value,
    }

    #[test]
    fn text_stays_as_typed_and_the_rest_means_what_it_means_to_the_api() {
        for text in ["01", "0042", "n", "Yes", "1.10", "1e3", "0x10", "1_000", "+5", ".inf", "12e456"] {
            let file: File = read(&format!("name: &a {text}\nnames: [*a]\nlabels: {{{text}: {text}}}")).unwrap();
            assert_eq!([&file.name, &file.names[0], &file.labels[text]], [text; 3]);
        }

        let file: File = read("\u{feff}mode: 0755\r\nswitch: on\r\nobject: {mode: 0755, switch: yes}\r\n").unwrap();
        assert!(file.mode == 0o755 && file.switch && file.count.is_none() && file.share == 0.0 && file.inner.is_none());
        assert_eq!(file.object, json!({"mode": 0o755, "switch": true}));

        let file: File = read("mode: \"80\"\nswitch: 'true'\nobject: \"80\"").unwrap();
        assert!(file.mode == 80 && file.switch && file.object == "80");
    }

    #[test]
    fn a_wrong_type_is_refused_with_its_key_and_the_fix() {
        for (text, expected) in [
            ("names: secret", "names: write a list, like [a, b]"),
            ("labels: secret", "labels: write a map, like {key: value}"),
            ("inner: secret", "inner: write a map, like {key: value}"),
            ("inner: {mode: secret}", "inner.mode: write a whole number within its range"),
            ("mode: -1", "mode: write a whole number within its range"),
            ("count: 0", "count: write a whole number within its range"),
            ("share: secret", "share: write a number"),
            ("switch: secret", "switch: write true or false"),
            ("name: &a secret\nswitch: *a", "switch: write true or false"),
        ] {
            let error = read::<File>(&format!("# A comment.\n{text}")).unwrap_err().to_string();
            assert!(error.starts_with("line ") && error.ends_with(expected), "{text}: {error}");
            assert_eq!(decode::<File>(read(text).unwrap()).unwrap_err().to_string(), expected);
        }
        assert_eq!(
            decode::<File>(json!({"name": 1})).unwrap_err().to_string(),
            "name: it must be text: put it in quotes"
        );
    }

    #[test]
    fn other_mistakes_name_their_line_and_quote_no_value() {
        for (text, expected) in [
            ("name: secret\nname: secret", "line 2: duplicate mapping key `name`"),
            ("name: [secret]", "line 1: name: write one value"),
            ("name:", "line 1: name: null is not allowed"),
            ("object: 12e456", "line 1: object: it looks like an infinite number: put it in quotes"),
            ("name: secret\nnmae: a", "line 2: nmae: unknown field `nmae`, expected one of `name`"),
            ("name: secret\n  mode: [", "line 2: "),
        ] {
            let error = read::<File>(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
