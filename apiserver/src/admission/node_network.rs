//! Guards what the network between nodes is built from: the cluster's setting, and each Node's keys and pod CIDRs. Kubernetes has
//! no such plugin.

use api::{
    Node, Object,
    status::{Grouped, Status},
    stored::Part,
    validation::{ErrorType, Errors, Path},
};
use apimachinery::{
    cidr::Cidr,
    node_network::{CONFIG_MAP, NAMESPACE, PublicKey, RECORD, Record, Setting},
};
use serde_json::Value;

use super::Change;
use crate::{
    error::{Error, Result},
    registry::storage::cannot_read,
};

/// So many characters of a key's text do not depend on its last byte.
const KEY_PREFIX_LENGTH: usize = 40;

pub(super) async fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    match (change.kind.group, change.kind.plural) {
        ("", "configmaps") if change.namespace == NAMESPACE && object.name() == CONFIG_MAP => setting(change, object),
        // The status subresource changes annotations too.
        ("", "nodes") => keys(change, object).await,
        _ => Ok(()),
    }
}

fn setting(change: &Change<'_>, map: &Object) -> Result<()> {
    // What is stored already stops no other change.
    let is_same = |old: &Object| ["data", "binaryData", "immutable"].iter().all(|path| old.at(path) == map.at(path));
    if change.old.is_some_and(is_same) {
        return Ok(());
    }
    let mut errors = Errors::default();
    let data = map.at("data").and_then(Node::as_map).into_iter().flat_map(|data| data.iter());
    if let Err(why) = Setting::parse(data.map(|(key, value)| (key, value.as_str().unwrap_or_default()))) {
        errors.push(ErrorType::Invalid, &Path::Root.field("data"), None, why);
    }
    if map.at("binaryData").and_then(Node::as_map).is_some_and(|data| !data.is_empty()) {
        errors.forbidden(&Path::Root.field("binaryData"), "nodes do not read it: put the settings in data");
    }
    if map.body.bool_at("immutable") == Some(true) {
        errors.forbidden(&Path::Root.field("immutable"), "keys could no longer be rotated: remove this field");
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(change.kind.grouped_kind(), map.name(), &errors).into())
}

/// WireGuard tells peers apart by their keys, so a copy of a key would take its owner's place.
async fn keys(change: &Change<'_>, node: &Object) -> Result<()> {
    let former = change.old.and_then(|old| old.annotation(RECORD));
    let Some(text) = node.annotation(RECORD).filter(|text| former != Some(*text)) else { return Ok(()) };
    let record = read_record(text).map_err(|why| {
        let mut errors = Errors::default();
        let why = format!("{why}: remove the annotation, which the node's agent writes");
        errors.push(ErrorType::Invalid, &Path::Root.field("metadata.annotations").key(RECORD), None, why);
        Status::invalid(change.kind.grouped_kind(), node.name(), &errors)
    })?;
    let added: Vec<PublicKey> = record.keys.iter().map(|key| key.public).filter(|key| !has_key(former, *key)).collect();
    if added.is_empty() {
        return Ok(());
    }
    // A key that has just been published through another master counts.
    change.storage.barrier().await?;
    for key in added {
        let owns = |annotations: &Value| has_key(annotations[RECORD].as_str(), key);
        if let Some(owner) = find_other(change, node, &key.to_string()[..KEY_PREFIX_LENGTH], Part::Annotations, owns)? {
            let fix = "each node needs its own, so do not copy an agent's directory or a Node's annotations";
            return Err(refuse(node, &format!("the WireGuard key {key} belongs to node \"{owner}\": {fix}")));
        }
    }
    Ok(())
}

fn read_record(text: &str) -> std::result::Result<Record, String> {
    let record = Record::parse(text)?;
    // A search of the stored text must find every key.
    if record.keys.iter().any(|key| !text.contains(&key.public.to_string())) {
        return Err("a key is written with escapes".to_owned());
    }
    Ok(record)
}

/// X25519 ignores the top bit of a key's last byte.
fn has_key(record: Option<&str>, key: PublicKey) -> bool {
    let is_same = |other: PublicKey| other.0[..31] == key.0[..31] && (other.0[31] & 0x7f) == (key.0[31] & 0x7f);
    let record = record.and_then(|text| Record::parse(text).ok());
    record.is_some_and(|record| record.keys.iter().any(|other| is_same(other.public)))
}

/// A node with a part of another's range would get that traffic. Equal ranges are refused for everybody, by the allocator.
///
/// This runs before validation, so that the owner is named also to a node that has a range already.
pub(super) async fn pod_cidrs(change: &Change<'_>, node: &Object) -> Result<()> {
    if !change.is("", "nodes") || change.user.node_name().is_none() {
        return Ok(());
    }
    let ranges = node.body.items_at("spec.podCIDRs");
    let is_same = |old: &Object| old.body.items_at("spec.podCIDRs") == ranges;
    if ranges.is_empty() || change.old.is_some_and(is_same) {
        return Ok(());
    }
    change.storage.barrier().await?;
    let fix = "leave spec.podCIDRs empty, and the masters assign a free one";
    // Validation refuses more than two.
    for range in ranges.iter().take(2).filter_map(|range| range.as_str()?.parse::<Cidr>().ok()) {
        let overlaps = |spec: &Value| {
            let mut texts = spec["podCIDRs"].as_array().into_iter().flatten().filter_map(Value::as_str);
            texts.any(|text| text.parse::<Cidr>().is_ok_and(|theirs| theirs.overlaps(range)))
        };
        if let Some(owner) = find_other(change, node, "\"podCIDRs\"", Part::Spec, overlaps)? {
            return Err(refuse(node, &format!("the pod CIDR {range} overlaps that of node \"{owner}\": {fix}")));
        }
        // Other nodes would route it to this one, and with encryption drop its packets on their own links.
        let pods = &change.options.pod_cidrs;
        if !pods.is_empty() && !pods.iter().any(|all| all.strictly_contains(range)) {
            return Err(refuse(node, &format!("the pod CIDR {range} is not a part of the cluster's range: {fix}")));
        }
    }
    Ok(())
}

/// The name of another Node whose `part` passes the test. Only those whose JSON contains `text` are decoded.
fn find_other(
    change: &Change<'_>,
    node: &Object,
    text: &str,
    part: Part,
    test: impl Fn(&Value) -> bool,
) -> Result<Option<String>> {
    for other in change.storage.lookup_containing("", "nodes", "", text)? {
        let name: &str = &other.header().name;
        let value = api::json::to_value(other.part(part)).map_err(|error| cannot_read(name, &error))?;
        if name != node.name() && test(&value) {
            return Ok(Some(name.to_owned()));
        }
    }
    Ok(None)
}

fn refuse(node: &Object, why: &str) -> Error {
    Status::forbidden(Grouped::new("", "nodes"), node.name(), why).into()
}
