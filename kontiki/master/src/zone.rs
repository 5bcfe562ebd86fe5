//! Gives the store this master's zone: that of `--zone`, or else the label of the Node with its name.

use std::time::Duration;

use anyhow::Result;
use apiserver::ApiServer;
use k8s_openapi::api::core::v1::Node;
use kontiki_host::flags::ZONE_LABEL;
use kontiki_pki::records::NODE_OBJECTS;
use kube::{Api, ResourceExt as _};
use store::Store;

const POLL: Duration = Duration::from_secs(1);

/// Follows the label for as long as the master runs, unless there is a flag.
pub(crate) async fn run(store: Store, api: ApiServer, name: String, flag: Option<String>) -> Result<()> {
    if let Some(zone) = flag {
        store.set_zone(&zone);
        return Ok(());
    }

    let nodes: Api<Node> = Api::all(crate::components::reader(&api));
    let key = format!("{NODE_OBJECTS}{name}");
    let mut known_revision = None;
    loop {
        // The row says cheaply whether the Node has changed.
        let revision = store.view().get(key.as_bytes()).map_or(0, |row| row.mod_revision);
        if known_revision != Some(revision)
            && api.is_ready()
            && let Ok(node) = nodes.get_opt(&name).await
        {
            let label = node.as_ref().and_then(|node| node.labels().get(ZONE_LABEL));
            store.set_zone(label.map_or("", String::as_str));
            known_revision = Some(revision);
        }
        store::polls::wait(POLL).await;
    }
}
