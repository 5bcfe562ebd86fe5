//! Applies a pod's sysctls. Only those in the pod's own namespaces are written, whatever the agent allows.

use std::{fs, io, path::Path};

use rustix::fs::Uid;

use crate::error::during;

/// Which namespaces the pod does not share with the node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Private {
    pub(crate) network: bool,
    pub(crate) ipc: bool,
    pub(crate) uts: bool,
}

/// Writes one sysctl. `first_id` is the pod's root user, if it has a user namespace.
pub(crate) fn write(name: &str, value: &str, private: Private, first_id: Option<u32>) -> Result<(), String> {
    let relative = path(name, private)?;
    let value = match first_id {
        Some(first_id) if relative == "net/ipv4/ping_group_range" => on_node(value, first_id),
        Some(_) | None => value.to_owned(),
    };
    let file = Path::new("/proc/sys").join(relative);
    let write = || io::Write::write_all(&mut fs::OpenOptions::new().write(true).open(&file)?, value.as_bytes());
    match (write(), first_id) {
        // Newer kernels give the IPC sysctls to the root user of the namespace's owner alone.
        (Err(error), Some(id)) if error.kind() == io::ErrorKind::PermissionDenied => as_user(id, write),
        (result, _) => result,
    }
    .map_err(during(format!("sysctl {name}")))
}

fn as_user(id: u32, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::from_raw(id), Uid::ROOT)?;
    let result = work();
    rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    result
}

/// A range of the pod's group IDs as the node's. What is not a number is left for the kernel to refuse.
fn on_node(range: &str, first_id: u32) -> String {
    let shift = |id: u32| (first_id + id.min(crate::protocol::IDS_PER_POD - 1)).to_string();
    let words = range.split_whitespace().map(|word| word.parse().map_or_else(|_| word.to_owned(), shift));
    words.collect::<Vec<_>>().join(" ")
}

/// The path below `/proc/sys`. As in sysctl.d(5), the first separator decides: after a dot, a slash stands for a dot.
fn path(name: &str, private: Private) -> Result<String, String> {
    let swap = |character| match character {
        '.' => '/',
        '/' => '.',
        other => other,
    };
    let dotted = name.chars().find(|character| matches!(character, '.' | '/')) == Some('.');
    let path: String = if dotted { name.chars().map(swap).collect() } else { name.to_owned() };
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(format!("sysctl {name:?} is not a valid name"));
    }
    let is_ipc = ["kernel/shm", "kernel/msg", "kernel/sem", "fs/mqueue/"].iter().any(|start| path.starts_with(start));
    let (is_private, namespace) = match path.as_str() {
        _ if is_ipc => (private.ipc, "IPC"),
        _ if path.starts_with("net/") => (private.network, "network"),
        "kernel/domainname" => (private.uts, "UTS"),
        _ => return Err(format!("sysctl {name} is not namespaced: set it on the node instead")),
    };
    if is_private { Ok(path) } else { Err(format!("sysctl {name} needs a pod with its own {namespace} namespace")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Private = Private { network: true, ipc: true, uts: true };

    #[test]
    fn names_have_two_forms() {
        for name in ["net.ipv4.conf.eth0/100.rp_filter", "net/ipv4/conf/eth0.100/rp_filter"] {
            assert_eq!(path(name, ALL).unwrap(), "net/ipv4/conf/eth0.100/rp_filter");
        }
    }

    #[test]
    fn only_the_pods_own_namespaces_are_written() {
        for name in ["vm.max_map_count", "kernel.pid_max", "net/../vm/swappiness", "net.//.vm.swappiness", "/net/a", ""]
        {
            assert!(path(name, ALL).is_err(), "{name}");
        }
        assert!(path("net.core.somaxconn", Private { network: false, ..ALL }).is_err());
        assert!(path("kernel.shmmax", Private { ipc: false, ..ALL }).is_err());
    }

    #[test]
    fn group_ranges_are_mapped() {
        assert_eq!(on_node("0 2147483647", 100_000), "100000 165535");
    }
}
