//! Parses the text of a kubeconfig into kube's types.
//!
//! [`parse`] first tries kube's parser. That refuses a whole file for things that kubectl accepts: an empty field, an entry without
//! a name, a context without a cluster, or a key that is given twice. Such a file is converted to JSON, completed and decoded again.
//!
//! No error quotes a value, since any may be a credential. The caller reads the file, resolves relative paths, and decides which
//! fields it supports.

use kube::config::{Kubeconfig, KubeconfigError};
use serde_json::Value;

/// The keys whose mapping has a meaning even when it is empty.
const MAY_BE_EMPTY: [&str; 4] = ["cluster", "context", "extension", "user"];

/// Why a text is not a kubeconfig.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Error {
    /// The line at which kube's parser gave up, if it is known.
    pub line: Option<u64>,
    reason: String,
}

/// Parses YAML or JSON. An empty text is a kubeconfig without entries.
pub fn parse(text: &str) -> Result<Kubeconfig, Error> {
    let text = text.trim_start_matches('\u{feff}');
    Kubeconfig::from_yaml(text).or_else(|error| {
        let location = if let KubeconfigError::Parse(error) = error { error.location() } else { None };
        parse_incomplete(text).map_err(|reason| Error { line: location.map(|it| it.line()), reason })
    })
}

fn parse_incomplete(text: &str) -> Result<Kubeconfig, String> {
    let json = apimachinery::codec::yaml::to_json(text).map_err(|error| {
        // Further lines would quote the file.
        format!("it is not YAML: {}", error.to_string().lines().next().unwrap_or_default())
    })?;
    let mut file: Value = serde_json::from_slice(&json).map_err(|_| "it is not YAML")?;
    remove_empty_fields(&mut file);
    let fields =
        file.as_object_mut().ok_or("it must be a mapping with clusters, users, contexts and current-context")?;
    for entry in fields.values_mut().filter_map(Value::as_array_mut).flatten().filter_map(Value::as_object_mut) {
        entry.entry("name").or_insert("".into());
        if let Some(context) = entry.get_mut("context").and_then(Value::as_object_mut) {
            context.entry("cluster").or_insert("".into());
        }
    }
    serde_path_to_error::deserialize(file).map_err(|error| {
        // The message quotes the value before it says what it expected.
        let fix = match error.inner().to_string().rsplit_once(", expected ").map(|(_, expected)| expected) {
            Some("a string") => "must be a string: put it in quotes",
            Some("a boolean") => "must be true or false, without quotes",
            Some("a sequence") => "must be a list",
            _ => "is malformed or incomplete: correct or remove it",
        };
        format!("{} {fix}", error.path())
    })
}

fn remove_empty_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_empty_fields),
        Value::Object(fields) => {
            fields.retain(|key, field| match field {
                Value::Object(inner) => !inner.is_empty() || MAY_BE_EMPTY.contains(&key.as_str()),
                other => !other.is_null() && other.as_str() != Some(""),
            });
            fields.values_mut().for_each(remove_empty_fields);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_file_is_read_as_kubectl_reads_it() {
        let text = "\u{feff}current-context: a\ncurrent-context: b\ncontexts: [{context: {namespace: shop}}]\n\
                    users: [{name: u, user: {auth-provider: {}}}, {name: v, user: {}}]";
        let file = parse(text).unwrap();
        assert_eq!((file.current_context.as_deref(), file.contexts[0].name.as_str()), (Some("b"), ""));
        assert!(file.auth_infos.iter().all(|entry| entry.auth_info.as_ref().unwrap().auth_provider.is_none()));
    }

    #[test]
    fn an_error_names_the_field_and_quotes_no_value() {
        for (text, expected) in [
            ("secret", "must be a mapping"),
            ("token: 'secret\nb: [", "not YAML"),
            ("users: secret", "users must be a list"),
            ("users: [{user: {token: [secret]}}]", "users[0].user.token must be a string"),
            ("users: [{user: {exec: secret}}]", "users[0].user.exec is malformed"),
            ("clusters: [{cluster: {insecure-skip-tls-verify: secret}}]", "verify must be true or false"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
