//! `POST /ui/yaml`: converts what the user typed to JSON with the API's own reader, so that the page needs no parser.

use apimachinery::codec::yaml::{
    self,
    file::{self, Document, FileError},
};
use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use http::header;

use super::forward;
use crate::any_kind::{Failure, JSON};

/// Aliases can make a small text huge.
const EXPANDED_BYTES_MAX: usize = 32 << 20;

/// Responds with a JSON array that has one value for each document of the body.
pub(super) async fn convert(body: Body) -> Result<Response, Failure> {
    let bytes = forward::read_body(body).await?;
    let text = str::from_utf8(&bytes).map_err(|_| invalid("save it as UTF-8"))?;
    let json = tokio::task::block_in_place(|| documents(text))?;
    Ok(([(header::CONTENT_TYPE, JSON)], json).into_response())
}

fn invalid(why: impl std::fmt::Display) -> Failure {
    Failure::bad_request(format!("the YAML is invalid: {why}"))
}

fn documents(text: &str) -> Result<Vec<u8>, Failure> {
    let mut array = vec![b'['];
    for document in file::split(text).iter().filter(|document| document.content_line.is_some()) {
        if array.len() > 1 {
            array.push(b',');
        }
        array.extend(to_json(document)?);
        if array.len() > EXPANDED_BYTES_MAX {
            return Err(invalid("it expands to more than 32 MiB: use fewer aliases"));
        }
    }
    array.push(b']');
    Ok(array)
}

/// Refuses a repeated key, of which the page would silently keep the last.
fn to_json(document: &Document) -> Result<Vec<u8>, Failure> {
    if let Ok(json) = yaml::to_json(&document.text)
        && yaml::duplicate_keys(&document.text).is_empty()
    {
        return Ok(json);
    }

    // Parsed again where it stands, so that the line numbers are the editor's.
    let text = document.text_in_place();
    match yaml::to_json(&text) {
        Ok(_) => Err(invalid(yaml::duplicate_keys(&text).join("; "))),
        Err(error) => Err(invalid(FileError::from(error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        documents(text).map_or_else(|failure| failure.message, |json| String::from_utf8(json).unwrap())
    }

    #[test]
    fn scalars_mean_what_they_mean_to_the_api() {
        let typed = "[., E2, e5, 0644, yes, 2026-01-01, 12:30, 9007199254740993]";
        assert_eq!(read(typed), r#"[[".","E2","e5",420,true,"2026-01-01","12:30",9007199254740993]]"#);
    }

    #[test]
    fn each_document_with_content_is_one_value() {
        assert_eq!(read("---\na: 1\n---\n# A comment.\n---\nb: 2\n"), r#"[{"a":1},{"b":2}]"#);
        assert_eq!(read("# A comment."), "[]");
    }

    #[test]
    fn a_mistake_names_its_line_in_the_whole_text() {
        assert_eq!(read("a: 1\n---\nb: 1\nb: 2\n"), "the YAML is invalid: line 4: key \"b\" already set in map");
        let malformed = read("a: 1\n---\nb: 1\nc: d: e\n");
        assert!(malformed.starts_with("the YAML is invalid: line 4: "), "{malformed}");
    }
}
