//! Keeps the members that a patch does not name as text, since a tree of them costs several times as much to make and to write.
//!
//! That covers the object's own members and those of its metadata. A patch of a pod's status thus skips the spec and the managed fields.

use apimachinery::codec::json::Scanner;
use serde_json::{Map, Value};

use super::Error;

type Fields = Map<String, Value>;

/// Members as they stand in the object's text, each with its key.
#[derive(Default)]
pub(super) struct Untouched<'a> {
    own: Vec<&'a str>,
    of_metadata: Vec<&'a str>,
}

impl<'a> Untouched<'a> {
    /// The members that the patch names, and the others. A named one is left out unless the patch `merges` its value with it.
    pub(super) fn split(json: &'a [u8], patch: &Fields, merges: fn(&Value) -> bool) -> Result<(Fields, Self), Error> {
        let (mut named, mut untouched) = (Fields::new(), Self::default());
        let text = std::str::from_utf8(json).map_err(malformed)?;
        for (key, value) in members(text, patch, &mut untouched.own)? {
            let tree = match patch.get(&key) {
                _ if has_directive(patch) => parse(value)?,
                Some(Value::Object(patch)) if key == "metadata" && value.starts_with('{') => {
                    let members = members(value, patch, &mut untouched.of_metadata)?.into_iter();
                    Value::Object(members.map(|(key, value)| Ok((key, parse(value)?))).collect::<Result<_, Error>>()?)
                }
                Some(patch) if !merges(patch) => continue,
                _ => parse(value)?,
            };
            named.insert(key, tree);
        }
        Ok((named, untouched))
    }

    /// The text of the whole object, with the named members as the patch left them.
    pub(super) fn join(&self, named: &Fields) -> String {
        let mut text = String::new();
        write(&mut text, &self.own, named, &self.of_metadata);
        text
    }
}

/// A directive of a strategic merge patch can change any member beside it.
fn has_directive(patch: &Fields) -> bool {
    patch.keys().any(|key| key.starts_with('$'))
}

/// The keys and values of the members that the patch may change. The others are added to `untouched`.
fn members<'a>(text: &'a str, patch: &Fields, untouched: &mut Vec<&'a str>) -> Result<Vec<(String, &'a str)>, Error> {
    let (mut scan, mut named, names_all) = (Scanner::new(text), Vec::new(), has_directive(patch));
    let mut more = scan.open(b'}').map_err(malformed)?;
    while more {
        let start = scan.position();
        let key = scan.key().map_err(malformed)?;
        let value = scan.skip().map_err(malformed)?;
        if names_all || patch.contains_key(&*key) {
            named.push((key.into_owned(), value));
        } else {
            untouched.push(&text[start..scan.position()]);
        }
        more = scan.more(b'}').map_err(malformed)?;
    }
    Ok(named)
}

fn write(text: &mut String, untouched: &[&str], named: &Fields, of_metadata: &[&str]) {
    text.push('{');
    for member in untouched {
        text.push_str(member);
        text.push(',');
    }
    for (key, value) in named {
        text.push_str(&Value::from(key.as_str()).to_string());
        text.push(':');
        match value {
            Value::Object(named) if key == "metadata" => write(text, of_metadata, named, &[]),
            _ => text.push_str(&value.to_string()),
        }
        text.push(',');
    }
    if text.ends_with(',') {
        text.pop();
    }
    text.push('}');
}

fn parse(text: &str) -> Result<Value, Error> {
    super::tree(text.as_bytes())
}

/// Our own writer made the text, so this is for one that is nested too deeply.
fn malformed(error: impl std::fmt::Display) -> Error {
    Error::Malformed(error.to_string())
}
