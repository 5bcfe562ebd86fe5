//! The data directory and the backup that each released program wrote (testing/fixtures) open with their whole content.

use std::{collections::BTreeMap, fs, path::Path};

use bytes::Bytes;
use prost::Message as _;
use serde_json::Value;
use store::{
    Config, Error, Owner, Start, View, checkpoint,
    env::RealDisk,
    etcdserverpb::{RangeRequest, RangeResponse},
    restore,
};
use tempfile::TempDir;
use testing::fixtures::Release;

use crate::cluster::{Cluster, begin, get, put};

struct Fixture {
    release: Release,
    dir: TempDir,
    owner: Owner,
    /// All keys, as the released program listed them at each revision from its compaction on.
    expected: BTreeMap<i64, RangeResponse>,
}

fn everything_at(revision: i64) -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..RangeRequest::default() }
}

impl Fixture {
    fn unpack(release: Release) -> Self {
        eprintln!("{release:?}");
        let dir = tempfile::tempdir().unwrap();
        release.unpack_master(dir.path());
        let master: Value = serde_json::from_slice(&fs::read(dir.path().join("master/master.json")).unwrap()).unwrap();
        let id = |value: &Value| value.as_u64().unwrap();
        let owner = Owner { cluster_id: id(&master["settings"]["cluster_id"]), member_id: id(&master["member_id"]) };
        let read = |path: &Path| {
            let revision = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
            (revision, RangeResponse::decode(Bytes::from(fs::read(path).unwrap())).unwrap())
        };
        let expected = fs::read_dir(dir.path().join("expected")).unwrap().map(|file| read(&file.unwrap().path()));
        Self { expected: expected.collect(), release, owner, dir }
    }

    fn last_revision(&self) -> i64 {
        *self.expected.last_key_value().unwrap().0
    }

    /// Compares every key, value, version and lease ID at every revision up to the view's, and the leases' TTLs and keys.
    fn assert_holds(&self, view: &View, leases: &[(&'static str, i64)]) {
        let compacted = *self.expected.first_key_value().unwrap().0;
        assert!(view.revision() > compacted);
        for (revision, expected) in self.expected.range(..=view.revision()) {
            assert!(expected.kvs.len() > 200, "the fixture holds a whole cluster");
            assert!(view.range(&everything_at(*revision)).unwrap().kvs == expected.kvs, "revision {revision} differs");
        }
        let before = view.range(&everything_at(compacted - 1));
        assert_eq!(before.unwrap_err(), Error::Compacted { compact_revision: compacted });
        for (key, ttl) in leases {
            let id = view.get(key.as_bytes()).unwrap().lease;
            assert_eq!((view.lease(id).unwrap().ttl, view.lease_keys(id)), (*ttl, vec![Bytes::from(*key)]));
        }
    }

    /// Starts a member in the data directory, and checks it after a new write.
    async fn assert_starts(&self) {
        let cluster = Cluster::new();
        let Owner { cluster_id, member_id } = self.owner;
        let config = Config {
            dir: self.dir.path().join("master/data"),
            cluster_id,
            name: "m1".into(),
            tls: cluster.authority.issue(&format!("kontiki://{cluster_id:016x}/member/{member_id:016x}")),
            ..cluster.config(member_id, Start::Restart, &self.dir)
        };
        let store = begin(config).await.unwrap();
        assert!(put(&store, "/after", "the upgrade").await.unwrap() > self.last_revision());
        let leases = [("/fixture/leased/checkpoint", 86_400), ("/fixture/leased/log", 172_800)];
        self.assert_holds(&store.view(), &leases);
        assert!(store.view().leases().iter().all(|lease| lease.ttl != 3600), "the revoked lease is gone");
        assert_eq!(get(&store, "/fixture/versions").await.unwrap().as_deref(), Some("four"));
        let members: Vec<_> = store.members().into_iter().map(|member| (member.id, member.learner)).collect();
        assert_eq!((members, store.feature_level()), (vec![(member_id, false)], self.release.feature_level()));
        store.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_released_checkpoint_opens_and_the_log_continues_it() {
    for &release in Release::ALL {
        let fixture = Fixture::unpack(release);
        // Opened on its own first: a member would replace an unreadable checkpoint from its log.
        let rows = fixture.dir.path().join("master/data/state");
        let view = checkpoint::open(&RealDisk, &rows, fixture.owner).unwrap().0.view();
        fixture.assert_holds(&view, &[("/fixture/leased/checkpoint", 86_400)]);
        assert!(view.revision() < fixture.last_revision(), "the last writes are only in the log");

        Fixture::unpack(release).assert_starts().await;
    }
}

/// The log also holds the joins, promotions and removals of two other members.
#[tokio::test(flavor = "multi_thread")]
async fn the_released_log_replays_from_its_first_entry() {
    for &release in Release::ALL {
        let fixture = Fixture::unpack(release);
        fs::remove_dir_all(fixture.dir.path().join("master/data/state")).unwrap();
        fixture.assert_starts().await;
    }
}

#[test]
fn the_released_backup_opens() {
    for &release in Release::ALL {
        let fixture = Fixture::unpack(release);
        let (view, contents) = restore::inspect(&fixture.dir.path().join("backup")).unwrap();
        fixture.assert_holds(&view, &[("/fixture/leased/checkpoint", 86_400)]);
        assert_eq!(contents.owner.cluster_id, fixture.owner.cluster_id);
        let mut members: Vec<_> =
            contents.members.iter().map(|it| (&*it.name, &*it.peer_urls[0], it.learner)).collect();
        members.sort_unstable();
        let expected = [
            ("m1", "https://192.0.2.1:2380", false),
            ("m2", "https://192.0.2.1:22380", false),
            ("m3", "https://192.0.2.1:32380", false),
        ];
        assert_eq!(members, expected);
    }
}
