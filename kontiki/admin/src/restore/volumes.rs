//! What a restore of the cluster means for its volumes.

use apimachinery::{
    codec::json::to_value,
    stored::FORMAT_JSON,
    view::{
        View as _,
        core::v1::{Node, NodeMut},
    },
};
use client::storage::RESTORED;
use kontiki_api::repository::{STATE, State};
use kontiki_backup::location::{Storage, VOLUMES};
use kontiki_host::text::align;
use kontiki_pki::records::NODE_OBJECTS;
use serde_json::Value;
use store::{View, mvccpb::KeyValue};

use crate::volume_objects::{Volume, annotation, claim_of, is_local, node_of};

const VOLUME_OBJECTS: &[u8] = b"/registry/persistentvolumes/";

fn object(row: &KeyValue) -> Option<Value> {
    to_value(row.value.strip_prefix(&[FORMAT_JSON])?).ok()
}

/// A Node's row without its attached volumes. Another node may have got one since, so the attach controller must list them again.
pub(super) fn without_attached(row: &KeyValue) -> Option<Vec<u8>> {
    super::rows::edit(row, NODE_OBJECTS, Node::TYPE, |node| detach(Node::edit(node)))
}

/// `None` if it has no attached volumes.
fn detach(mut node: NodeMut<'_>) -> Option<()> {
    node.view().status().volumes_attached().present()?;
    node.status().volumes_attached().unset();
    node.metadata().annotations().insert(RESTORED, "true");
    Some(())
}

/// `None` if the cluster has no local volume with a claim.
pub(super) async fn describe(view: &View, mut storage: Option<&Storage>) -> Option<String> {
    let mut rows = vec![["CLAIM", "NODE", "LAST BACKUP"].map(str::to_owned).to_vec()];
    for volume in view.prefix(VOLUME_OBJECTS, b"", usize::MAX, 0).ok()?.kvs.iter().filter_map(object) {
        let volume = Volume::of(&volume);
        let repository = claim_of(volume);
        if !is_local(volume) || volume.status().phase() != "Bound" || !repository.is_valid() {
            continue;
        }
        let mut last = State::parse(annotation(volume, STATE)).backups.last().map(|it| it.time);
        if let Some(location) = storage {
            match location.files(&format!("{VOLUMES}/{repository}/snapshots")).await {
                Ok(files) => last = last.max(files.iter().map(|file| file.modified).max()),
                Err(_) => storage = None,
            }
        }
        let absent = if storage.is_some() { "none" } else { "none recorded" };
        let last = last.map_or_else(|| absent.to_owned(), |time| format!("{time:.0}"));
        rows.push(vec![repository.to_string(), node_of(volume).to_owned(), last]);
    }
    (rows.len() > 1).then(|| {
        format!(
            "Each local volume comes back with its node's disk. For those of lost nodes, --replace-nodes or \
             `kontiki volume restore --lost` brings back the last backup:\n{}",
            align(&rows).trim_end()
        )
    })
}

#[cfg(test)]
mod tests {
    use apimachinery::codec::json::VALUE_DEPTH;

    use super::*;

    fn revise(key: &str, json: &str) -> Option<String> {
        let value = [&[FORMAT_JSON][..], json.as_bytes()].concat().into();
        let revised = without_attached(&KeyValue { key: key.to_owned().into(), value, ..KeyValue::default() })?;
        String::from_utf8(revised[1..].to_vec()).ok()
    }

    #[test]
    fn a_node_keeps_what_is_unknown_too_deep_or_too_large() {
        let key = format!("{NODE_OBJECTS}w1");
        let managed = |fields: &str| format!(r#""managedFields":[{{"fieldsV1":{fields}}}]"#);
        let deep = r#"{"a":"#.repeat(VALUE_DEPTH) + "1" + &"}".repeat(VALUE_DEPTH);
        for odd in [r#""unknown":1"#.to_owned(), managed(&deep), managed(r#"{"a":1e999}"#)] {
            let node = format!(r#"{{"metadata":{{{odd}}},"status":{{"volumesAttached":[{{"name":"a"}}]}}}}"#);
            let revised = revise(&key, &node).unwrap();
            assert!(revised.contains(&odd), "{revised}");
            assert!(revised.contains(RESTORED) && !revised.contains("volumesAttached"), "{revised}");
        }
        assert_eq!(revise(&key, "{"), None);
    }

    #[test]
    fn only_a_node_with_attached_volumes_is_changed() {
        let (node, attached) =
            (format!("{NODE_OBJECTS}w1"), r#"{"metadata": {}, "status": {"volumesAttached": [{}]}}"#);
        assert_eq!(
            revise(&node, attached).unwrap(),
            r#"{"metadata":{"annotations":{"kontiki.io/restored":"true"}},"status":{}}"#
        );
        assert_eq!((revise(&node, r#"{"status": {}}"#), revise("/registry/pods/a/b", attached)), (None, None));
    }
}
