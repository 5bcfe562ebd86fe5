//! Kernel parameters of the calling thread's network namespace.

use std::io;
use std::path::Path;

use linux::files::read_number;

const NET: &str = "/proc/sys/net";
const ROOT: &str = "/proc/sys/net/ipv4";
const IPV6_LINKS: &str = "/proc/sys/net/ipv6/conf";
/// The limits that a large cluster exceeds. Each node on the same link takes an entry of the neighbour tables, and each local pod two.
const CLUSTER_LIMITS: [(&str, u64); 7] = [
    // Above this, the kernel refuses new entries and drops their packets.
    ("ipv4/neigh/default/gc_thresh3", 32_768),
    ("ipv6/neigh/default/gc_thresh3", 32_768),
    // Above this, it evicts entries after five seconds.
    ("ipv4/neigh/default/gc_thresh2", 16_384),
    ("ipv6/neigh/default/gc_thresh2", 16_384),
    // Above this, it evicts entries that were unused for a minute, so most probes of a large cluster would begin with a broadcast.
    ("ipv4/neigh/default/gc_thresh1", 8192),
    ("ipv6/neigh/default/gc_thresh1", 8192),
    // Kernels before 6.3 allow 4,096 cached routes, and each core has its own copy of a route.
    ("ipv6/route/max_size", 1 << 20),
];

/// Sets an IPv4 parameter unless it has the value already. That of a link that is gone is skipped.
pub(super) fn ensure(name: &str, value: &str) -> io::Result<()> {
    ensure_at(&format!("{ROOT}/{name}"), value)
}

/// The same for an IPv6 parameter of a link.
pub(super) fn ensure_ipv6(link: &str, name: &str, value: &str) -> io::Result<()> {
    ensure_at(&format!("{IPV6_LINKS}/{link}/{name}"), value)
}

/// Gives connection tracking the size and the timeouts of kube-proxy. A larger table, and timeouts that an administrator has set, stay.
pub(super) fn ensure_conntrack() -> io::Result<()> {
    let path = |name: &str| format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
    // A TCP segment outside the expected window would count as invalid and pass without NAT, and whoever got it would reset the connection.
    ensure_at(&path("tcp_be_liberal"), "1")?;
    for (name, default, seconds) in
        [("tcp_timeout_close_wait", 60, "3600"), ("tcp_timeout_established", 432_000, "86400")]
    {
        if read_number::<u64>(path(name)) == Some(default) {
            ensure_at(&path(name), seconds)?;
        }
    }
    let entries = conntrack_entries(rustix::thread::sched_getaffinity(None)?.count());
    for (name, wanted) in [("max", entries), ("buckets", entries / 4)] {
        raise(Path::new(&path(name)), wanted);
    }
    Ok(())
}

/// Raises the limits that a cluster of a thousand nodes would exceed. They cost no memory until they are used.
pub(super) fn raise_cluster_limits() {
    raise_cluster_limits_below(Path::new(NET));
}

fn raise_cluster_limits_below(root: &Path) {
    for (name, wanted) in CLUSTER_LIMITS {
        raise(&root.join(name), wanted);
    }
}

/// Keeps a higher value, and a zero, which is an administrator's choice. Most limits belong to the whole machine, so they are
/// missing or read-only in a container.
fn raise(path: &Path, wanted: u64) {
    if read_number::<u64>(path).is_some_and(|now| (1..wanted).contains(&now))
        && let Err(error) = std::fs::write(path, wanted.to_string())
    {
        tracing::debug!(%error, path = %path.display(), "a limit of the kernel keeps its value");
    }
}

/// Lets netfilter see bridged packets. Otherwise a Service's response between two pods of one bridge is not translated back.
pub(crate) async fn ensure_bridge_filter() {
    // It may be built into a kernel without modules, so only the parameters tell.
    tokio::process::Command::new("modprobe").arg("br_netfilter").output().await.ok();
    let turn_on = |name| std::fs::write(format!("/proc/sys/net/bridge/bridge-nf-call-{name}"), "1");
    if let Err(error) = turn_on("iptables").and(turn_on("ip6tables")) {
        tracing::warn!(%error, "pods on a bridge cannot reach Services on their node: run `modprobe br_netfilter`");
    }
}

