//! Gives the store this master's zone: that of `--zone`, or else the label of the Node with its name.
//!
//! The label is read from the local replica, since the voters are planned before the API is ready.

use std::time::Duration;

use anyhow::Result;
use apimachinery::stored::StoredObject;
use kontiki_host::flags::ZONE_LABEL;
use kontiki_pki::records::NODE_OBJECTS;
use store::{Error, Store, WatchRange};

const RETRY: Duration = Duration::from_secs(1);

/// Follows the label until the store stops, unless there is a flag.
pub(crate) async fn run(store: Store, name: String, flag: Option<String>) -> Result<()> {
    if let Some(zone) = flag {
        store.set_zone(&zone);
        return Ok(());
    }

    let key = format!("{NODE_OBJECTS}{name}");
    let watch = || store.watch(WatchRange { key: key.clone().into(), ..WatchRange::default() });
    let mut changes = watch();
    loop {
        let row = store.view().get(key.as_bytes());
        let node = row.and_then(|row| StoredObject::parse(&row.value, row.mod_revision, &[]).ok());
        store.set_zone(node.as_ref().and_then(|node| node.header().label(ZONE_LABEL)).unwrap_or_default());

        match changes.next().await {
            Ok(_) => {}
            Err(Error::Stopped) => return Ok(()),
            Err(_) => {
                store::polls::wait(RETRY).await;
                changes = watch();
            }
        }
    }
}
