//! The delegated systemd scope that holds the pods' cgroups (docs/decisions/0056).
//!
//! Pods cannot live below the agent's service: systemd cannot start a process in a cgroup that has controllers enabled for
//! its children, so the service could not restart. A scope lasts while it has a process, so one sleeps in it.

use std::{fs, io, path::Path, process::Stdio, time::Duration};

use tokio::{io::AsyncReadExt, process::Command};

const MOUNT: &str = "/sys/fs/cgroup";
/// Any other root is the user's choice, and is used as it is.
pub(super) const DEFAULT_ROOT: &str = "kontiki";
/// In the root slice, so this is also its cgroup's path.
pub(super) const SCOPE: &str = "kontiki-pods.scope";
/// The cgroup of the sleeping process, in the scope.
const HOLDER: &str = "holder";
/// This file in the run directory says that the scope belongs to this agent.
const MARKER: &str = "in-systemd-scope";
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the parent cgroup of the pods: the scope if this agent has one, or else `root`. With the agent's `unit`, it
/// starts the scope, unless pods already run in `root`.
pub async fn pod_cgroup(root: &str, run_dir: &Path, unit: Option<&str>) -> String {
    let (mount, marker) = (Path::new(MOUNT), run_dir.join(MARKER));
    let result = match (choose(mount, root, &marker), unit) {
        (Choice::Scope, _) => vacate(&mount.join(SCOPE)),
        (Choice::Either, Some(unit)) => start(mount, &marker, unit).await,
        (Choice::Either, None) | (Choice::Root, _) => return root.to_owned(),
    };
    if let Err(error) = result {
        tracing::warn!(%error, "cannot set up {SCOPE}; pods use a cgroup that systemd does not manage");
        return root.to_owned();
    }
    SCOPE.to_owned()
}

#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Root,
    Scope,
    /// No pod runs yet.
    Either,
}

fn choose(mount: &Path, root: &str, marker: &Path) -> Choice {
    let is_populated = |group: &str| {
        let events = fs::read_to_string(mount.join(group).join("cgroup.events"));
        events.is_ok_and(|events| super::field(&events, "populated") == 1)
    };
    let is_v2 = mount.join("cgroup.controllers").exists();
    if root != DEFAULT_ROOT || !is_v2 || is_populated(&format!("{root}/kubepods")) {
        Choice::Root
    } else if !is_populated(SCOPE) {
        Choice::Either
    } else if marker.exists() {
        Choice::Scope
    } else {
        Choice::Root
    }
}

async fn start(mount: &Path, marker: &Path, unit: &str) -> io::Result<()> {
    fs::create_dir_all(marker.parent().unwrap_or(marker))?;
    fs::write(marker, "")?;
    // At shutdown the order is reversed: the agent stops the pods, and then systemd stops what is left.
    let before = format!("Before={unit}");
    let after = "After=network.target remote-fs.target iscsid.service open-iscsi.service rpc-statd.service";
    let properties = ["Delegate=yes", "TasksMax=infinity", "TimeoutStopSec=30", after, &before];
    let mut holder = Command::new("systemd-run")
        .args(["--scope", "--quiet", "--collect", "--slice=-.slice", "--description=Kontiki pods", "--unit", SCOPE])
        .args(properties.map(|property| format!("--property={property}")))
        .args(["sh", "-c", "echo; exec sleep infinity >/dev/null 2>&1"])
        .env_remove("NOTIFY_SOCKET")
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut output = holder.stdout.take().ok_or_else(|| io::Error::other("systemd-run has no pipe"))?;
    if !matches!(tokio::time::timeout(START_TIMEOUT, output.read_u8()).await, Ok(Ok(_))) {
        holder.kill().await.ok();
        return Err(io::Error::other("systemd-run did not start the scope"));
    }
    vacate(&mount.join(SCOPE))?;
    // Empty cgroups of an earlier agent, which nothing would remove later.
    super::remove_tree(&mount.join(DEFAULT_ROOT).join("kubepods")).ok();
    fs::remove_dir(mount.join(DEFAULT_ROOT)).ok();
    Ok(())
}

/// Sets the scope's CPU weight through systemd, which would undo a direct write at its next reload. Blocks.
pub(super) fn set_weight(weight: u64) -> io::Result<()> {
    let output = std::process::Command::new("systemctl")
        .args(["set-property", "--runtime", SCOPE, &format!("CPUWeight={weight}")])
        .env_remove("NOTIFY_SOCKET")
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("systemctl set-property: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

/// Moves the scope's own processes into a child: a cgroup with processes cannot enable controllers for its children.
fn vacate(scope: &Path) -> io::Result<()> {
    let holder = scope.join(HOLDER);
    let processes = fs::read_to_string(scope.join("cgroup.procs"))?;
    fs::create_dir_all(&holder)?;
    processes.lines().try_for_each(|pid| fs::write(holder.join("cgroup.procs"), pid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pods_stay_in_the_cgroup_where_they_run() {
        let dir = tempfile::tempdir().unwrap();
        let (mount, marker) = (dir.path(), dir.path().join(MARKER));
        let populate = |group: &str, populated: u8| {
            fs::create_dir_all(mount.join(group)).unwrap();
            fs::write(mount.join(group).join("cgroup.events"), format!("populated {populated}\nfrozen 0\n")).unwrap();
        };
        assert_eq!(choose(mount, "kontiki", &marker), Choice::Root, "cgroup v1");
        fs::write(mount.join("cgroup.controllers"), "memory").unwrap();
        assert_eq!(choose(mount, "kontiki", &marker), Choice::Either);
        assert_eq!(choose(mount, "mine", &marker), Choice::Root);

        populate("kontiki/kubepods", 1);
        assert_eq!(choose(mount, "kontiki", &marker), Choice::Root, "pods of an older agent");
        populate("kontiki/kubepods", 0);
        assert_eq!(choose(mount, "kontiki", &marker), Choice::Either);

        populate(SCOPE, 1);
        assert_eq!(choose(mount, "kontiki", &marker), Choice::Root, "another agent's scope");
        fs::write(&marker, "").unwrap();
        assert_eq!(choose(mount, "kontiki", &marker), Choice::Scope);
        populate(SCOPE, 0);
        assert_eq!(choose(mount, "kontiki", &marker), Choice::Either, "after a reboot");
    }
}
