//! Guards what the network between nodes is built from: the cluster's setting, and each Node's keys and pod CIDRs. Kubernetes has
//! no such plugin.

use api::status::Status;
use apimachinery::{
    Object,
    cidr::Cidr,
    stored::{Part, StoredObject},
    validation::{ErrorType, Errors, Path},
    view::{
        View as _,
        core::v1::{ConfigMap, Node, NodeSpec},
    },
};
use kontiki_api::node_network::{CONFIG_MAP, NAMESPACE, PublicKey, RECORD, Record, Setting};

use super::Change;
use crate::{
    error::Result,
    registry::storage::{object_of, part_of},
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

fn setting(change: &Change<'_>, object: &Object) -> Result<()> {
    let map = ConfigMap::of(object);
    // What is stored already stops no other change.
    let is_same = |old: ConfigMap<'_>| {
        old.data() == map.data() && old.binary_data() == map.binary_data() && old.immutable() == map.immutable()
    };
    if change.old.map(ConfigMap::of).is_some_and(is_same) {
        return Ok(());
    }
    let mut errors = Errors::default();
    if let Err(why) = Setting::parse(map.data().iter()) {
        errors.push(ErrorType::Invalid, &Path::Root.field("data"), None, why);
    }
    if !map.binary_data().is_empty() {
        errors.forbidden(&Path::Root.field("binaryData"), "nodes do not read it: put the settings in data");
    }
    if map.immutable() == Some(true) {
        errors.forbidden(&Path::Root.field("immutable"), "keys could no longer be rotated: remove this field");
    }
    change.refuse_invalid(object, &errors)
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
        let owns = |other: &StoredObject| Ok(has_key(object_of(other, Node::TYPE)?.annotation(RECORD), key));
        if let Some(owner) = find_other(change, node, &key.to_string()[..KEY_PREFIX_LENGTH], owns)? {
            let fix = "each node needs its own, so do not copy an agent's directory or a Node's annotations";
            return Err(
                change.forbidden(node.name(), &format!("the WireGuard key {key} belongs to node \"{owner}\": {fix}"))
            );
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
    let ranges = Node::of(node).spec().pod_cidrs();
    if ranges.is_empty() || Node::of(change.old).spec().pod_cidrs() == ranges {
        return Ok(());
    }
    change.storage.barrier().await?;
    let fix = "leave spec.podCIDRs empty, and the masters assign a free one";
    // Validation refuses more than two.
    for range in ranges.iter().take(2).filter_map(|range| range.parse::<Cidr>().ok()) {
        let overlaps = |other: &StoredObject| {
            let spec = part_of(other, Part::Spec, NodeSpec::TYPE)?;
            let mut texts = NodeSpec::of(&spec).pod_cidrs().iter();
            Ok(texts.any(|text| text.parse::<Cidr>().is_ok_and(|theirs| theirs.overlaps(range))))
        };
        if let Some(owner) = find_other(change, node, "\"podCIDRs\"", overlaps)? {
            return Err(change
                .forbidden(node.name(), &format!("the pod CIDR {range} overlaps that of node \"{owner}\": {fix}")));
        }
        // Other nodes would route it to this one, and with encryption drop its packets on their own links.
        let pods = &change.config.admission.pod_cidrs;
        if !pods.is_empty() && !pods.iter().any(|all| all.strictly_contains(range)) {
            return Err(change
                .forbidden(node.name(), &format!("the pod CIDR {range} is not a part of the cluster's range: {fix}")));
        }
    }
    Ok(())
}

/// The name of another Node that passes the test. Only those whose JSON contains `text` are tested.
fn find_other(
    change: &Change<'_>,
    node: &Object,
    text: &str,
    test: impl Fn(&StoredObject) -> Result<bool>,
) -> Result<Option<String>> {
    for other in change.storage.lookup_containing("", "nodes", "", text)? {
        let name: &str = &other.header().name;
        if name != node.name() && test(&other)? {
            return Ok(Some(name.to_owned()));
        }
    }
    Ok(None)
}
