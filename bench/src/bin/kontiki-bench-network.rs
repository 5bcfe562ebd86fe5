//! The network's part of `make bench`: TCP throughput between pods of two nodes by iperf3, beside that between the nodes.
//!
//! The nodes are network namespaces on a bridge, so their link is as fast as the CPU. It is measured as it is, and limited to
//! the speed of a network card. Links and pods take turns, and the median counts.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result};
use clap::Parser;
use serde_json::Value;
use test_cluster::{
    Cluster,
    cluster::TIMEOUT,
    command::{run, succeed},
    offline,
};
use testing::eventually_blocking;

const NODES: [&str; 2] = ["w1", "w2"];

/// Benchmarks pod-to-pod throughput with direct routes and with VXLAN.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki")]
    kontiki: PathBuf,
    /// The length of one run of iperf3, in seconds
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=60))]
    seconds: u32,
    /// Runs for each figure
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: u32,
    /// The speed of the limited link, in Gbit/s
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=400))]
    gigabits: u32,
}

/// A node or a pod.
struct End {
    namespace: PathBuf,
    address: String,
}

/// An iperf3 server, which ends when it is dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            tracing::warn!(%error, "cannot stop iperf3");
        }
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "the clusters need network namespaces: run it as root");
    Command::new("iperf3").arg("--version").output().context("cannot run iperf3: install it")?;
    let program = std::fs::canonicalize(&arguments.kontiki).context("build it first: make build")?;
    offline::close_network();
    say(
        "| pod to pod, one TCP stream | link | between the nodes | between the pods | pods / nodes |\n|---|---|---|---|---|",
    );
    for (routing, title) in [("auto", "direct routes"), ("vxlan", "VXLAN")] {
        compare(&arguments, &program, routing, title)?;
    }
    Ok(())
}

fn compare(arguments: &Arguments, program: &Path, routing: &str, title: &str) -> Result<()> {
    let flag = format!("--agent-arg=--pod-routing={routing}");
    let cluster = Cluster::up(program, &["--masters", "1", "--workers", "2", &flag]);
    let (nodes, pods) = (NODES.map(|name| node(&cluster, name)), NODES.map(|name| pod(&cluster, name)));
    let serve = |end: &End| inside(end, "iperf3 --server").stdout(Stdio::null()).spawn().map(Server);
    let _servers = [serve(&nodes[1])?, serve(&pods[1])?];
    for limit in [None, Some(arguments.gigabits)] {
        if let Some(gigabits) = limit {
            succeed(&mut inside(
                &nodes[0],
                &format!("tc qdisc add dev eth0 root tbf rate {gigabits}gbit burst 4m latency 5ms"),
            ));
        }
        let turn = |_| (gigabits(&nodes, arguments.seconds), gigabits(&pods, arguments.seconds));
        let (bare, ours): (Vec<f64>, Vec<f64>) = (0..arguments.runs).map(turn).unzip();
        let (bare, ours) = (median(bare), median(ours));
        let link = limit.map_or("unlimited".to_owned(), |gigabits| format!("{gigabits} Gbit/s"));
        say(&format!("| {title} | {link} | {bare:.1} Gbit/s | {ours:.1} Gbit/s | {:.2} |", ours / bare));
    }
    Ok(())
}

fn node(cluster: &Cluster, name: &str) -> End {
    let address =
        cluster.kubectl("kubectl").ok(&format!("get node {name} -o jsonpath={{.status.addresses[0].address}}"));
    End { namespace: format!("/run/netns/kontiki-{}-{name}", cluster.tag()).into(), address }
}

/// Starts a pod on a node. iperf3 runs in its network namespace, so the image need not have it.
fn pod(cluster: &Cluster, node: &str) -> End {
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok(&format!(r#"run {node} --image=kontiki.io/demo:1 --overrides={{"spec":{{"nodeName":"{node}"}}}}"#));
    kubectl.ok(&format!("wait --for=condition=Ready pod/{node} --timeout=60s"));
    let field = |path: &str| kubectl.ok(&format!("get pod {node} -o jsonpath={{{path}}}"));
    let namespace = cluster.host_dir(node, "agent").join("run/netns").join(field(".metadata.uid"));
    End { namespace, address: field(".status.podIP") }
}

/// What the receiver got in one run. The server may not be listening yet.
fn gigabits([from, to]: &[End; 2], seconds: u32) -> f64 {
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut inside(
            from,
            &format!("iperf3 --json --connect-timeout 5000 --time {seconds} --client {}", to.address),
        ));
        let report: Value = serde_json::from_str(&said.out).unwrap_or_default();
        report["end"]["sum_received"]["bits_per_second"].as_f64().map(|bits| bits / 1e9).ok_or_else(|| said.all())
    })
}

fn inside(end: &End, words: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", end.namespace.display())).args(words.split(' '));
    command
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

#[allow(clippy::print_stdout, reason = "the table is the program's output")]
fn say(line: &str) {
    println!("{line}");
}
