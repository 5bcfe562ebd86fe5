//! `kontiki up --memory`: one limit for everything on a host.
//!
//! The limit is on the host's cgroup, `<the cluster's root>/<host>`. The agent makes the pods' cgroups below it, and the server and
//! the agent run in its child `system`. The agent finds the limit there, and reports it as the node's capacity.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::quantity::Quantity;
use kontiki_access::cluster::{Cluster, Host};
use kontiki_host::files::PathContext as _;
use linux::{capacity, cgroup_limit::Hierarchy};

use crate::down;

/// By default, the agent evicts pods when less than this is available.
const EVICTION_MIB: i64 = 100;
/// A master, an agent and that reserve do not fit into less.
const MIB_MIN: i64 = 256;
/// The cgroup of a host's server and agent, below the host's own.
const SYSTEM: &str = "system";
/// Joins two cgroups and then becomes the program, which is therefore limited from its first allocation.
const ENTER: &str = r#"echo $$ >"$1" && echo $$ >"$2" && shift 2 && exec "$@""#;

/// The value of `--memory`: a number of bytes, or no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limit(pub(crate) Option<i64>);

impl Limit {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::within(text, capacity::amounts(Path::new("/")).memory)
    }

    fn within(text: &str, machine: i64) -> Result<Self, String> {
        if text == "none" {
            return Ok(Self(None));
        }
        let quantity = text.trim_suffix('B').parse::<Quantity>();
        match quantity.map_err(|_| "write it like 512MiB or 2GiB, or `none` for no limit")?.value() {
            bytes if bytes < MIB_MIN << 20 => Err(format!("a host needs at least {MIB_MIN}MiB; write it like 2GiB")),
            bytes if bytes > machine => Err(format!("this machine has {}MiB; give each host less", machine >> 20)),
            bytes => Ok(Self(Some(bytes))),
        }
    }
}

/// The value of `--memory-budget` among the masters' arguments. Their agents reserve it.
pub(crate) fn budget(server_args: &[String]) -> Option<&str> {
    let words = server_args.iter().flat_map(|argument| argument.splitn(2, '='));
    words.skip_while(|word| *word != "--memory-budget").nth(1)
}

/// Refuses a lower limit if the pods of a master would no longer fit beside its budget.
pub(crate) fn check_reservations(cluster: &Cluster, limit: i64, server_args: &[String]) -> Result<()> {
    let own = budget(server_args).and_then(|size| kontiki_host::memory::parse_budget(size).ok());
    let reserved = own.unwrap_or_else(|| kontiki_host::memory::default_budget(limit.unsigned_abs()));
    let left = (limit.saturating_sub_unsigned(reserved) >> 20) - EVICTION_MIB;
    for Host { name, .. } in cluster.hosts.iter().filter(|host| host.master) {
        let used = hierarchy()?.memory_in_use(&group(cluster, name).join("kubepods")) >> 20;
        ensure!(
            used <= left,
            "--memory: the pods of {name} use {used}MiB, and its master's budget would leave them {}MiB; give it more, or \
             delete some of its pods first",
            left.max(0)
        );
    }
    Ok(())
}

/// Changes the limit of every host, unless a lower one would make one of them evict pods.
pub(crate) fn change(cluster: &Cluster, former: Option<i64>, limit: Option<i64>) -> Result<()> {
    let memory = hierarchy()?;
    let lowered = limit.filter(|limit| former.is_none_or(|former| *limit < former));
    for Host { name, .. } in &cluster.hosts {
        // Without a limit, the server and the agent are not counted yet.
        let reserve = if former.is_some() { EVICTION_MIB } else { MIB_MIN };
        let needed = (memory.memory_in_use(&group(cluster, name)) >> 20) + reserve;
        ensure!(
            lowered.is_none_or(|limit| needed << 20 <= limit),
            "--memory: {name} needs {needed}MiB to keep its pods; give it at least that, or delete some of its pods first"
        );
    }
    for Host { name, .. } in &cluster.hosts {
        set(&memory, &group(cluster, name), limit)?;
        adopt(cluster, name, &memory)?;
    }
    Ok(())
}

