//! A case is an object and a sequence of requests. It names nothing that differs between servers or runs, so it can be saved.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// In any text of a request, this stands for the byte 0xFF, which UTF-8 never has.
pub(crate) const INVALID_BYTE: &str = "<FF>";

/// The name of the object that a case creates, changes and deletes.
pub(crate) const SUBJECT: &str = "subject";

/// The placeholder for the UID of an object of the world, or of the subject.
pub(crate) fn uid_placeholder(kind: &str, namespace: &str, name: &str) -> String {
    format!("<uid {kind} {namespace}/{name}>")
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Case {
    /// The path of the subject. It is read after each write, and deleted at the end.
    pub(crate) subject: String,
    pub(crate) steps: Vec<Step>,
}

impl Case {
    /// The case without the steps after the one with this index.
    pub(crate) fn up_to(&self, step: usize) -> Self {
        Self { subject: self.subject.clone(), steps: self.steps[..=step].to_vec() }
    }
}

/// One request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    /// The sender's user name, which decides its credential.
    pub(crate) user: String,
    pub(crate) method: String,
    pub(crate) path: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) query: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) headers: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) body: Option<Body>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) encoding: Option<Encoding>,
    /// A write that could reach another object than the subject is a dry run, so that cases stay independent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dry_run: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Body {
    Object(Value),
    /// What the server has at the path `from`, with these edits.
    Update {
        from: String,
        edits: Vec<Edit>,
    },
    JsonPatch(Value),
    MergePatch(Value),
    StrategicMergePatch(Value),
    Apply(Value),
}

impl Body {
    pub(crate) fn content_type(&self) -> &'static str {
        match self {
            Self::Object(_) | Self::Update { .. } => "application/json",
            Self::JsonPatch(_) => "application/json-patch+json",
            Self::MergePatch(_) => "application/merge-patch+json",
            Self::StrategicMergePatch(_) => "application/strategic-merge-patch+json",
            Self::Apply(_) => "application/apply-patch+yaml",
        }
    }
}

/// A way to write a body that parsers tend to read differently.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Encoding {
    Yaml,
    ByteOrderMark,
    /// A second document follows the first.
    SecondDocument,
    /// The first occurrence of one text is replaced by another.
    Replace(String, String),
}

impl Encoding {
    pub(crate) fn encode(&self, body: &Value) -> String {
        match self {
            Self::Yaml => serde_saphyr::to_string(body).unwrap_or_default(),
            Self::ByteOrderMark => format!("\u{feff}{body}"),
            Self::SecondDocument => format!("{body}\n{{}}"),
            Self::Replace(text, replacement) => body.to_string().replacen(text, replacement, 1),
        }
    }
}

/// Sets one field or item, or removes it if the value is null.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Edit {
    pub(crate) path: Vec<String>,
    pub(crate) value: Value,
}

impl Edit {
    /// Missing parents become objects. An index beyond the end of a list appends.
    pub(crate) fn apply(&self, object: &mut Value) {
        let Some((last, parents)) = self.path.split_last() else { return };
        let mut parent = object;
        for name in parents {
            parent = child(parent, name);
        }

        match (parent, self.value.is_null()) {
            (Value::Object(fields), true) => drop(fields.remove(last)),
            (Value::Array(items), true) => {
                if let Some(index) = last.parse().ok().filter(|index| *index < items.len()) {
                    items.remove(index);
                }
            }
            (parent, _) => *child(parent, last) = self.value.clone(),
        }
    }
}

fn child<'a>(parent: &'a mut Value, name: &str) -> &'a mut Value {
    if !parent.is_array() && !parent.is_object() {
        *parent = if name == "0" { json!([]) } else { json!({}) };
    }
    let Value::Array(items) = parent else { return &mut parent[name] };

    let index = name.parse().unwrap_or(usize::MAX).min(items.len());
    if index == items.len() {
        items.push(Value::Null);
    }
    &mut items[index]
}

/// The JSON pointer of a path.
pub(crate) fn pointer(path: &[String]) -> String {
    path.iter().flat_map(|name| ["/".to_owned(), name.replace('~', "~0").replace('/', "~1")]).collect()
}

impl Step {
    pub(crate) fn new(user: &str, method: &str, path: &str) -> Self {
        Self { user: user.to_owned(), method: method.to_owned(), path: path.to_owned(), ..Self::default() }
    }

    pub(crate) fn with_body(self, body: Body) -> Self {
        Self { body: Some(body), ..self }
    }

    pub(crate) fn is_write(&self) -> bool {
        !matches!(self.method.as_str(), "GET" | "HEAD" | "OPTIONS")
    }

    /// Whether it is a plain write by the administrator, such as those that create the subject and its status.
    pub(crate) fn is_set_up(&self) -> bool {
        self.user == crate::users::ADMINISTRATOR && self.is_write() && self.headers.is_empty() && !self.dry_run
    }

    /// The path with the query.
    pub(crate) fn target(&self) -> String {
        let dry_run = self.dry_run.then_some("dryRun=All");
        let parameters = Vec::from_iter(dry_run.into_iter().chain(self.query.iter().map(String::as_str)));
        if parameters.is_empty() { self.path.clone() } else { format!("{}?{}", self.path, parameters.join("&")) }
    }

    pub(crate) fn may_be_watch(&self) -> bool {
        self.path.contains("watch")
            || self.query.iter().any(|parameter| parameter.contains("tch=") || parameter == "watch")
    }

    /// The request in one line, without its body.
    pub(crate) fn summary(&self) -> String {
        let headers: String = self.headers.iter().flat_map(|(name, value)| [" [", name, ": ", value, "]"]).collect();
        let encoding = self.encoding.as_ref().map(|encoding| format!(" {encoding:?}")).unwrap_or_default();
        let patch_type = self.body.as_ref().map(Body::content_type).filter(|_| self.method == "PATCH");
        let patch_type = patch_type.map(|name| format!(" with {name}")).unwrap_or_default();
        format!("{} {} as {}{patch_type}{headers}{encoding}", self.method, self.target(), self.user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_sets_appends_or_removes() {
        for (path, value, expected) in [
            ("a/0", json!(7), json!({ "a": [7] })),
            ("a/5", json!(7), json!({ "a": [1, 7] })),
            ("a/0", Value::Null, json!({ "a": [] })),
            ("a", Value::Null, json!({})),
            ("b/c/0", json!(7), json!({ "a": [1], "b": { "c": [7] } })),
        ] {
            let mut object = json!({ "a": [1] });
            Edit { path: path.split('/').map(str::to_owned).collect(), value }.apply(&mut object);
            assert_eq!(object, expected, "{path}");
        }
    }
}
