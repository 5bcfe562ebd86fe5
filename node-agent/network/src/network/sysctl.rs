//! Kernel parameters of the calling thread's network namespace.

use std::io;

const ROOT: &str = "/proc/sys/net/ipv4";
const IPV6_LINKS: &str = "/proc/sys/net/ipv6/conf";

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
    let read = |name: &str| std::fs::read_to_string(path(name)).ok()?.trim_end().parse::<u64>().ok();
    // A TCP segment outside the expected window would count as invalid and pass without NAT, and whoever got it would reset the connection.
    ensure_at(&path("tcp_be_liberal"), "1")?;
    for (name, default, seconds) in
        [("tcp_timeout_close_wait", 60, "3600"), ("tcp_timeout_established", 432_000, "86400")]
    {
        if read(name) == Some(default) {
            ensure_at(&path(name), seconds)?;
        }
    }
    let entries = conntrack_entries(rustix::thread::sched_getaffinity(None)?.count());
    for (name, wanted) in [("max", entries), ("buckets", entries / 4)] {
        // Only the machine's first network namespace may set these.
        if read(name).is_some_and(|now| (1..wanted).contains(&now))
            && let Err(error) = ensure_at(&path(name), &wanted.to_string())
        {
            tracing::debug!(%error, "the connection tracking table keeps its size");
        }
    }
    Ok(())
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
    node_agent_host::files::ignore_missing(result)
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
