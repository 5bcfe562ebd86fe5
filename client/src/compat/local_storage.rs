//! The two annotations of a Node in which agents up to 0.2.0 report their pool and learn what to delete.
//!
//! Every agent uses them until the upgrade is committed. Afterwards, a [`NodeStorageStatus`] has the same content.

use std::collections::{BTreeMap, BTreeSet};

pub use kontiki_api::local_storage::*;
pub use kontiki_api::node_storage::Outcome;
use kontiki_api::{build, node_storage::NodeStorageStatus};
use serde::{Deserialize, Serialize};

/// The Node annotation that holds the agent's [`Report`], as JSON.
pub const REPORT: &str = "local.kontiki.io/report";
/// The Node annotation that lists the handles of the volumes to delete, separated by commas.
pub const DELETE: &str = "local.kontiki.io/delete";

/// The state of a node's local storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The random ID of the directory that holds the volumes. A node that has lost its disk reports another one.
    pub pool: String,
    /// The bytes that new images may take without causing disk pressure.
    pub available: u64,
    /// Why this node cannot have images, if it cannot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
    /// The size of each image by its handle. These no longer count in `available`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, u64>,
    /// The handles in [`DELETE`] whose data is gone.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted: BTreeSet<String>,
    /// The volumes and snapshots whose data is in the pool, by handle.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stored: BTreeMap<String, Stored>,
    /// Whether the agent carries out tasks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub takes_tasks: bool,
    /// The engines of shared volumes whose programs the node has.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub engines: BTreeSet<String>,
    /// How its tasks have ended, by their keys.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub outcomes: BTreeMap<String, Outcome>,
}

/// The handles in a [`DELETE`] annotation.
pub fn handles(annotation: &str) -> BTreeSet<&str> {
    annotation.split(',').filter(|handle| !handle.is_empty()).collect()
}

impl From<Report> for NodeStorageStatus {
    fn from(report: Report) -> Self {
        let Report { pool, available, unavailable, images, deleted, stored, takes_tasks, engines, outcomes } = report;
        build!(Self { pool, available, unavailable, images, deleted, stored, takes_tasks, engines, outcomes })
    }
}

impl From<NodeStorageStatus> for Report {
    fn from(status: NodeStorageStatus) -> Self {
        let NodeStorageStatus {
            pool,
            available,
            unavailable,
            images,
            deleted,
            stored,
            takes_tasks,
            engines,
            outcomes,
            ..
        } = status;
        Self { pool, available, unavailable, images, deleted, stored, takes_tasks, engines, outcomes }
    }
}

/// The status that a [`REPORT`] annotation stands for.
pub fn status_in(annotation: &str) -> Option<NodeStorageStatus> {
    serde_json::from_str::<Report>(annotation).ok().map(Into::into)
}