fn conntrack_entries(cores: u32) -> u64 {
    (u64::from(cores) * 32_768).clamp(131_072, 1 << 20)
}

fn ensure_at(path: &str, value: &str) -> io::Result<()> {
    let result = std::fs::read_to_string(path).and_then(|now| match now.trim_end() == value {
        true => Ok(()),
        false => std::fs::write(path, value),
    });
    linux::files::ignore_missing(result)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot set {path} to {value}: {error}")))
}

/// Turns forwarding on for the host, and for each link that `is_used` selects by name: a link can have it off by itself.
pub(super) fn ensure_forwarding(is_used: impl Fn(&str) -> bool) -> io::Result<()> {
    ensure("ip_forward", "1")?;
    for entry in std::fs::read_dir(format!("{ROOT}/conf"))? {
        if let Some(link) = entry?.file_name().to_str().filter(|link| is_used(link)) {
            ensure(&format!("conf/{link}/forwarding"), "1")?;
        }
    }
    Ok(())
}

fn ipv6_is(link: &str, name: &str, value: &str) -> bool {
    std::fs::read_to_string(format!("{IPV6_LINKS}/{link}/{name}")).is_ok_and(|now| now.trim_end() == value)
}

pub(super) fn new_links_have_ipv6() -> bool {
    ipv6_is("default", "disable_ipv6", "0")
}

/// Turns IPv6 forwarding on. The kernel then ignores router advertisements and drops the default routes learned from them,
/// unless a link's `accept_ra` is 2. So each link that accepts them now gets that value, except those that `is_own` selects.
pub(super) fn ensure_ipv6_forwarding(is_own: impl Fn(&str) -> bool) -> io::Result<()> {
    if ipv6_is("all", "forwarding", "1") {
        return Ok(());
    }
    for entry in std::fs::read_dir(IPV6_LINKS)? {
        let name = entry?.file_name();
        let Some(link) = name.to_str().filter(|link| !matches!(*link, "all" | "default") && !is_own(link)) else {
            continue;
        };
        if ipv6_is(link, "accept_ra", "1") && ipv6_is(link, "forwarding", "0") {
            ensure_ipv6(link, "accept_ra", "2")?;
        }
    }
    ensure_ipv6("all", "forwarding", "1")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use rustix::fs::{MemfdFlags, SealFlags};

    use super::*;
    use crate::network::netns;

    #[test]
    fn limits_are_raised_where_that_is_possible_and_never_lowered() {
        let root = tempfile::tempdir().unwrap();
        let path = |family: u8, number: u8| root.path().join(format!("ipv{family}/neigh/default/gc_thresh{number}"));
        for (family, number, value) in [(4, 1, "128\n"), (4, 2, "100000\n"), (6, 1, "0\n"), (6, 3, "1024\n")] {
            fs::create_dir_all(path(family, number).parent().unwrap()).unwrap();
            fs::write(path(family, number), value).unwrap();
        }

        // Not even root can write to a sealed file.
        let mut sealed = fs::File::from(rustix::fs::memfd_create("limit", MemfdFlags::ALLOW_SEALING).unwrap());
        sealed.write_all(b"1024\n").unwrap();
        rustix::fs::fcntl_add_seals(&sealed, SealFlags::WRITE | SealFlags::SHRINK).unwrap();
        std::os::unix::fs::symlink(netns::path(&sealed), path(4, 3)).unwrap();

        raise_cluster_limits_below(root.path());
        let values = |family| [1, 2, 3].map(|number| read_number(path(family, number)));
        assert_eq!(values(4), [Some(8192), Some(100_000), Some(1024)]);
        assert_eq!(values(6), [Some(0), None, Some(32_768)]);
    }
}
