//! Part of `make bench`: the time from one change in the API to a node's packet filter, with many Services and NetworkPolicies.
//!
//! The clock runs from sending the request until the node's kernel announces an nftables transaction. Every policy selects a pod of
//! the node and has a peer selector of its own, so all of them are in the kernel.

use std::{
    net::{Ipv4Addr, UdpSocket},
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bench::{
    api::{Connection, JSON},
    processes,
    table::say,
    test_clusters,
};
use clap::Parser;
use http::{Method, Request, header};
use nix::sys::socket::{self, AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType};
use serde_json::{Value, json};
use test_cluster::{Cluster, cluster::TIMEOUT, command::succeed, offline};
use testing::{eventually, eventually_blocking, reachability::inside};

const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
/// The node runs two pods of each application, and the policies are spread over the applications.
const APPLICATIONS: u32 = 20;
/// `NFNLGRP_NFTABLES` as a bit.
const NFTABLES_GROUP: u32 = 1 << 6;
/// A change is made when the kernel has announced nothing for this long.
const QUIET: Duration = Duration::from_millis(30);

/// Benchmarks how fast a node's rules follow the API.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    kontiki: PathBuf,
    /// Services, each with two endpoints
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=30_000))]
    services: u32,
    /// NetworkPolicies; each allows one pod of another node
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(20..=10_000))]
    policies: u32,
    /// Changes for each figure
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    changes: u32,
}

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "the cluster needs network namespaces: run it as root");
    if tls_provider::provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    let program = std::fs::canonicalize(&arguments.kontiki).context("build it first: make build")?;
    offline::close_network();
    let cluster = Cluster::up(program, &["--masters", "1", "--workers", "1"]);
    bench::runtime(false)?.block_on(measure(&arguments, &cluster))
}

async fn measure(arguments: &Arguments, cluster: &Cluster) -> Result<()> {
    let endpoint = test_clusters::endpoints(cluster)?.swap_remove(0);
    fill(arguments, &mut endpoint.connect().await?).await?;
    cluster.kubectl("kubectl").ok("wait --for=condition=Ready pods -l app --timeout=300s");
    let node = PathBuf::from(format!("/run/netns/kontiki-{}-w1", cluster.tag()));
    wait_for_rules(arguments, &node);

    let (mut api, kernel) = (endpoint.connect().await?, subscribe(&node)?);
    let Arguments { services, policies, .. } = *arguments;
    say(&format!(
        "| change, with {services} Services and {policies} policies | write to the API | until in the kernel | 95th percentile |"
    ));
    say("|---|---|---|---|");
    let label = |key: &str, value: &str| json!({ "metadata": { "labels": { key: value } } });
    let port = |port: u16| json!({ "spec": { "ingress": [rule(0, port)] } });
    for (what, path, patches) in [
        ("one endpoint", format!("{SLICES}/s-0"), [70_000, 0].map(|number| json!({ "endpoints": endpoints(number) }))),
        ("the label of a peer", format!("{PODS}/peer-0"), ["1", "0"].map(|value| label("client", value))),
        ("the label of a local pod", format!("{PODS}/local-0"), ["1", "0"].map(|value| label("app", value))),
        ("one policy", format!("{POLICIES}/p-0"), [81, 80].map(port)),
    ] {
        let (mut writes, mut totals) = (Vec::new(), Vec::new());
        for (_, patch) in (0..arguments.changes).zip(patches.iter().cycle()) {
            kernel.set_read_timeout(Some(QUIET))?;
            while has_announced(&kernel) {}
            kernel.set_read_timeout(Some(TIMEOUT))?;
            let start = Instant::now();
            write(&mut api, Method::PATCH, &path, patch).await?;
            writes.push(start.elapsed());
            anyhow::ensure!(has_announced(&kernel), "{what} did not reach the kernel");
            totals.push(start.elapsed());
        }
        let [write, median, tail] =
            [percentile(&mut writes, 50), percentile(&mut totals, 50), percentile(&mut totals, 95)];
        say(&format!("| {what} | {write:.1} ms | {median:.1} ms | {tail:.1} ms |"));
    }
    let resident = processes::resident_mebibytes(cluster.pid("w1", "agent").as_raw())?;
    say(&format!("\nThe agent's resident memory: {resident:.0} MiB"));
    Ok(())
}

