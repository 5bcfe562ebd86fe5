//! openraft's own suite over our log and our state machine, and the forms of its types that we promise.

mod follower;
mod leader;

use std::collections::BTreeMap;

use openraft::{
    Membership, StorageError,
    raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse},
    testing::log::StoreBuilder,
};
use serde::{Serialize, de::DeserializeOwned};
use tempfile::TempDir;

use super::{
    codec::VoteMessage,
    log_storage::LogStorage,
    network::SnapshotHeader,
    state_machine::Machine,
    type_config::{LogId, MemberInfo, SnapshotMeta, StoredMembership, Types, Vote},
};
use crate::{
    config::{Limits, Owner},
    env::{Env, Threads},
    storage::{persistence::Persistence, wal::Wal},
};

struct Builder(Threads);

impl StoreBuilder<Types, LogStorage, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStorage, Machine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let owner = Owner { cluster_id: 1, member_id: 1 };
        let options = Limits { segment_bytes_first: 64 << 10, ..Limits::default() }.into();
        let env = Env { threads: self.0, ..Env::unreachable() };
        let wal = Wal::open(&env, &dir.path().join("wal"), owner, options).unwrap();
        let (state, persistence) = Persistence::open(env.clone(), dir.path(), owner).unwrap();
        let machine = Machine::new(state, persistence.into());
        Ok((dir, LogStorage::new(wal), machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_storage_suite_of_openraft_passes() {
    openraft::testing::log::Suite::test_all(Builder(Threads::System)).await.unwrap();
}

/// Asserts that a value is written as this JSON, and that the JSON is read as the value.
#[track_caller]
fn assert_json<T: Serialize + DeserializeOwned>(value: &T, json: &str) {
    assert_eq!(serde_json::to_string(value).unwrap(), json);
    assert_eq!(serde_json::to_string(&serde_json::from_str::<T>(json).unwrap()).unwrap(), json);
}

/// These are openraft's serde forms, which the first release writes to disk and sends to its peers. If an upgrade of openraft changes
/// one, convert to and from the form here.
#[test]
fn json_on_disk_and_between_members_keeps_its_released_form() {
    const VOTE: &str = r#"{"leader_id":{"term":3,"voted_for":1},"committed":true}"#;
    const LAST: &str = r#"{"leader_id":3,"index":9}"#;
    let (vote, last) = (Vote::new_committed(3, 1), Some(LogId::new_term_index(3, 9)));

    let request = VoteRequest::<Types> { vote, last_log_id: last, leadership_transfer_from: Some(vote) };
    assert_eq!(VoteMessage::from(request.clone()).into_request(Some(vote)), request);
    assert_json(
        &VoteMessage::from(request),
        &format!(r#"{{"vote":{VOTE},"last_log_id":{LAST},"leadership_transfer":true}}"#),
    );
    let response = VoteResponse::<Types>::new(vote, last, true);
    assert_json(&response, &format!(r#"{{"vote":{VOTE},"vote_granted":true,"last_log_id":{LAST}}}"#));
    let transfer = TransferLeaderRequest::<Types>::new(vote, 2, last);
    assert_json(&transfer, &format!(r#"{{"from_leader":{VOTE},"to_node_id":2,"last_log_id":{LAST}}}"#));
    assert_json::<TransferLeaderResponse<Types>>(&Ok(()), r#"{"Ok":null}"#);
    assert_json(&SnapshotResponse::<Types>::new(vote), &format!(r#"{{"vote":{VOTE}}}"#));

    let first = MemberInfo { name: "a".into(), peer_urls: vec!["p".into()], ..MemberInfo::default() };
    let second = MemberInfo { name: "b".into(), replaces: Some(7), ..MemberInfo::default() }.at_feature_level(1);
    let membership = Membership::new(vec![[1].into(), [2].into()], BTreeMap::from([(1, first), (2, second)])).unwrap();
    let membership_json = concat!(
        r#"{"configs":[[1],[2]],"nodes":{"1":{"name":"a","peer_urls":["p"],"client_urls":[]},"#,
        r#""2":{"name":"b","peer_urls":[],"client_urls":[],"replaces":7}}}"#
    );
    assert_json(&membership, membership_json);
    let last_membership = StoredMembership::new(last, membership);
    let stored_json = format!(r#"{{"log_id":{LAST},"membership":{membership_json}}}"#);
    assert_json(&last_membership, &stored_json);
    let header = SnapshotHeader { vote, meta: SnapshotMeta { last_log_id: last, last_membership }, first: 4 };
    let meta_json = format!(r#"{{"last_log_id":{LAST},"last_membership":{stored_json},"snapshot_id":""}}"#);
    assert_json(&header, &format!(r#"{{"vote":{VOTE},"meta":{meta_json},"first":4}}"#));
}
