//! JSON patch (RFC 6902), JSON merge patch (RFC 7386) and strategic merge patch. Server-side apply is in
//! [`managed_fields`](crate::managed_fields).
//!
//! Each is a pure function. The patch is applied to the object's JSON and the result is decoded again, so a patch
//! cannot introduce a wrong type or an unreported unknown field. The caller must reject a changed kind or API version.

use serde_json::Value;

use apimachinery::{
    codec::json::{self, Decoded, Options, Problem},
    object::Object,
    size::{self, Size},
};
use untouched::Untouched;

mod document;
mod json_patch;
mod merge_patch;
mod strategic_merge;
mod untouched;

/// More operations than this are refused, as upstream does.
pub const JSON_PATCH_OPERATIONS_MAX: usize = 10_000;

/// Why a patch could not be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The patch is no JSON.
    #[error(transparent)]
    Syntax(json::Error),
    /// The patch is JSON, but not of the form its type demands.
    #[error("{0}")]
    Malformed(String),
    /// The JSON patch has too many operations.
    #[error("The allowed maximum operations in a JSON patch is {JSON_PATCH_OPERATIONS_MAX}, got {0}")]
    TooManyOperations(usize),
    /// The patch is well-formed but does not fit the object: a failing test, a path that does not exist.
    #[error("{0}")]
    Inapplicable(String),
    /// The patched object has a value of a wrong type.
    #[error(transparent)]
    Result(json::Error),
}

/// Applies a JSON patch.
pub fn json_patch(object: &Object, patch: &[u8]) -> Result<Decoded, Error> {
    let failed = |path| Error::Inapplicable(format!("testing value {path} failed: test failed"));
    conditional_json_patch(object, patch)?.map_err(failed)
}

/// Applies a JSON patch whose tests are conditions. The inner error is the path of the one that failed.
pub fn conditional_json_patch(object: &Object, patch: &[u8]) -> Result<Result<Decoded, String>, Error> {
    let mut problems = vec![];
    let operations = json_patch::parse(document::parse(patch, &mut problems)?)?;
    let mut document = tree(&json::encode(object))?;
    match json_patch::apply(&mut document, operations)? {
        Some(path) => Ok(Err(path)),
        None => result(object, &document.to_string(), problems).map(Ok),
    }
}

/// Applies a JSON merge patch.
pub fn merge_patch(object: &Object, patch: &[u8]) -> Result<Decoded, Error> {
    let mut problems = vec![];
    let Value::Object(patch) = document::parse(patch, &mut problems)? else {
        return Err(Error::Malformed("a JSON merge patch must be an object".into()));
    };
    let text = json::encode(object);
    // Whatever is no map replaces what was there.
    let (mut document, untouched) = Untouched::split(&text, &patch, Value::is_object)?;
    merge_patch::apply(&mut document, patch);
    result(object, &untouched.join(&document), problems)
}

/// Applies a strategic merge patch.
pub fn strategic_merge_patch(object: &Object, patch: &[u8]) -> Result<Decoded, Error> {
    let mut problems = vec![];
    let Value::Object(patch) = document::parse(patch, &mut problems)? else {
        return Err(Error::Malformed("a strategic merge patch must be an object".into()));
    };
    let text = json::encode(object);
    let (document, untouched) = Untouched::split(&text, &patch, |_| true)?;
    let merged = strategic_merge::apply(object.body.ty(), document, patch)?;
    let mut decoded = result(object, &untouched.join(&merged), problems)?;
    // Upstream merges structures, in which a kind has no place, so what a patch says of it is not heard.
    decoded.object.kind.clone_from(&object.kind);
    decoded.object.api_version.clone_from(&object.api_version);
    Ok(decoded)
}

/// The error for a patch that passes a limit. Unlike [`Error::Inapplicable`], its text reaches the client.
fn over_limit(limit: &dyn std::fmt::Display) -> Error {
    Error::Result(json::Error::Text(limit.to_string()))
}

fn tree(text: &[u8]) -> Result<Value, Error> {
    json::to_exact_value(text, json::VALUE_DEPTH).map_err(|error| Error::Malformed(error.to_string()))
}

fn result(object: &Object, text: &str, mut problems: Vec<Problem>) -> Result<Decoded, Error> {
    if size::check_json(text.as_bytes()).is_err() {
        let before = Size::of_json(&json::encode(object));
        Size::of_json(text.as_bytes()).check_growth(before).map_err(|error| over_limit(&error))?;
    }
    let mut decoded = json::decode(object.body.ty(), text.as_bytes(), Options::CHECKED).map_err(Error::Result)?;
    problems.append(&mut decoded.problems);
    decoded.problems = problems;
    Ok(decoded)
}

#[cfg(test)]
mod tests;
