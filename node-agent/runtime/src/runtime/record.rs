//! On-disk records from which a restarted agent recovers a pod: `<run_dir>/pods/<uid>/sandbox.json`, and below it
//! `containers/<id>/container.json` and the shim's `exit.json`.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use linux::files;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Exit, Resources, SandboxSpec,
    oci::OciRuntime,
    protocol::{CONTAINERS, EXIT_FILE, ExitRecord, VERSION},
};

const SANDBOX_FILE: &str = "sandbox.json";
const CONTAINER_FILE: &str = "container.json";

/// A pod.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SandboxRecord {
    pub(super) spec: SandboxSpec,
    pub(super) created_at: Timestamp,
    /// The protocol version of the pod's shim, which is also the format of its records. The fields below came with 3.
    #[serde(default = "first_release")]
    pub(super) version: u32,
    /// The containers share a PID namespace.
    #[serde(default)]
    pub(super) share_pid: bool,
    /// The node's ID that is root in the pod's user namespace.
    pub(super) first_id: Option<u32>,
    /// The OCI runtime that runs the containers. An earlier release skips it, and the shim then starts no container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) oci: Option<OciRuntime>,
    /// The shim runs hooks and knows granted devices. Older ones of version 4 would ignore both.
    #[serde(default)]
    pub(super) has_hooks: bool,
}

fn first_release() -> u32 {
    2
}

/// A container.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ContainerRecord {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) attempt: u32,
    pub(super) image: String,
    pub(super) image_id: String,
    pub(super) log_path: PathBuf,
    pub(super) stop_signal: i32,
    pub(super) resources: Resources,
    pub(super) labels: BTreeMap<String, String>,
    /// It has no PID namespace of its own, so its other processes do not end with its first one. Since version 3.
    #[serde(default)]
    pub(super) shares_pid: bool,
}

impl SandboxRecord {
    pub(super) fn new(spec: SandboxSpec) -> Self {
        Self {
            spec,
            created_at: Timestamp::now(),
            version: VERSION,
            share_pid: false,
            first_id: None,
            oci: None,
            has_hooks: true,
        }
    }

    pub(super) fn is_gvisor(&self) -> bool {
        self.oci.as_ref().is_some_and(|runtime| runtime.is_gvisor)
    }

    pub(super) fn write(&self, pod_dir: &Path) -> io::Result<()> {
        write(&pod_dir.join(SANDBOX_FILE), self)
    }

    /// `None` when the pod was never complete.
    pub(super) fn read(pod_dir: &Path) -> io::Result<Option<Self>> {
        read(&pod_dir.join(SANDBOX_FILE))
    }
}

impl ContainerRecord {
    pub(super) fn write(&self, pod_dir: &Path) -> io::Result<()> {
        write(&folder(pod_dir, &self.id).join(CONTAINER_FILE), self)
    }

    /// All containers of a pod; directories without a record were never complete.
    pub(super) fn read_all(pod_dir: &Path) -> io::Result<Vec<Self>> {
        let mut records = Vec::new();
        for entry in files::entries_if_present(&pod_dir.join(CONTAINERS))? {
            records.extend(read(&entry.path().join(CONTAINER_FILE))?);
        }
        Ok(records)
    }

    /// How the container ended, if the shim wrote it down.
    pub(super) fn exit(&self, pod_dir: &Path) -> Option<Exit> {
        read::<ExitRecord>(&folder(pod_dir, &self.id).join(EXIT_FILE)).ok().flatten().map(Exit::from)
    }
}

/// The directory of one container in its pod's directory.
pub(super) fn folder(pod_dir: &Path, id: &str) -> PathBuf {
    pod_dir.join(CONTAINERS).join(id)
}

impl From<ExitRecord> for Exit {
    fn from(record: ExitRecord) -> Self {
        Self {
            code: record.code,
            signal: record.signal,
            oom_killed: record.oom_killed,
            unknown: false,
            started_at: timestamp(record.started_nanos),
            finished_at: timestamp(record.finished_nanos),
        }
    }
}

/// A shim's time; 64 bits of nanoseconds are always in range.
pub(super) fn timestamp(nanos: i64) -> Timestamp {
    Timestamp::from_nanosecond(i128::from(nanos)).unwrap_or_default()
}

fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    files::write_atomically(path, &serde_json::to_vec(value)?, 0o600)
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        // Records are not synced, so a loss of power may leave one empty; no process has outlived that.
        Ok(bytes) if bytes.is_empty() => Ok(None),
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_a_loss_of_power_has_emptied_is_none() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(SANDBOX_FILE), "").unwrap();
        assert!(SandboxRecord::read(dir.path()).unwrap().is_none());
    }

    #[test]
    fn records_of_version_2_are_read() {
        let resources = r#"{"memory_limit":4096,"cpu_request":0,"cpu_limit":null,"pids_limit":null,"cpus":null,
            "oom_score_adj":null}"#;
        let sandbox = format!(
            r#"{{"spec":{{"uid":"u","namespace":"default","name":"web","hostname":"web","netns":"/run/netns/u",
            "host_ipc":false,"host_pid":false,"qos":"Burstable","resources":{resources},"sysctls":{{}},"shm_bytes":0,
            "labels":{{}}}},"created_at":"2026-12-01T10:00:00Z"}}"#
        );
        let sandbox: SandboxRecord = serde_json::from_str(&sandbox).unwrap();
        assert_eq!((sandbox.version, sandbox.share_pid, sandbox.first_id), (2, false, None));
        assert!(!sandbox.has_hooks);
        assert_eq!(sandbox.spec.resources.memory_limit, Some(4096));
        let container = format!(
            r#"{{"id":"0a","name":"c","attempt":1,"image":"i","image_id":"sha256:0","log_path":"/l","stop_signal":15,
            "resources":{resources},"labels":{{}}}}"#
        );
        let container: ContainerRecord = serde_json::from_str(&container).unwrap();
        assert_eq!((container.attempt, container.shares_pid), (1, false));
    }
}