async fn fill(arguments: &Arguments, api: &mut Connection) -> Result<()> {
    let account = "/api/v1/namespaces/default/serviceaccounts/default";
    eventually(TIMEOUT, async || api.ask(Method::GET, account, bytes::Bytes::new()).await).await;
    let containers = json!([{ "name": "c", "image": "kontiki.io/demo:1" }]);
    for number in 0..2 * APPLICATIONS {
        let metadata = json!({ "name": format!("local-{number}"), "labels": { "app": (number / 2).to_string() } });
        let spec = json!({ "enableServiceLinks": false, "containers": containers });
        write(api, Method::POST, PODS, &json!({ "metadata": metadata, "spec": spec })).await?;
    }
    for number in 0..arguments.policies {
        // Nobody schedules it, and it has an address as a pod of another node does.
        let metadata = json!({ "name": format!("peer-{number}"), "labels": { "client": number.to_string() } });
        let spec = json!({ "schedulerName": "none", "containers": containers });
        write(api, Method::POST, PODS, &json!({ "metadata": metadata, "spec": spec })).await?;
        let status = json!({ "status": { "podIP": address(1, number), "podIPs": [{ "ip": address(1, number) }] } });
        write(api, Method::PATCH, &format!("{PODS}/peer-{number}/status"), &status).await?;
        let selector = json!({ "matchLabels": { "app": (number % APPLICATIONS).to_string() } });
        let spec = json!({ "podSelector": selector, "ingress": [rule(number, 80)] });
        write(api, Method::POST, POLICIES, &json!({ "metadata": { "name": format!("p-{number}") }, "spec": spec }))
            .await?;
    }
    for number in 0..arguments.services {
        let (name, ports) = (format!("s-{number}"), json!([{ "port": 80 }]));
        write(api, Method::POST, SERVICES, &json!({ "metadata": { "name": name }, "spec": { "ports": ports } }))
            .await?;
        let metadata = json!({ "name": name, "labels": { "kubernetes.io/service-name": name } });
        let slice =
            json!({ "metadata": metadata, "addressType": "IPv4", "ports": ports, "endpoints": endpoints(number) });
        write(api, Method::POST, SLICES, &slice).await?;
    }
    Ok(())
}

/// An address in 10.`2 * block + 100`.0.0/15.
fn address(block: u32, number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 100, 0, 0).to_bits() + (block << 17) + number)
}

fn endpoints(number: u32) -> Value {
    json!([{ "addresses": [address(2, number % 70_000)] }, { "addresses": [address(3, number)] }])
}

fn rule(client: u32, port: u16) -> Value {
    json!({ "from": [{ "podSelector": { "matchLabels": { "client": client.to_string() } } }], "ports": [{ "port": port }] })
}

async fn write(api: &mut Connection, method: Method, path: &str, object: &Value) -> Result<()> {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { JSON };
    let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, kind);
    let (status, body) = api.send(request, object.to_string().into()).await?;
    anyhow::ensure!(status.is_success(), "{path} returned {status}: {}", String::from_utf8_lossy(&body));
    Ok(())
}

/// Waits until the kernel has the last peer and the last endpoint.
fn wait_for_rules(arguments: &Arguments, node: &Path) {
    let last =
        [address(1, arguments.policies - 1), address(3, arguments.services - 1)].map(|address| format!(" {address} "));
    eventually_blocking(5 * TIMEOUT, || {
        let rules =
            succeed(Command::new("nsenter").arg(format!("--net={}", node.display())).args(["nft", "list", "ruleset"]));
        last.iter().find(|address| !rules.contains(*address)).map_or(Ok(()), |address| Err(format!("no{address}")))
    });
}

/// A netlink socket for the kernel's announcements of transactions. It is read as a UDP socket is.
fn subscribe(node: &Path) -> Result<UdpSocket> {
    let open = || {
        let (kind, protocol) = (SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkNetFilter);
        let fd = socket::socket(AddressFamily::Netlink, SockType::Raw, kind, protocol)?;
        socket::bind(fd.as_raw_fd(), &NetlinkAddr::new(0, NFTABLES_GROUP))?;
        Ok(UdpSocket::from(fd))
    };
    Ok(inside(node, open)?)
}

/// Waits up to the socket's timeout. An overflow of its buffer is an announcement too.
fn has_announced(kernel: &UdpSocket) -> bool {
    kernel.recv(&mut [0; 64]).err().is_none_or(|error| error.raw_os_error() == Some(nix::errno::Errno::ENOBUFS as i32))
}

/// In milliseconds.
fn percentile(times: &mut [Duration], percent: usize) -> f64 {
    times.sort();
    times[times.len() * percent / 100].as_secs_f64() * 1e3
}
