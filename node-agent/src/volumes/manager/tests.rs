//! The order of a plugin's calls, and the records that outlive an agent.

use std::path::Path;

use parking_lot::Mutex;
use serde_json::json;

use super::operations::Placement;
use super::records::Publication;
use super::*;
use crate::volumes::VolumeError;
use crate::volumes::plugin::{Call, Plugin, Published, Staged, VolumeSpec};

/// Logs its calls, with what was on disk at that moment.
struct Recording {
    records_dir: PathBuf,
    calls: Mutex<Vec<String>>,
}

impl Recording {
    fn log(&self, call: &str, spec: &VolumeSpec) -> Call<'static> {
        let records = records::load(&self.records_dir).unwrap();
        let targets: usize = records.values().map(|record| record.publications.len()).sum();
        self.calls.lock().push(format!("{call} {}/{targets}", records.len()));
        match spec.name.as_str() {
            "hangs" => Box::pin(std::future::pending::<Result<(), VolumeError>>()),
            name if name == "unknown" || (name == "forgotten" && call.starts_with("un")) => {
                Box::pin(std::future::ready(Err(VolumeError::Unknown("no such volume".to_owned()))))
            }
            _ => Box::pin(std::future::ready(Ok(()))),
        }
    }
}

impl Plugin for Recording {
    fn name(&self) -> &'static str {
        "example.com/test"
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        Some(format!("{}{:?}", spec.name, spec.inline_in))
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, _pod: &'a Pod) -> Call<'a> {
        self.log("stage", volume.spec)
    }

    fn publish<'a>(&'a self, volume: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        std::fs::create_dir_all(volume.target).unwrap();
        self.log("publish", volume.spec)
    }

    fn unpublish<'a>(&'a self, volume: Published<'a>) -> Call<'a> {
        self.log("unpublish", volume.spec)
    }

    fn unstage<'a>(&'a self, volume: Staged<'a>) -> Call<'a> {
        self.log("unstage", volume.spec)
    }
}

struct Fixture {
    dir: tempfile::TempDir,
    plugin: Arc<Recording>,
    operations: Operations,
}

fn open(dir: &Path, plugin: &Arc<Recording>) -> Operations {
    let directory = Arc::new(KubeletDir::create(dir, None).unwrap());
    Operations::open(plugin.records_dir.clone(), directory, vec![plugin.clone() as Arc<dyn Plugin>]).unwrap()
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let plugin = Arc::new(Recording { records_dir: dir.path().join("records"), calls: Mutex::default() });
        Self { operations: open(dir.path(), &plugin), dir, plugin }
    }

    async fn place(&self, uid: &str, spec: VolumeSpec) -> Placement {
        self.operations.place(Publication { pod_uid: uid.to_owned(), spec, read_only: false }).await.unwrap()
    }

    async fn mount(&self, uid: &str, spec: VolumeSpec) -> Result<(), VolumeError> {
        self.operations.mount(&self.place(uid, spec).await, &Pod::default(), &CancellationToken::new()).await
    }

    async fn release(&self, uid: &str) -> Result<(), VolumeError> {
        for (staging, target) in self.operations.published_for(uid) {
            self.operations.unpublish(&staging, &target).await?;
            self.operations.unstage(&staging).await?;
        }
        Ok(())
    }

    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut *self.plugin.calls.lock())
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        linux::mount_point::unmount_below(self.dir.path()).unwrap();
    }
}

fn spec(name: &str, mode: &str) -> VolumeSpec {
    let source = serde_json::from_value(json!({ "accessModes": [mode] })).unwrap();
    VolumeSpec { name: name.to_owned(), source, ..VolumeSpec::default() }
}

