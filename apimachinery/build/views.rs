//! Writes one `view!` for each type, in modules named after the packages.

use std::collections::BTreeMap;

use crate::{Types, constant, flatten};

const KEYWORDS: [&str; 4] = ["continue", "enum", "ref", "type"];

pub(crate) fn write(types: &Types) -> Result<String, String> {
    let mut groups = BTreeMap::<&str, BTreeMap<&str, String>>::new();
    for (name, ty) in types {
        let parts = name.rsplit_once('.').and_then(|(package, short)| Some((package.split_once('/')?, short)));
        let ((group, version), short) = parts.ok_or_else(|| format!("{name} has no package"))?;
        let out = groups.entry(group).or_default().entry(version).or_default();
        let table = format!("crate::schema::types::{}", constant(name));
        out.push_str(&format!("crate::view! {{\n    /// `{name}`.\n    pub struct {short}, {short}Mut = {table} {{\n"));
        for field in flatten(ty, types)?.fields {
            let read_as = rust_type(&field.kind, field.pointer);
            out.push_str(&format!("        {:?} {}: {read_as},\n", field.name, method(&field.name)));
        }
        out.push_str("    }\n}\n");
    }
    let mut out = String::new();
    for (group, versions) in groups {
        out.push_str(&format!("/// The group `{group}`.\npub mod {group} {{\n"));
        for (version, views) in versions {
            out.push_str(&format!("/// The version `{version}`.\npub mod {version} {{\n{views}}}\n"));
        }
        out.push_str("}\n");
    }
    Ok(out)
}

fn rust_type(kind: &str, is_pointer: bool) -> String {
    if let Some(item) = kind.strip_prefix("[]") {
        return format!("crate::view::List<'a, {}>", rust_type(item, false));
    }
    if let Some(value) = kind.strip_prefix("map ") {
        return format!("crate::view::Entries<'a, {}>", rust_type(value, false));
    }
    let plain = match kind {
        "string" | "bytes" | "Duration" => "&'a str",
        "bool" => "bool",
        "int32" | "int64" => "i64",
        "float64" => "f64",
        "Time" | "MicroTime" | "Quantity" | "IntOrString" | "Raw" | "FieldsV1" => return "crate::view::Any<'a>".into(),
        _ if kind.starts_with("orBool ") || kind.starts_with("orList ") => return "crate::view::Any<'a>".into(),
        _ => return format!("crate::view::{}<'a>", kind.replace(['/', '.'], "::")),
    };
    if is_pointer { format!("Option<{plain}>") } else { plain.to_owned() }
}

/// `podIPs` -> `pod_ips`, and `$ref` -> `ref_`.
fn method(field: &str) -> String {
    let field = field.trim_start_matches('$').replace('-', "_").replace("APIV3", "ApiV3");
    let field = match field.strip_suffix('s') {
        Some(acronym) if acronym.ends_with(char::is_uppercase) => format!("{acronym}S"),
        _ => field,
    };
    let name = constant(&field).trim_start_matches('_').to_lowercase();
    if KEYWORDS.contains(&name.as_str()) { format!("{name}_") } else { name }
}
