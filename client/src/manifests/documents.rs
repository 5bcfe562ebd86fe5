//! Turns the bytes of a YAML or JSON file into objects. Errors never quote the file, which may hold Secrets.

use apimachinery::codec::json;
use apimachinery::codec::yaml::{
    self,
    file::{self, Document, FileError},
};
use apimachinery::view::{self, Unstructured, View as _};
use serde::de::IgnoredAny;
use serde_json::Value;

/// `"true"` or `"false"`: whether the object is deleted when it is removed from the files.
pub const PRUNE_ANNOTATION: &str = "kontiki.io/prune";
/// Aliases can make a small file huge.
const EXPANDED_BYTES_MAX: usize = 32 << 20;
/// An export has these, and an apply would fail with them.
const SERVER_SET: [&str; 6] =
    ["uid", "resourceVersion", "creationTimestamp", "generation", "managedFields", "selfLink"];

/// A line, and what is wrong there.
type Error = (usize, String);

/// One object of a file.
pub struct Object {
    /// Where its document begins.
    pub line: usize,
    /// As in `apps/v1`.
    pub api_version: String,
    /// As in `Deployment`.
    pub kind: String,
    /// `default` if it names none, whatever its scope.
    pub namespace: String,
    /// Never empty.
    pub name: String,
    /// The value of [`PRUNE_ANNOTATION`].
    pub prune: Option<bool>,
    /// Compact, and without what only a server sets.
    pub json: Vec<u8>,
}

/// The file's text, and all of its objects or its first error.
pub(super) fn read(bytes: &[u8]) -> (String, Result<Vec<Object>, Error>) {
    match apimachinery::text::decode(bytes) {
        Ok(text) => {
            // Files that were joined have a byte order mark at each seam.
            let text = text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n");
            let objects = objects(&text);
            (text, objects)
        }
        Err(error) => {
            // The objects that a broken file names are not pruned. Names are ASCII, so this finds them in any encoding.
            let ascii = bytes.iter().copied().filter(u8::is_ascii_graphic).map(char::from).collect();
            (ascii, Err((error.line, error.to_string())))
        }
    }
}

fn objects(text: &str) -> Result<Vec<Object>, Error> {
    if text.trim().is_empty() {
        return Err((1, "the file is empty, and taken as half-written: fill it or remove it".to_owned()));
    }
    if !text.trim_start().starts_with('{') {
        return of_yaml(text);
    }

    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let mut documents = Vec::new();
    let (mut line, mut counted) = (1, 0);
    loop {
        let start = text.len() - text[stream.byte_offset()..].trim_start().len();
        line += text[counted..start].matches('\n').count();
        counted = start;
        match stream.next() {
            Some(Ok(_)) => documents.push((line, &text[start..stream.byte_offset()])),
            // YAML can begin with a brace too.
            Some(Err(error)) => return of_yaml(text).map_err(|_| (error.line(), error.to_string())),
            None => break,
        }
    }

    let mut objects = Vec::new();
    for (line, document) in documents {
        add_document(&mut objects, line, document.as_bytes())?;
    }
    Ok(objects)
}

fn of_yaml(text: &str) -> Result<Vec<Object>, Error> {
    let (mut objects, mut expanded) = (Vec::new(), 0);
    for document in file::split(text) {
        let Some(line) = document.content_line else { continue };
        let json = yaml::to_json(&document.text).map_err(|_| syntax_error(&document, line))?;
        expanded += json.len();
        if expanded > EXPANDED_BYTES_MAX {
            return Err((line, "the file expands to more than 32 MiB: use fewer aliases".to_owned()));
        }
        add_document(&mut objects, line, &json)?;
    }
    Ok(objects)
}

/// Parses the document again where it stands in the file, so that the parser's line numbers are the file's.
fn syntax_error(document: &Document, content_line: usize) -> Error {
    match yaml::to_json(&document.text_in_place()).map_err(FileError::from) {
        Err(error) => (error.line.unwrap_or(content_line), error.message),
        Ok(_) => (content_line, "this is not valid YAML".to_owned()),
    }
}

/// Adds the objects of a well-formed JSON document, which is read as the API would read it.
fn add_document(objects: &mut Vec<Object>, line: usize, document: &[u8]) -> Result<(), Error> {
    let beyond_limits = |_| (line, "this is nested too deeply, or has a number beyond the range of a float".to_owned());
    let value = json::to_exact_value(document, json::VALUE_DEPTH).map_err(beyond_limits)?;
    add(objects, line, value).map_err(|message| (line, message))
}

/// Adds an object, or the items of a list.
fn add(objects: &mut Vec<Object>, line: usize, mut value: Value) -> Result<(), String> {
    if value.is_null() {
        return Ok(());
    }
    let object = Unstructured::of(&value);
    let required = |field: &str, text: &str| match text {
        "" => Err(format!("this is no Kubernetes object: it needs {field}, as a string")),
        text => Ok(text.to_owned()),
    };
    let api_version = required("apiVersion", object.api_version())?;
    let kind = required("kind", object.kind())?;
    let name = required("metadata.name", object.metadata().name());
    let namespace = Some(object.metadata().namespace()).filter(|it| !it.is_empty()).unwrap_or("default").to_owned();
    if let Some(item_kind) = kind.strip_suffix("List")
        && let Some(items) = value.get_mut("items")
    {
        let items = match items.take() {
            Value::Array(items) => items,
            Value::Null => Vec::new(),
            _ => return Err("items must be a list".to_owned()),
        };
        for mut item in items {
            if let Some(fields) = item.as_object_mut().filter(|_| !item_kind.is_empty()) {
                fields.entry("apiVersion").or_insert_with(|| api_version.as_str().into());
                fields.entry("kind").or_insert_with(|| item_kind.into());
            }
            add(objects, line, item)?;
        }
        return Ok(());
    }
    let prune = match view::metadata(&value).annotations().member(PRUNE_ANNOTATION).as_json().map(Value::as_str) {
        None => None,
        Some(Some("true")) => Some(true),
        Some(Some("false")) => Some(false),
        Some(_) => return Err(format!("the annotation {PRUNE_ANNOTATION} must be \"true\" or \"false\", in quotes")),
    };
    if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| !SERVER_SET.contains(&field.as_str()));
    }
    objects.push(Object { line, api_version, kind, namespace, name: name?, prune, json: value.to_string().into() });
    Ok(())
}