#[tokio::test]
async fn each_call_is_recorded_first_and_undone_by_the_next_agent() {
    let mut fixture = Fixture::new();
    for uid in ["a", "b"] {
        fixture.mount(uid, spec("data", "ReadWriteOnce")).await.unwrap();
    }
    assert_eq!(fixture.calls(), ["stage 1/0", "publish 1/1", "publish 1/2"]);
    fixture.operations = open(fixture.dir.path(), &fixture.plugin);
    for uid in ["a", "b"] {
        fixture.release(uid).await.unwrap();
    }
    assert_eq!(fixture.calls(), ["unpublish 1/2", "unpublish 1/1", "unstage 1/0"]);
    assert!(records::load(&fixture.plugin.records_dir).unwrap().is_empty());
}

#[tokio::test]
async fn a_volume_that_has_grown_is_staged_again_unless_a_pod_has_it() {
    let fixture = Fixture::new();
    let sized = |size: &str| {
        let source = serde_json::from_value(json!({ "capacity": { "storage": size } })).unwrap();
        VolumeSpec { name: "data".to_owned(), source, ..VolumeSpec::default() }
    };
    fixture.mount("a", sized("8Mi")).await.unwrap();
    for (staging, target) in fixture.operations.published_for("a") {
        fixture.operations.unpublish(&staging, &target).await.unwrap();
    }
    fixture.calls();
    fixture.mount("b", sized("16Mi")).await.unwrap();
    assert_eq!(fixture.calls(), ["unstage 1/0", "stage 1/0", "publish 1/1"]);
    fixture.mount("c", sized("32Mi")).await.unwrap();
    assert_eq!(fixture.calls(), ["publish 1/2"]);
}

#[tokio::test]
async fn a_volume_that_hangs_delays_no_other() {
    let fixture = Fixture::new();
    let other = async {
        fixture.operations.subscribe().wait_for(|records| !records.is_empty()).await.unwrap();
        fixture.mount("b", spec("data", "ReadWriteOnce")).await.unwrap();
        fixture.release("b").await.unwrap();
    };
    tokio::select! {
        result = fixture.mount("a", spec("hangs", "ReadWriteOnce")) => panic!("{result:?}"),
        () = other => {}
    }
    assert_eq!(fixture.operations.unpublished().len(), 1, "its staging has to be undone");
}

#[tokio::test]
async fn conflicting_and_late_mounts_make_no_call() {
    let fixture = Fixture::new();
    let exclusive = spec("data", "ReadWriteOncePod");
    fixture.mount("a", exclusive.clone()).await.unwrap();
    fixture.calls();
    let refusal = fixture.mount("b", exclusive.clone()).await.unwrap_err().to_string();
    assert!(refusal.contains("volume uses the ReadWriteOncePod access mode and is already in use by another pod"));
    let namesake = VolumeSpec { inline_in: Some("a".to_owned()), ..spec("data", "ReadWriteOnce") };
    assert!(fixture.mount("a", namesake).await.unwrap_err().to_string().contains("rename one"));
    let (late, released) = (fixture.place("c", spec("other", "ReadWriteOnce")).await, CancellationToken::new());
    released.cancel();
    assert!(fixture.operations.mount(&late, &Pod::default(), &released).await.is_err());
    assert!(fixture.calls().is_empty());
    fixture.release("a").await.unwrap();
    fixture.mount("b", exclusive).await.unwrap();
}

#[tokio::test]
async fn data_survives_a_plugin_that_does_not_unmount() {
    let (fixture, data) = (Fixture::new(), tempfile::tempdir().unwrap());
    std::fs::write(data.path().join("rows"), "1").unwrap();
    fixture.mount("a", spec("data", "ReadWriteOnce")).await.unwrap();
    let target = fixture.dir.path().join("kubelet/pods/a/volumes/example.com~test/data/mount");
    linux::mount_point::bind(data.path(), &target).unwrap();
    assert!(fixture.release("a").await.unwrap_err().to_string().contains("is still mounted"));
    fixture.operations.remove_pod_directory("a").await;
    assert!(target.join("rows").exists());
    assert_eq!(fixture.operations.pods().len(), 1);
}

