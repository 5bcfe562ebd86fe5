//! Configuration files that are read at start-up and again whenever they change.

use std::{
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use apimachinery::view::{Unstructured, View as _};
use serde::de::DeserializeOwned;
use serde_json::Value;

const FILE_MIB_MAX: u64 = 1;
const INTERVAL: Duration = Duration::from_secs(1);

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) String);

impl ConfigError {
    pub(crate) fn in_file(path: &Path, reason: impl std::fmt::Display) -> Self {
        Self(format!("{}: {reason}", path.display()))
    }
}

pub(crate) fn read(path: &Path) -> Result<String, String> {
    let text = File::open(path).and_then(|file| apimachinery::text::read(file, FILE_MIB_MAX));
    text.map_err(|error| format!("cannot read the file: {error}"))
}

/// Reads YAML or JSON of this kind, in one of these API versions. A `null` counts as absent.
pub(crate) fn parse<T: DeserializeOwned>(text: &str, kind: &str, versions: &[&str]) -> Result<T, String> {
    let mut document: Value = apimachinery::codec::yaml::file::read(text).map_err(|error| error.to_string())?;
    let given = Unstructured::of(&document);
    if given.kind() != kind || !versions.contains(&given.api_version()) {
        return Err(format!("the file must have `apiVersion: {}` and `kind: {kind}`", versions[0]));
    }
    if let Some(fields) = document.as_object_mut() {
        fields.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"));
    }
    remove_nulls(&mut document);
    apimachinery::codec::yaml::file::decode(document).map_err(|error| error.to_string())
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// Calls `apply` with each new text of the file, forever. A text counts once it was read twice, so a half-written file does not.
pub(crate) async fn follow(path: PathBuf, text: String, apply: impl FnMut(&str) -> Result<(), String>) {
    follow_with(path, text, read, apply).await;
}

/// As [`follow`], for a text that `read` puts together.
pub(crate) async fn follow_with(
    path: PathBuf,
    text: String,
    read: impl Fn(&Path) -> Result<String, String> + Copy + Send + 'static,
    mut apply: impl FnMut(&str) -> Result<(), String>,
) {
    let (mut handled, mut last) = (Ok(text.clone()), Ok(text));
    loop {
        store::polls::wait(INTERVAL).await;
        let file = path.clone();
        let Ok(now) = tokio::task::spawn_blocking(move || read(&file)).await else { continue };
        if now == last && now != handled {
            handled.clone_from(&now);
            let file = path.display();
            match now.clone().and_then(|text| apply(&text)) {
                Ok(()) => tracing::info!(%file, "reloaded a configuration file"),
                Err(error) => tracing::error!(%file, error, "cannot reload a file: the former configuration stays"),
            }
        }
        last = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_new_text_is_applied_once_and_errors_end_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (path, applied) = (dir.path().join("file"), parking_lot::Mutex::new(Vec::new()));
        let apply = |text: &str| {
            applied.lock().push(text.to_owned());
            if text == "bad" { Err("it is bad".to_owned()) } else { Ok(()) }
        };
        let edit = async {
            tokio::time::sleep(INTERVAL / 2).await;
            for (text, reads) in [(Some("first"), 3), (Some("half"), 1), (Some("bad"), 4), (None, 3), (Some("good"), 4)]
            {
                text.map_or_else(|| std::fs::remove_file(&path), |text| std::fs::write(&path, text)).unwrap();
                tokio::time::sleep(INTERVAL * reads).await;
            }
        };
        tokio::select! {
            () = follow(path.clone(), "first".to_owned(), apply) => unreachable!("it never returns"),
            () = edit => assert_eq!(*applied.lock(), ["bad", "good"]),
        }
    }
}
