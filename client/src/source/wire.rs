//! Converts an object from its wire form to a [`StoredObject`], which keeps the resource version separately.

use std::borrow::Cow;

use apimachinery::codec::json;
use apimachinery::stored::StoredObject;
use bytes::Bytes;

/// Why an object on the wire is none.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Not JSON, or without metadata.
    #[error("it is not a JSON object with metadata")]
    Json(#[from] serde_json::Error),
    /// No usable version.
    #[error("metadata.resourceVersion {0:?} is not a number")]
    Revision(String),
    /// The header could not be read.
    #[error("its header could not be read")]
    Header(#[from] apimachinery::stored::Error),
}

/// Takes `metadata.resourceVersion` out of the text and keeps it beside.
pub fn stored_object(text: &str) -> Result<StoredObject, Error> {
    let [metadata] = json::members(text.as_bytes(), ["metadata"])?;
    let mut revision = "\"\"";
    let mut other_members = Vec::with_capacity(metadata.len());
    json::visit_members(metadata.as_bytes(), |name, value| {
        if name == "resourceVersion" {
            revision = value;
            return;
        }
        if !other_members.is_empty() {
            other_members.push(b',');
        }
        json::write_string(&mut other_members, name);
        other_members.push(b':');
        other_members.extend_from_slice(value.as_bytes());
    })?;

    let revision: Cow<'_, str> = serde_json::from_str(revision)?;
    let revision = revision.parse().map_err(|_| Error::Revision(revision.into_owned()))?;

    // The metadata is a slice of the text.
    let start = metadata.as_ptr() as usize - text.as_ptr() as usize;
    let (before, from_metadata) = text.as_bytes().split_at(start);
    let rest = [before, b"{", &other_members, b"}", &from_metadata[metadata.len()..]].concat();
    Ok(StoredObject::from_json(Bytes::from(rest), revision, &[])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_revision_is_taken_out_and_the_rest_stays() {
        let text = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","resourceVersion":"7","uid":"u"},"spec":{"x":[1, 2]}}"#;
        let object = stored_object(text).unwrap();
        assert_eq!((object.revision(), &*object.header().name, &*object.header().uid), (7, "a", "u"));
        let rest = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","uid":"u"},"spec":{"x":[1, 2]}}"#;
        assert_eq!(object.json(), rest.as_bytes());
    }

    #[test]
    fn an_object_without_metadata_is_refused() {
        assert!(matches!(stored_object(r#"{"kind":"Pod"}"#), Err(Error::Json(_))));
    }

    #[test]
    fn an_object_without_revision_is_refused() {
        let error = stored_object(r#"{"metadata":{"name":"a"}}"#).unwrap_err();
        assert_eq!(error.to_string(), "metadata.resourceVersion \"\" is not a number");
    }
}
