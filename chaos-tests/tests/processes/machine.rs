//! Detects anything that a cluster left behind on the machine.

use std::{fs, path::Path};

use chaos_tests::{Cluster, command::succeed};

use crate::{cgroups, program};

/// Every trace of the cluster with this tag and directory: empty when all is gone.
pub(crate) fn traces(tag: &str, dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut note = |what: &str, list: String, word: &str| {
        found.extend(list.lines().filter(|line| line.contains(word)).map(|line| format!("{what}: {line}")));
    };
    let folder = dir.to_string_lossy().into_owned();
    note("namespace", succeed(std::process::Command::new("ip").args(["netns", "list"])), tag);
    note("interface", succeed(std::process::Command::new("ip").args(["-o", "link"])), tag);
    note("mount", fs::read_to_string("/proc/self/mountinfo").expect("mounts"), &folder);
    note("table", succeed(std::process::Command::new("nft").args(["list", "tables"])), tag);
    note("process", processes(), &folder);
    found.extend(cgroups::named(&format!("kontiki-{tag}")).iter().map(|root| format!("cgroup: {}", root.display())));
    if dir.exists() {
        found.push(format!("folder: {folder}"));
    }
    found
}

/// The command line of every process, a line each.
fn processes() -> String {
    let entries = fs::read_dir("/proc").expect("/proc").flatten();
    let line = |pid: String| {
        let text = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        Some(format!("{pid} {}\n", String::from_utf8_lossy(&text).replace('\0', " ")))
    };
    let own = std::process::id().to_string();
    let pids = entries.filter_map(|entry| entry.file_name().into_string().ok());
    pids.filter(|pid| pid.bytes().all(|b| b.is_ascii_digit()) && *pid != own).filter_map(line).collect()
}

/// What a host's agent holds for pods: namespaces, shims' directories and cgroups.
pub(crate) fn pods_on(cluster: &Cluster, host: &str) -> Vec<String> {
    let run = cluster.dir().join("hosts").join(host).join("agent/run");
    let mut found: Vec<String> = ["netns", "pods"].iter().flat_map(|folder| entries(&run.join(folder))).collect();
    let name = format!("kontiki-{}/{host}", cluster.tag());
    let roots = cgroups::named(&name);
    // A power cut removes the host's cgroup.
    assert!(
        !roots.is_empty() || !cluster.runs(host, "agent"),
        "the agent runs, but no hierarchy has its cgroup {name}"
    );
    found.extend(roots.iter().flat_map(|root| walk(root)).filter(|path| path.contains("/pod")));
    found
}

fn entries(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path().to_string_lossy().into_owned()).collect()
}

fn walk(folder: &Path) -> Vec<String> {
    let below =
        fs::read_dir(folder).into_iter().flatten().flatten().filter(|e| e.file_type().is_ok_and(|t| t.is_dir()));
    below.flat_map(|entry| [vec![entry.path().to_string_lossy().into_owned()], walk(&entry.path())].concat()).collect()
}

#[test]
fn the_cgroups_of_a_real_pod_and_a_leak_in_any_hierarchy_are_seen() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let (kubectl, tag, dir) = (cluster.kubectl("kubectl"), cluster.tag(), cluster.dir());
    let uid = kubectl.ok("run web --image=kontiki.io/demo:1 -o jsonpath={.metadata.uid}");
    kubectl.ok("wait pod/web --for=condition=Ready --timeout=60s");
    let held = pods_on(&cluster, "w1");
    assert!(held.iter().any(|path| path.starts_with(cgroups::MOUNT) && path.contains(&uid)), "{held:?}");
    assert!(traces(&tag, &dir).iter().any(|trace| trace.starts_with("cgroup: ")));

    // A running agent could remove what is planted.
    cluster.power_off("w1");
    let hierarchies = cgroups::hierarchies(Path::new(cgroups::MOUNT));
    let roots = Vec::from_iter(hierarchies.iter().map(|hierarchy| hierarchy.join(format!("kontiki-{tag}"))));
    for root in &roots {
        let leak = root.join("w1/kubepods/pod-leaked");
        assert_eq!(seen_with(&leak, || pods_on(&cluster, "w1")), [leak.display().to_string()]);
    }
    drop(cluster);
    for root in &roots {
        assert_eq!(seen_with(root, || traces(&tag, &dir)), [format!("cgroup: {}", root.display())]);
    }
}

/// What a check finds while this cgroup exists.
fn seen_with(leak: &Path, check: impl FnOnce() -> Vec<String>) -> Vec<String> {
    let made = Vec::from_iter(leak.ancestors().take_while(|group| !group.exists()));
    fs::create_dir_all(leak).expect("a cgroup is made");
    let seen = check();
    made.into_iter().try_for_each(fs::remove_dir).expect("the planted cgroups are removed");
    seen
}

#[test]
fn both_layouts_of_cgroups_are_known_and_their_absence_is_a_failure() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mount, memory) = (dir.path(), dir.path().join("memory"));
    fs::create_dir(&memory).expect("a directory");
    assert!(std::panic::catch_unwind(|| cgroups::hierarchies(mount)).is_err());
    for root in [memory.as_path(), mount] {
        fs::write(root.join("cgroup.procs"), "").expect("a file");
        assert_eq!(cgroups::hierarchies(mount), [root]);
    }
}