/// Moves the processes of a host that are not in its cgroup there. Some outlive the agent, such as its DNS server.
fn adopt(cluster: &Cluster, host: &str, memory: &Hierarchy) -> Result<()> {
    let system = memory.mount.join(group(cluster, host)).join(SYSTEM);
    create(&system)?;
    let (all, inside) = (down::found_on(cluster, host), down::in_pods_of(cluster, host));
    for process in all.iter().filter(|process| !inside.contains(process)) {
        match write(&system.join("cgroup.procs"), &process.pid().to_string()) {
            Err(error) if process.is_alive() => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// A command that runs `program` within a host's limit. It makes the cgroups, which a power cut or a reboot removes.
pub(crate) fn command(cluster: &Cluster, host: &str, limit: i64, program: &Path) -> Result<Command> {
    let (memory, group) = (hierarchy()?, group(cluster, host));
    set(&memory, &group, Some(limit))?;
    let mut command = Command::new("/bin/sh");
    command.args(["-c", ENTER, "sh"]);
    // The node's CPU time is read from the same cgroup as its memory.
    for hierarchy in [Hierarchy::of("cpuacct").unwrap_or_else(|| memory.clone()), memory] {
        let system = hierarchy.mount.join(&group).join(SYSTEM);
        create(&system)?;
        command.arg(system.join("cgroup.procs"));
    }
    command.arg(program);
    Ok(command)
}

fn set(memory: &Hierarchy, group: &Path, limit: Option<i64>) -> Result<()> {
    let directory = memory.mount.join(group);
    create(&directory)?;
    if memory.is_v2 {
        node_agent_runtime::cgroup::delegate(&memory.mount, group, &["memory"])?;
        let hint = "--memory needs the memory controller: boot with cgroup_enable=memory";
        ensure!(memory.limit_file(group).exists(), hint);
    }
    let (swap, unlimited) = if memory.is_v2 { ("memory.swap.max", "max") } else { ("memory.swappiness", "-1") };
    // What does not fit must not go to this machine's swap. A kernel without swap lacks the file.
    if directory.join(swap).exists() {
        write(&directory.join(swap), "0")?;
    }
    write(&memory.limit_file(group), &limit.map_or_else(|| unlimited.to_owned(), |bytes| bytes.to_string()))
}

fn hierarchy() -> Result<Hierarchy> {
    Hierarchy::of("memory").context("--memory needs cgroups: mount cgroup2 at /sys/fs/cgroup")
}

fn group(cluster: &Cluster, host: &str) -> PathBuf {
    Path::new(&cluster.cgroup_root()).join(host)
}

fn create(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory).cannot("create the cgroup", directory)
}

fn write(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).with_context(|| format!("cannot write {text} to {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_read_with_its_unit_and_must_fit_the_machine() {
        let read = |text| Limit::within(text, 8 << 30);
        for (text, bytes) in [("2GiB", 2 << 30), ("2Gi", 2 << 30), ("0.5GiB", 512 << 20), ("1GB", 1_000_000_000)] {
            assert_eq!(read(text), Ok(Limit(Some(bytes))), "{text}");
        }
        assert_eq!(read("none"), Ok(Limit(None)));
        for (text, fix) in [("2", "at least"), ("512m", "at least"), ("-1Gi", "at least"), ("9Gi", "8192MiB")] {
            assert!(read(text).unwrap_err().contains(fix), "{text}");
        }
        assert!(["", "2 gigs"].iter().all(|text| read(text).unwrap_err().contains("write it like")));
    }

    #[test]
    fn the_budget_is_found_in_either_form() {
        for (line, expected) in
            [("--a --memory-budget=1GiB", Some("1GiB")), ("--memory-budget 2GiB --a", Some("2GiB")), ("--a=b", None)]
        {
            assert_eq!(budget(&Vec::from_iter(line.split(' ').map(str::to_owned))), expected);
        }
    }
}