#[test]
fn format_1_is_read_and_an_unknown_one_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let spec = json!({ "name": "pv", "inlineIn": null, "annotations": {}, "gitRepo": null,
        "source": { "csi": { "driver": "d", "volumeHandle": "h" } } });
    let mut record = json!({ "version": 1, "plugin": "kubernetes.io/csi", "staging": "plugins/s", "spec": spec,
        "attachment": "kubernetes.io/csi/d^h",
        "publications": { "pods/u/t": { "podUid": "u", "spec": spec, "readOnly": true } } });
    std::fs::write(dir.path().join("a.json"), record.to_string()).unwrap();
    std::fs::write(dir.path().join("b.tmp"), "{ torn").unwrap();
    assert_eq!(json!(records::load(dir.path()).unwrap()["plugins/s"]), record);
    record["version"] = json!(2);
    std::fs::write(dir.path().join("a.json"), record.to_string()).unwrap();
    assert!(records::load(dir.path()).unwrap_err().to_string().contains("has the unknown format 2"));
}

#[tokio::test]
async fn a_driver_may_turn_down_the_undoing_only_of_what_it_has_turned_down() {
    let mut fixture = Fixture::new();
    let unknown = fixture.place("a", spec("unknown", "ReadWriteOnce")).await.staging;
    assert!(fixture.mount("a", spec("unknown", "ReadWriteOnce")).await.is_err());
    fixture.mount("b", spec("forgotten", "ReadWriteOnce")).await.unwrap();
    fixture.operations = open(fixture.dir.path(), &fixture.plugin);
    assert!(fixture.operations.unstage(&unknown).await.is_ok() && fixture.release("b").await.is_err());
}

#[test]
fn a_stored_placeholder_is_no_publication() {
    let dir = tempfile::tempdir().unwrap();
    let publication = json!({"podUid": "u", "spec": spec("v", "ReadWriteMany"), "readOnly": false});
    let reserved = VolumeSpec { inline_in: Some("-".to_owned()), ..spec("v", "ReadWriteMany") };
    let placeholder = json!({"podUid": "u", "spec": reserved, "readOnly": false});
    let publications = json!({"target": publication, "target/mount": placeholder});
    let record =
        json!({"version": 1, "plugin": "p", "staging": "s", "spec": publication["spec"], "publications": publications});
    records::save(dir.path(), &serde_json::from_value(record).unwrap()).unwrap();

    let loaded = records::load(dir.path()).unwrap();
    assert_eq!(Vec::from_iter(loaded["s"].publications.keys()), ["target"]);
}

#[tokio::test]
async fn a_shutdown_keeps_records_and_inline_volumes_and_gives_up_on_a_volume_that_hangs() {
    let fixture = Fixture::new();
    let source = serde_json::from_value(json!({ "csi": { "driver": "d", "volumeHandle": "h" } })).unwrap();
    let inline =
        VolumeSpec { name: "scratch".to_owned(), inline_in: Some("a".to_owned()), source, ..Default::default() };
    for volume in [spec("data", "ReadWriteOnce"), inline] {
        fixture.mount("a", volume).await.unwrap();
    }
    fixture.calls();
    let (operations, hour) = (&fixture.operations, Duration::from_secs(3600));
    shutdown::flush_and_unmount(operations, &operations.stagings(), hour).await;
    assert_eq!(fixture.calls(), ["unpublish 2/2", "unstage 2/2"]);

    let hung = [fixture.place("b", spec("hangs", "ReadWriteOnce")).await.staging];
    let give_up = async {
        operations.subscribe().wait_for(|records| records.len() == 3).await.unwrap();
        shutdown::flush_and_unmount(operations, &hung, Duration::from_millis(10)).await;
    };
    tokio::select! {
        result = fixture.mount("b", spec("hangs", "ReadWriteOnce")) => panic!("{result:?}"),
        () = give_up => {}
    }
}
