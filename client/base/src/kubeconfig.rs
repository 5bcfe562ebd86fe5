//! Parses the text of a kubeconfig into kube's types.
//!
//! kube's own parser refuses a whole file for things that kubectl accepts: an empty field, an entry without a name, a context without
//! a cluster, or a key that is given twice. So [`parse`] converts the text to JSON as kubectl does, completes it, and decodes that.
//!
//! No error quotes a value, since any may be a credential. The caller reads the file, resolves relative paths, and decides which
//! fields it supports.

use apimachinery::codec::yaml::{self, file::FileError};
use kube::config::Kubeconfig;
use serde_json::Value;

/// The keys whose mapping has a meaning even when it is empty.
const MAY_BE_EMPTY: [&str; 4] = ["cluster", "context", "extension", "user"];

/// Why a text is not a kubeconfig.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The syntax is wrong.
    #[error("it is not YAML: {0}")]
    Syntax(FileError),
    /// Another document begins at this line.
    #[error("line {0}: a second YAML document, which kubectl would ignore: merge it into the first, or remove it")]
    SecondDocument(usize),
    /// It is some other document.
    #[error("it must be a mapping with clusters, users, contexts and current-context")]
    NotAMapping,
    /// A field is missing or has the wrong type.
    #[error(transparent)]
    Field(FileError),
}

/// Parses YAML or JSON. An empty text is a kubeconfig without entries.
pub fn parse(text: &str) -> Result<Kubeconfig, Error> {
    let mut documents = yaml::file::split(text).into_iter().filter(|document| document.content_line.is_some());
    let Some(document) = documents.next() else { return Ok(Kubeconfig::default()) };
    if let Some(line) = documents.next().and_then(|second| second.content_line) {
        return Err(Error::SecondDocument(line));
    }

    let json = yaml::to_json(&document.text_in_place()).map_err(|error| Error::Syntax(error.into()))?;
    let mut file: Value = serde_json::from_slice(&json).map_err(|_| Error::NotAMapping)?;

    remove_empty_fields(&mut file);
    let fields = file.as_object_mut().ok_or(Error::NotAMapping)?;
    for entry in fields.values_mut().filter_map(Value::as_array_mut).flatten().filter_map(Value::as_object_mut) {
        entry.entry("name").or_insert("".into());
        if let Some(context) = entry.get_mut("context").and_then(Value::as_object_mut) {
            context.entry("cluster").or_insert("".into());
        }
    }

    yaml::file::decode(file).map_err(Error::Field)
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
    fn empty_documents_are_ignored_and_a_second_one_is_refused() {
        let file = parse("# generated\n---\ncurrent-context: a\n---\n# the end\n").unwrap();
        assert_eq!(file.current_context.as_deref(), Some("a"));
        assert!(matches!(parse("current-context: a\n---\nusers: []\n"), Err(Error::SecondDocument(3))));
    }

    #[test]
    fn every_line_end_of_yaml_gives_the_same_result() {
        for end in ["\n", "\r\n", "\r"] {
            let text = ["# generated", "---", "current-context: a", "...", ""].join(end);
            assert_eq!(parse(&text).unwrap().current_context.as_deref(), Some("a"), "{end:?}");
            assert!(matches!(parse(&format!("{text}users: []")), Err(Error::SecondDocument(5))), "{end:?}");
        }
    }

    #[test]
    fn an_incomplete_file_is_read_as_kubectl_reads_it() {
        let text = "current-context: a\ncurrent-context: b\ncontexts: [{context: {namespace: shop}}]\n\
                    users: [{name: u, user: {auth-provider: {}}}, {name: v, user: {}}]";
        let file = parse(text).unwrap();
        assert_eq!((file.current_context.as_deref(), file.contexts[0].name.as_str()), (Some("b"), ""));
        assert!(file.auth_infos.iter().all(|entry| entry.auth_info.as_ref().unwrap().auth_provider.is_none()));
        assert!(parse("").unwrap().contexts.is_empty() && parse("# none yet\n").unwrap().contexts.is_empty());
    }

    #[test]
    fn an_error_names_the_field_and_quotes_no_value() {
        for (text, expected) in [
            ("secret", "must be a mapping"),
            ("token: 'secret\nb: [", "not YAML"),
            ("users: secret", "users: write a list"),
            ("users: [{user: {token: [secret]}}]", "users[0].user.token: it must be text"),
            ("users: [{user: {exec: secret}}]", "users[0].user.exec: write a map"),
            ("clusters: [{cluster: {insecure-skip-tls-verify: secret}}]", "verify: write true or false"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
