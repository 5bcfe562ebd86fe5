//! What a master does about masters and agents that are too old to work with it (docs/decisions/0086).

use std::path::Path;

use anyhow::{Result, ensure};
use apimachinery::{codec::json, stored};
use kontiki_access::objects;
use kontiki_host::release;
use kontiki_pki::{keys::Keys, records};
use kontiki_upgrade::old_masters;
use store::{View, mvccpb::KeyValue};

/// Fails if this release has not run in `dir` yet, and another master runs one that is too old. The store is not opened.
pub(crate) async fn check_masters(dir: &Path) -> Result<()> {
    if !release::is_first_start(dir) || crate::rejoin::other_apis(dir).is_empty() {
        return Ok(());
    }

    // The start itself reports damaged keys.
    let access = Keys::open(&dir.join("pki")).and_then(|keys| super::access_to_peers(dir, &keys));
    let Ok(access) = access else { return Ok(()) };
    old_masters::refuse(&access).await
}

/// At the first start of this release, logs the nodes that still have to be upgraded. Later starts skip [`check_masters`].
pub(crate) fn finish_first_start(dir: &Path, view: &View) {
    if !release::is_first_start(dir) {
        return;
    }
    if let Err(error) = check_nodes(view) {
        tracing::warn!("{error:#}");
    }
    release::record_start(dir);
}

/// Fails with the names of the Ready nodes whose agents are too old.
pub(super) fn check_nodes(view: &View) -> Result<()> {
    let rows = records::rows(view, records::NODE_OBJECTS)?;
    let old: Vec<String> = rows.iter().filter_map(old_node).collect();
    ensure!(
        old.is_empty(),
        "the agents of some nodes are too old to work with this version: upgrade them by hand. They are {}",
        old.join(", ")
    );
    Ok(())
}

/// The node's name and release, if it is Ready and its agent is unsupported.
fn old_node(row: &KeyValue) -> Option<String> {
    let object = json::to_value(&stored::text(&row.value).ok()?).ok()?;
    let node = objects::node(&object);
    let running = release::of(&node.version);
    let is_old = node.ready && !node.simulated && release::is_unsupported(running);
    is_old.then(|| format!("{} ({})", node.name, running.escape_debug()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_ready_node_with_an_unsupported_agent_is_named() {
        let named = |version: &str, ready: &str| {
            let conditions = json!([{"type": "Ready", "status": ready}]);
            let status = json!({"nodeInfo": {"kubeletVersion": version}, "conditions": conditions});
            let node = json!({"metadata": {"name": "w1"}, "status": status});
            old_node(&KeyValue { value: format!("J{node}").into(), ..KeyValue::default() })
        };
        assert_eq!(named("v1.37.0+kontiki.0.4.0", "True").as_deref(), Some("w1 (0.4.0)"));
        assert_eq!(named("v1.37.0+kontiki.0.4.0", "Unknown"), None);
        assert_eq!(named("v1.37.0+kontiki.0.5.0", "True"), None);
        assert_eq!(named("v1.30.0", "True"), None);
    }
}
