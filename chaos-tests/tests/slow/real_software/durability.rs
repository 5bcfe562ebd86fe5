//! PostgreSQL keeps every committed row through faults of its pod and node, while the writer goes on.

use std::fs;

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::{run, succeed},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::eventually_blocking;

use crate::outside::sh;

pub(super) fn no_committed_row_is_lost(cluster: &Cluster, kubectl: &Kubectl) {
    let node = kubectl.ok("-n shop get pod db-0 -o jsonpath={.spec.nodeName}");
    survives(kubectl, "a restart of the agent", || {
        succeed(&mut cluster.chaos(&["kill", &node]));
        succeed(&mut cluster.chaos(&["heal"]));
    });
    survives(kubectl, "the deletion of its pod", || drop(kubectl.ok("-n shop delete pod db-0 --timeout=120s")));
    survives(kubectl, "a power loss", || {
        cut_power(cluster, &node, &kubectl.ok("-n shop get pvc data-db-0 -o jsonpath={.spec.volumeName}"));
        cluster.kontiki("up", &["--offline=false"]);
    });
    assert!(kubectl.ok("-n shop logs db-0").contains("automatic recovery in progress"));
}

fn survives(kubectl: &Kubectl, fault: &str, inject: impl FnOnce()) {
    let last = query(kubectl, "insert into orders default values returning id");
    // The writer's transactions with lower IDs may still commit, so the count is of those that are visible now.
    let before = query(kubectl, &format!("select string_agg(id::text, ' ') from orders where id <= {last}"));
    inject();
    let after = query(kubectl, "select string_agg(id::text, ' ') from orders");
    let lost = Vec::from_iter(before.split(' ').filter(|id| !after.split(' ').any(|kept| kept == *id)));
    assert!(lost.is_empty() && before.contains(' '), "rows lost by {fault}: {lost:?}");
}

/// Waits until the database answers.
fn query(kubectl: &Kubectl, sql: &str) -> String {
    eventually_blocking(3 * TIMEOUT, || {
        let said = run(kubectl.command("-n shop exec db-0 -- psql -h /tmp -U postgres -Atq -c").arg(sql));
        if said.success { Ok(said.out.trim().to_owned()) } else { Err(said.all()) }
    })
}

/// Loses the volume's page cache, and ends the node's processes and mounts.
fn cut_power(cluster: &Cluster, node: &str, handle: &str) {
    let host = cluster.dir().join("hosts").join(node);
    let mounts = sh(&format!("findmnt -rn -o TARGET,SOURCE | grep '^{}/'", host.display()));
    let mounts = Vec::from_iter(mounts.lines().filter_map(|line| line.split_once(' ')));
    let image = host.join(format!("agent/state/local-volumes/{handle}.ext4")).display().to_string();
    let device = sh(&format!("losetup -nO NAME -j {image}"));
    let volume = mounts.iter().find(|(_, source)| *source == device.trim()).expect("the volume is mounted");
    cluster.signal(node, "agent", Signal::SIGKILL);
    sh(&format!("bash -c '. {}/tests/volumes/power.sh; stop_disk {} {image}'", env!("CARGO_MANIFEST_DIR"), volume.0));
    let cgroup = format!("{}/{node}/", cluster.tag());
    eventually_blocking(TIMEOUT, || {
        let pids =
            fs::read_dir("/proc").expect("/proc").flatten().filter_map(|it| it.file_name().to_str()?.parse().ok());
        let read = |pid: i32, file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        let on_node = Vec::from_iter(
            pids.filter(|pid| read(*pid, "cgroup").contains(&cgroup) && !read(*pid, "cmdline").is_empty()),
        );
        for pid in &on_node {
            kill(Pid::from_raw(*pid), Signal::SIGKILL).ok();
        }
        if on_node.is_empty() { Ok(()) } else { Err(format!("{on_node:?} still run")) }
    });
    for (target, _) in mounts.iter().rev() {
        // Unmounting one may have propagated to another.
        sh(&format!("umount --lazy {target} || true"));
    }
}
