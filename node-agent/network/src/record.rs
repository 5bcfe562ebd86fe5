//! Decodes the JSON files in which the network keeps its state. Each carries the number of its format.

use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;

/// Decodes the `bytes` of the file at `path`. If that fails, or the format is not known, the error ends with `fix`.
pub(crate) fn decode<T: DeserializeOwned>(
    path: &Path,
    bytes: &[u8],
    is_known: fn(&T) -> bool,
    fix: &str,
) -> io::Result<T> {
    let known = serde_json::from_slice::<T>(bytes).ok().filter(is_known);
    known.ok_or_else(|| io::Error::other(format!("{} is damaged or of a later release: {fix}", path.display())))
}
