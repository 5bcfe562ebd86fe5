//! The common part of kubectl's JSONPath: text, fields, indices, `*`, filters for equal text, and one level of `range`.
//!
//! Every function returns `None` for other syntax, and for data at which kubectl fails or has a format of its own.

use serde_json::Value;

/// What `kubectl get -o jsonpath=TEMPLATE` prints for this object.
pub(super) fn render(mut template: &str, object: &Value) -> Option<String> {
    let mut out = String::new();
    while let Some((text, rest)) = template.split_once('{') {
        out.push_str(text);
        let (action, rest) = rest.split_once('}')?;
        template = rest;
        if action == r#""\n""# {
            out.push('\n');
        } else if let Some(path) = action.strip_prefix("range ") {
            let (body, rest) = rest.split_once("{end}")?;
            template = rest;
            for item in select(path, object)? {
                out.push_str(&render(body, item)?);
            }
        } else {
            let found: Option<Vec<String>> = select(action, object)?.into_iter().map(scalar).collect();
            out.push_str(&found?.join(" "));
        }
    }
    Some(out + template)
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        _ => (value.is_boolean() || value.is_i64()).then(|| value.to_string()),
    }
}

/// The values at a path. A missing field gives none.
fn select<'a>(mut path: &str, object: &'a Value) -> Option<Vec<&'a Value>> {
    let mut found = vec![object];
    while !path.is_empty() {
        let mut next = Vec::new();
        if let Some(rest) = path.strip_prefix('[') {
            let (subscript, rest) = rest.split_once(']')?;
            for value in &found {
                // kubectl skips the arrays that follow an empty one.
                let items = value.as_array().filter(|items| !items.is_empty() || found.len() == 1)?;
                next.extend(elements(subscript, items)?);
            }
            path = rest;
        } else if let Some(rest) = path.strip_prefix(".*") {
            for value in found {
                // kubectl gives several fields in a random order.
                next.extend(value.as_object().filter(|fields| fields.len() <= 1)?.values());
            }
            path = rest;
        } else {
            let rest = path.strip_prefix('.')?;
            let end = rest.find(|letter: char| !letter.is_ascii_alphanumeric()).unwrap_or(rest.len());
            let (name, rest) = rest.split_at(end);
            // No name is the descent `..`. The others are fields that kubectl adds to the items of a list.
            if ["", "kind", "apiVersion"].contains(&name) {
                return None;
            }
            next.extend(found.into_iter().filter_map(|value| value.get(name)));
            path = rest;
        }
        found = next;
    }
    Some(found)
}

/// The elements that the text between square brackets chooses.
fn elements<'a>(subscript: &str, items: &'a [Value]) -> Option<Vec<&'a Value>> {
    if subscript == "*" {
        return Some(items.iter().collect());
    }
    if let Ok(index) = subscript.parse::<usize>() {
        return Some(vec![items.get(index)?]);
    }
    let (path, wanted) = subscript.strip_prefix("?(@")?.strip_suffix("\")")?.split_once("==\"")?;
    let mut chosen = Vec::new();
    for item in items {
        match select(path, item)?.as_slice() {
            [] => {}
            [Value::String(text)] => chosen.extend((text == wanted).then_some(item)),
            _ => return None,
        }
    }
    Some(chosen)
}
