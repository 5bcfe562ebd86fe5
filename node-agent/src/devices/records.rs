//! Which pod has which devices: one file in the agent's directory, which exists only once a plugin or a driver has registered.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use linux::files;
use proto::kubelet::device_plugin::Allocation;
use proto::kubelet::dra::ClaimedDevice;
use serde::{Deserialize, Serialize};

const FILE: &str = "devices.json";
const TEMPORARY: &str = "devices.json.tmp";
const FORMAT: u32 = 9;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Records {
    /// The extended resources that device plugins have registered. A pod that asks for one never starts without its devices.
    pub(super) resources: BTreeSet<String>,
    /// By pod UID.
    pub(super) grants: BTreeMap<String, Vec<Grant>>,
    /// The DRA drivers that may have ResourceSlices for this node.
    pub(super) drivers: BTreeSet<String>,
    /// By the claim's UID.
    pub(super) claims: BTreeMap<String, Claim>,
}

/// The devices of one resource that one container has.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Grant {
    pub(super) container: String,
    pub(super) resource: String,
    pub(super) ids: Vec<String>,
    /// The plugin wants a call before each start.
    pub(super) pre_start: bool,
    /// The plugin's response. Without it, the devices are only reserved.
    pub(super) allocation: Option<Allocation>,
}

/// A ResourceClaim that has to be unprepared some day.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) namespace: String,
    pub(super) name: String,
    /// The UIDs of the pods that use it.
    pub(super) pods: BTreeSet<String>,
    /// What each driver has prepared; `None` while that is not known.
    pub(super) drivers: BTreeMap<String, Option<Vec<ClaimedDevice>>>,
}

#[derive(Serialize, Deserialize)]
struct Stored<T> {
    format: u32,
    records: T,
}

impl Records {
    pub(super) fn grants_of<'a>(&'a self, uid: &str, container: &'a str) -> impl Iterator<Item = &'a Grant> + use<'a> {
        self.grants.get(uid).into_iter().flatten().filter(move |grant| grant.container == container)
    }

    /// It replaces the container's former grant of the resource.
    pub(super) fn put_grant(&mut self, uid: &str, grant: Grant) {
        let all = self.grants.entry(uid.to_owned()).or_default();
        all.retain(|other| other.container != grant.container || other.resource != grant.resource);
        all.push(grant);
    }

    /// The claim of this name that the pod uses.
    pub(super) fn claim(&self, uid: &str, name: &str) -> Option<&Claim> {
        self.claims.values().find(|claim| claim.name == name && claim.pods.contains(uid))
    }
}

/// A file that cannot be read is an error: without it, devices that are in use would be given to other pods.
pub(super) fn load(directory: &Path) -> io::Result<Records> {
    let path = directory.join(FILE);
    let Some(bytes) = files::read_if_present(&path)? else { return Ok(Records::default()) };
    let problem = match serde_json::from_slice::<Stored<Records>>(&bytes) {
        Ok(Stored { format: FORMAT, records }) => return Ok(records),
        Ok(Stored { format, .. }) => format!("has the unknown format {format}"),
        Err(error) => format!("cannot be read ({error})"),
    };
    let fix = "run the release that wrote it, or delete the file and the pods that have devices";
    Err(io::Error::other(format!("{} {problem}: {fix}", path.display())))
}

/// Returns when the records would survive a loss of power.
pub(super) fn save(directory: &Path, records: &Records) -> io::Result<()> {
    let json = serde_json::to_vec(&Stored { format: FORMAT, records })?;
    files::write_durably(&directory.join(FILE), &directory.join(TEMPORARY), &json)
}

pub(super) fn remove(directory: &Path) -> io::Result<()> {
    [FILE, TEMPORARY].iter().try_for_each(|name| files::remove_all(&directory.join(name)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::Value;
    use testing::fixtures::{Release, assert_kept};

    use super::*;

    const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/fixtures/format-9");

    #[test]
    fn released_records_are_read_whole() {
        for release in Release::WITH_NUMBERED_FORMATS {
            let records = load(&release.dir()).unwrap();
            assert_eq!(records.grants.values().flatten().next().unwrap().ids, ["gpu-0"]);
            assert_kept(&release.json(FILE)["records"], &serde_json::to_value(&records).unwrap());
        }
    }

    #[test]
    fn format_9_is_read_and_written_and_another_is_refused() {
        let (dir, records) = (tempfile::tempdir().unwrap(), load(Path::new(FIXTURE)).unwrap());
        assert_eq!(load(dir.path()).unwrap(), Records::default());
        assert_eq!(records.grants_of("pod-1", "app").next().unwrap().ids, ["gpu-0"]);
        assert!(records.claim("pod-2", "shared").is_some() && records.claim("pod-1", "shared").is_none());
        save(dir.path(), &records).unwrap();
        let text = |directory: &Path| fs::read_to_string(directory.join(FILE)).unwrap();
        let json = |directory: &Path| serde_json::from_str::<Value>(&text(directory)).unwrap();
        assert_eq!(json(dir.path()), json(Path::new(FIXTURE)));
        fs::write(dir.path().join(FILE), text(dir.path()).replace("\"format\":9", "\"format\":99")).unwrap();
        assert!(load(dir.path()).unwrap_err().to_string().contains("unknown format 99"));
    }
}
