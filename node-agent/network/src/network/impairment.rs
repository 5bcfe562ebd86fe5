//! The verdicts of [`crate::reachability`] on nodes that respond, but lose packets.

use serde::{Deserialize, Serialize};

/// What is wrong with the path to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Symptom {
    /// Packets of any size are lost, or the link flaps.
    Loss,
    /// Small packets arrive, and those that fill the pods' MTU do not.
    LargePackets,
}

/// A node whose endpoints this one uses only if there are no better ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ImpairedPeer {
    /// Its name.
    pub node: String,
    /// Why it is avoided.
    pub symptom: Symptom,
    /// The share of recent probes without a reply. With [`Symptom::LargePackets`], that of the large probes.
    pub loss_percent: u8,
}
