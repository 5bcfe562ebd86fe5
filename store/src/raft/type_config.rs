//! The openraft type configuration.

use std::fmt;

use bytes::Bytes;
use prost::Message;
use proto::raftpb::CommandResponse;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::command::FIRST_FEATURE_LEVEL;

/// An encoded `Command`, passed through untouched from the proposer to every log.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Payload(pub(crate) Bytes);

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// What applying an entry gave; empty for entries that carry no command.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Answer(pub(crate) CommandResponse);

impl Serialize for Answer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.encode_to_vec())
    }
}

impl<'de> Deserialize<'de> for Answer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        CommandResponse::decode(bytes).map(Self).map_err(serde::de::Error::custom)
    }
}

/// How a member is called and reached; part of the membership in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberInfo {
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
    pub(crate) client_urls: Vec<String>,
    /// The member whose place it takes, because it was that one before its data was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replaces: Option<u64>,
    /// Absent at the first level, whose members neither write nor keep it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) feature_level: Option<u32>,
    /// See [`crate::Member::tie_breaker`]. It never changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) tie_breaker: bool,
}

impl MemberInfo {
    pub(crate) fn feature_level(&self) -> u32 {
        self.feature_level.unwrap_or(FIRST_FEATURE_LEVEL)
    }

    /// This record with another one's name and URLs, which are all that a member may change about itself.
    pub(crate) fn with_address_of(self, Self { name, peer_urls, client_urls, .. }: Self) -> Self {
        Self { name, peer_urls, client_urls, ..self }
    }

    pub(crate) fn at_feature_level(self, level: u32) -> Self {
        Self { feature_level: (level > FIRST_FEATURE_LEVEL).then_some(level), ..self }
    }
}

openraft::declare_raft_types!(
    /// The types of the store's Raft group.
    pub(crate) Types:
        D = Payload,
        R = Answer,
        NodeId = u64,
        Node = MemberInfo,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = super::runtime::Runtime,
);

pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type EntryPayload = openraft::alias::PayloadOf<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
