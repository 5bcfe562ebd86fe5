//! The node's part of `make bench`: pod start latency and memory, beside Kubernetes' own kubelet with containerd.
//!
//! The two clusters run one after the other, each with one node that has the image already. Further tables have what nodes cost
//! at rest and in a rollout.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use bench::{api::Endpoint, etcd, pod_starts::PodStarts, processes, table::say, test_clusters};
use clap::Parser;
use test_cluster::{offline, stock::Stock};

mod costs;

/// Benchmarks a node against the kubelet. Both take at most 110 pods.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    kontiki: PathBuf,
    #[command(flatten)]
    etcd: etcd::Choice,
    /// Pods that are started one after the other; the first unpacks the image and is not counted in the latency
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(2..110))]
    sequential: u32,
    /// Pods that are then started at once, by a Deployment
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..110))]
    burst: u32,
    /// Seconds that the node idles with all these pods before its memory is measured
    #[arg(long, default_value_t = 10)]
    rest: u64,
    /// Real nodes, and simulated ones, whose cost to the masters is measured; 0 leaves that out. With 45, two cores are saturated
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=45))]
    nodes_at_rest: u32,
}

/// What one node achieved.
struct Figures {
    median: Duration,
    worst: Duration,
    burst: Duration,
    resident_mebibytes: f64,
}

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    arguments.etcd.apply()?;
    anyhow::ensure!(arguments.sequential + arguments.burst <= 110, "--sequential and --burst add up to more than 110");
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "the clusters need network namespaces: run it as root");
    if tls_provider::provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    // One thread, since each cluster moves the calling thread into its network namespace.
    bench::runtime(false)?.block_on(async {
        tokio::select! {
            biased;
            // The clusters are removed on the way out.
            _ = tokio::signal::ctrl_c() => Ok(()),
            compared = compare(&arguments) => compared,
        }
    })
}

async fn compare(arguments: &Arguments) -> Result<()> {
    let ours = kontiki(arguments).await.context("measuring Kontiki")?;
    let theirs = stock(arguments).await.context("measuring the stock node")?;
    let row = |what: &str, unit: &str, figure: fn(&Figures) -> f64| {
        let (ours, theirs) = (figure(&ours), figure(&theirs));
        say(&format!("| {what} | {ours:.1} {unit} | {theirs:.1} {unit} | {:.1}× |", theirs / ours));
    };
    let (counted, burst, all) = (arguments.sequential - 1, arguments.burst, arguments.sequential + arguments.burst);
    say("| what | Kontiki | kubelet, containerd, kube-proxy | stock / ours |\n|---|---|---|---|");
    row(&format!("create to Running, median of {counted} pods"), "ms", |node| node.median.as_secs_f64() * 1e3);
    row(&format!("create to Running, worst of {counted} pods"), "ms", |node| node.worst.as_secs_f64() * 1e3);
    row(&format!("a Deployment of {burst} pods until all run"), "s", |node| node.burst.as_secs_f64());
    row(&format!("resident memory with {all} pods, without shims"), "MiB", |node| node.resident_mebibytes);
    if arguments.nodes_at_rest > 0 {
        let rows = costs::measure(&std::fs::canonicalize(&arguments.kontiki)?, arguments.nodes_at_rest).await?;
        say(&format!("\n{}", rows.join("\n")));
    }
    Ok(())
}

async fn kontiki(arguments: &Arguments) -> Result<Figures> {
    let program = std::fs::canonicalize(&arguments.kontiki).context("build it first: make build")?;
    let cluster = offline::one_node(program);
    let endpoint = test_clusters::endpoints(&cluster)?.swap_remove(0);
    measure(arguments, &endpoint, &[cluster.pid("w1", "agent").as_raw()]).await
}

async fn stock(arguments: &Arguments) -> Result<Figures> {
    let stock = Stock::with_etcd(etcd::chosen());
    let endpoint = test_clusters::stock_endpoint(&stock)?;
    let pids = ["kubelet", "containerd", "kube-proxy"].map(|name| stock.pids(name)).concat();
    anyhow::ensure!(pids.len() == 3, "expected one kubelet, containerd and kube-proxy, found {pids:?}");
    measure(arguments, &endpoint, &pids).await
}

async fn measure(arguments: &Arguments, endpoint: &Endpoint, pids: &[i32]) -> Result<Figures> {
    let mut starts = PodStarts::new(endpoint).await?;
    starts.one("first").await?;
    let mut latencies = Vec::new();
    for number in 1..arguments.sequential {
        latencies.push(starts.one(&format!("pod-{number}")).await?);
    }
    latencies.sort();
    let burst = starts.deployment(arguments.burst).await?;
    tokio::time::sleep(Duration::from_secs(arguments.rest)).await;
    let with_dns =
        |pid: &i32| Ok(processes::resident_mebibytes(*pid)? + processes::added_mebibytes(*pid, "kontiki-dns"));
    let resident_mebibytes = pids.iter().map(with_dns).sum::<Result<f64>>()?;
    let (median, worst) = (latencies[latencies.len() / 2], latencies[latencies.len() - 1]);
    Ok(Figures { median, worst, burst, resident_mebibytes })
}
