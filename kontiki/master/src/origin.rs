//! Whether this cluster is a restored copy, which must leave the backups and the nodes of its original alone (docs/decisions/0113, 0163).
//!
//! The restore itself puts the row into the state, so no master of the copy ever runs without it. A cluster without the row is no copy.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use kontiki_access::backup_record::{MASTERS, Record};
use kontiki_api::revocation::{self, Certificate};
use kontiki_backup::{
    location::{Location, PermanentError},
    name::Entry,
};
use kontiki_pki::{identity::Settings, records};
use serde::{Deserialize, Serialize};
use store::{Store, View};

const ROW: &str = "/kontiki/backups/origin";
const FORMAT: u32 = 18;

/// What a copy was restored from. It is empty for a cluster that has taken over.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Origin {
    format: u32,
    /// The IDs of the clusters that may still be running, in hexadecimal.
    clusters: BTreeSet<String>,
    /// Their `--backup-to`.
    locations: BTreeSet<String>,
    /// The IDs of their nodes' keys (format 31). A copy that an earlier release has restored lacks them, and serves those nodes.
    #[serde(default, rename = "nodeKeys", skip_serializing_if = "Option::is_none")]
    node_keys: Option<BTreeSet<String>>,
}

/// A cluster's ID as backups record it.
pub(crate) fn id_text(cluster: u64) -> String {
    format!("{cluster:016x}")
}

/// The key and the value of the row that a restore adds to the saved state. `settings` are those of the new cluster.
pub fn origin_row(saved: &View, settings: &Settings, takes_over: bool) -> Result<(&'static str, Vec<u8>)> {
    let mut origin = Origin::default();
    if !takes_over {
        origin = Origin::of(saved)?;
        origin.clusters.extend(settings.predecessors.iter().copied().map(id_text));
        let rows = records::rows(saved, MASTERS)?;
        let records = rows.iter().filter_map(|row| serde_json::from_slice::<Record>(&row.value).ok());
        origin.locations.extend(records.filter_map(|record| Some(record.remote?.location)));

        let nodes = records::rows(saved, revocation::NODES)?;
        let keys = nodes.iter().filter_map(|row| revocation::Record::decode(&row.value)).flat_map(|node| node.keys);
        origin.node_keys.get_or_insert_default().extend(keys);
    }
    Ok((ROW, origin.encode()?))
}

/// Whether this cluster is a copy, and the certificate is that of a node which has not joined it.
///
/// A copy has the original's CA, so such a node would obey it, and erase the volumes that are deleted there.
pub(crate) fn is_node_of_original(view: &View, certificate: &Certificate) -> bool {
    if certificate.node().is_none() {
        return false;
    }
    let Ok(Origin { node_keys: Some(keys), .. }) = Origin::of(view) else { return false };

    // A node that has joined the original after the backup has no row here.
    let is_known = view.get(revocation::name_row(&certificate.name).as_bytes()).is_some();
    keys.contains(&certificate.key) || !is_known
}

impl Origin {
    pub(crate) fn of(view: &View) -> Result<Self> {
        view.get(ROW.as_bytes()).map_or_else(|| Ok(Self::default()), |row| Self::decode(&row.value))
    }

    fn decode(json: &[u8]) -> Result<Self> {
        let known = serde_json::from_slice::<Self>(json).ok().filter(|origin| origin.format == FORMAT);
        known.with_context(|| format!("{ROW} in the store has an unknown format; upgrade kontiki"))
    }

    fn encode(self) -> Result<Vec<u8>> {
        Ok(serde_json::to_vec(&Self { format: FORMAT, ..self })?)
    }

    pub(crate) fn is_copy(&self) -> bool {
        !self.clusters.is_empty()
    }

    /// Fails if the location is the original's. The backups in it tell that too, since one place can have several names.
    pub(crate) fn check(&self, location: &Location, entries: &[Entry]) -> Result<()> {
        let is_theirs = self.locations.contains(&location.to_string())
            || entries.iter().any(|entry| self.clusters.contains(&id_text(entry.name.cluster_id)));
        ensure!(
            !is_theirs,
            PermanentError::new(format!(
                "this cluster is a restored copy, so it only reads {location}; if the original is gone for good, run \
                 `kontiki backup take-over`, or else give the copy a --backup-to of its own"
            ))
        );
        Ok(())
    }

    /// The clusters whose place this one has taken.
    pub(crate) fn succeeded(&self, settings: &Settings) -> Vec<String> {
        settings.predecessors.iter().copied().map(id_text).filter(|id| !self.clusters.contains(id)).collect()
    }

    /// Makes the cluster the successor of its original, and returns whether it was a copy.
    pub(crate) async fn take_over(store: &Store) -> Result<bool> {
        store.read_index().await?;
        let is_copy = Self::of(&store.view())?.is_copy();
        if is_copy {
            records::write(store, vec![records::put(ROW, Self::default().encode()?)]).await?;
            tracing::info!(
                "this cluster has taken over the backups and the nodes of the one that it was restored from"
            );
        }
        Ok(is_copy)
    }
}

#[cfg(test)]
mod tests {
    use kontiki_backup::name::Name;
    use kontiki_pki::identity::Master;
    use testing::fixtures::{Release, assert_kept};

    use super::*;

    #[test]
    fn a_released_copy_stays_a_copy() {
        for release in Release::WITH_FORMATS_TO_20 {
            let row = release.json("origin.json");
            let origin = Origin::decode(row.to_string().as_bytes()).unwrap();
            assert!(origin.is_copy());
            assert_kept(&row, &serde_json::json!(origin));
        }
    }

    #[test]
    fn a_copy_of_format_31_knows_the_originals_nodes() {
        let row = include_bytes!("../../../testing/fixtures/format-31/origin.json");
        let origin = Origin::decode(row).unwrap();
        assert_eq!(origin.node_keys, Some(["key-of-w1".to_owned()].into()));
        assert_eq!(origin.encode().unwrap(), row.trim_ascii_end());
    }

    #[test]
    fn a_copy_of_format_18_knows_the_originals_location_by_its_name_or_its_backups() {
        let origin = Origin::decode(include_bytes!("../../../testing/fixtures/format-18/origin.json")).unwrap();
        let may_write = |location: &str, cluster: u64| {
            let entry = Entry { name: Name::new(jiff::Timestamp::UNIX_EPOCH, cluster, "m1"), bytes: 1 };
            origin.check(&location.parse().unwrap(), &[entry]).is_ok()
        };
        assert!(!may_write("/mnt/production", 2) && !may_write("/mnt/alias", 1) && may_write("/mnt/own", 2));
        // The copy has been recovered from the loss of its quorum since.
        let settings = Settings { predecessors: vec![1, 2], ..Master::sample().settings };
        assert_eq!(origin.succeeded(&settings), ["0000000000000002"]);
        assert_eq!(Origin::default().succeeded(&settings).len(), 2);
        assert!(Origin::decode(br#"{"format": 99, "clusters": [], "locations": []}"#).is_err());
    }
}
