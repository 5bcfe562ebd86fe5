//! `Secret`: sensitive data by key, encrypted at rest.

use apimachinery::{
    codec::json,
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::{Node, Struct},
    view::{View as _, core::v1::Secret},
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::config_map::{check_frozen, decoded_len};
use crate::groups::certificates::v1::pem;
use crate::groups::immutable;
use crate::strategy::{Kind, SelectableField, field_paths};
use crate::table::{Cell, age_column, column, name_column};
use crate::warnings::Warnings;

const SIZE_MAX: usize = 1024 * 1024;
const SSH_KEY: &str = "ssh-privatekey";
const DOCKER_CFG: &str = ".dockercfg";
const DOCKER_CONFIG_JSON: &str = ".dockerconfigjson";
/// One of these is enough.
const BASIC_AUTH_KEYS: [&str; 2] = ["username", "password"];

/// Types of secrets and the keys they must have.
const REQUIRED_KEYS: &[(&str, &[&str])] = &[
    ("kubernetes.io/dockercfg", &[DOCKER_CFG]),
    ("kubernetes.io/dockerconfigjson", &[DOCKER_CONFIG_JSON]),
    ("kubernetes.io/ssh-auth", &[SSH_KEY]),
    ("kubernetes.io/tls", &["tls.crt", "tls.key"]),
];

const FIELDS: [SelectableField; 1] = [SelectableField::text("type")];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "secrets",
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        name_column(),
        column("Type", "The type of the secret."),
        column("Data", "The number of keys."),
        age_column(),
    ],
    cells,
    defaults,
    check,
    check_update,
    warnings,
    ..Kind::BASE.for_type(&types::CORE_V1_SECRET)
};

/// `stringData` is data that the client did not want to encode; it wins and is never stored.
fn defaults(secret: &mut Struct) {
    let mut secret = Secret::edit(secret);
    secret.type_().set_default("Opaque");
    let Some(Node::Map(plain)) = secret.string_data().take_node() else { return };
    for (key, value) in plain.iter() {
        secret.data().insert(key, STANDARD.encode(value.as_str().unwrap_or("")));
    }
    if secret.view().data().is_empty() {
        secret.data().unset();
    }
}

fn cells(secret: &Object) -> Vec<Cell> {
    vec![Secret::of(secret).type_().into(), Secret::of(secret).data().len().into()]
}

fn check(secret: &Object, errors: &mut Errors) {
    let root = Path::Root;
    let path = root.field("data");
    let data = Secret::of(secret).data();
    let mut size = 0;
    for (key, value) in data.iter() {
        errors.check(&path.key(key), key, names::config_map_key);
        size += decoded_len(value);
    }
    errors.check_length(&path, size, SIZE_MAX);
    let kind = Secret::of(secret).type_();
    for key in REQUIRED_KEYS.iter().filter(|(name, _)| *name == kind).flat_map(|(_, keys)| *keys) {
        match data.get(key) {
            None => errors.required(&path.key(key), ""),
            Some("") if *key == SSH_KEY => errors.required(&path.key(key), ""),
            Some(text) if matches!(*key, DOCKER_CFG | DOCKER_CONFIG_JSON) => {
                let text = STANDARD.decode(text).unwrap_or_default();
                if let Err(error) = json::check_object(&String::from_utf8_lossy(&text)) {
                    errors.invalid(&path.key(key), "<secret contents redacted>", error.to_string());
                }
            }
            Some(_) => {}
        }
    }
    if kind == "kubernetes.io/basic-auth" && BASIC_AUTH_KEYS.iter().all(|key| !data.contains_key(key)) {
        for key in BASIC_AUTH_KEYS {
            errors.required(&path.key(key), "");
        }
    }
    if kind == "kubernetes.io/service-account-token"
        && secret.annotation("kubernetes.io/service-account.name").unwrap_or("").is_empty()
    {
        let path = root.field("metadata");
        errors.required(&path.field("annotations").key("kubernetes.io/service-account.name"), "");
    }
}

/// No server could use a certificate or key that is none; Go's words.
fn warnings(secret: &Object, warnings: &mut Warnings) {
    let secret = Secret::of(secret);
    let is_pem = |key: &str| {
        let text = secret.data().get(key).unwrap_or_default();
        !pem::blocks(&String::from_utf8_lossy(&STANDARD.decode(text).unwrap_or_default())).is_empty()
    };
    let parts = [("tls.crt", "certificate"), ("tls.key", "key")];
    let bad = parts.into_iter().find(|(key, _)| secret.type_() == "kubernetes.io/tls" && !is_pem(key));
    if let Some((_, part)) = bad {
        warnings.say(format!("tls: failed to find any PEM data in {part} input"));
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    immutable::check_text(Secret::of(new).type_(), Secret::of(old).type_(), &Path::Root.field("type"), errors);
    check_frozen(new, old, errors);
}
