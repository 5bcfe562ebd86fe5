//! Part of `make bench`: how fast a pod with a new claim starts, and how fast its volume writes beside the host's disk.
//!
//! The writes go to a volume of the default class through its mount on the node, and in turns to a directory next to its image.

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bench::{disk, pod_starts::PodStarts, table::say, test_clusters};
use clap::Parser;
use test_cluster::{Cluster, offline};

const ROUNDS: usize = 5;
const SYNC_TIME: Duration = Duration::from_secs(2);
const SEQUENTIAL_MIB: u32 = 256;

/// Benchmarks local volumes.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    kontiki: PathBuf,
    /// Pods to start, each with a new claim
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
    pods: u32,
    /// The size of each claim; at least 300Mi
    #[arg(long, default_value = "512Mi")]
    size: String,
}

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "the cluster needs network namespaces: run it as root");
    if tls_provider::provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    let cluster = offline::one_node(fs::canonicalize(&arguments.kontiki).context("build it first: make build")?);
    let starts = bench::runtime(false)?.block_on(start_pods(&arguments, &cluster))?;
    let slowest = starts.iter().copied().fold(0.0, f64::max);
    say(&format!(
        "From a new claim and pod to Running: {:.0} ms (median), {slowest:.0} ms (slowest)\n",
        median(starts)
    ));

    let (host, volume) = (cluster.host_dir("w1", "agent"), mounted_volume(&cluster)?);
    say("| writes | host | local volume | ratio |\n|---|---|---|---|");
    compare("appends with fdatasync, a second", &host, &volume, |directory| disk::appends(directory, SYNC_TIME))?;
    compare("overwrites with fdatasync, a second", &host, &volume, overwrites)?;
    compare("sequential with one fsync, MiB/s", &host, &volume, sequential)
}

/// The latencies in milliseconds.
async fn start_pods(arguments: &Arguments, cluster: &Cluster) -> Result<Vec<f64>> {
    let mut starts = PodStarts::new(&test_clusters::endpoints(cluster)?[0]).await?;
    starts.one("unpacks-the-image").await?;
    let mut latencies = Vec::new();
    for number in 0..arguments.pods {
        latencies.push(starts.one_with_claim(&format!("pod-{number}"), &arguments.size).await?.as_secs_f64() * 1e3);
    }
    Ok(latencies)
}

fn mounted_volume(cluster: &Cluster) -> Result<PathBuf> {
    let table = fs::read_to_string("/proc/self/mounts")?;
    let mut points =
        table.lines().filter(|line| line.starts_with("/dev/loop")).filter_map(|line| line.split(' ').nth(1));
    points.find(|point| Path::new(point).starts_with(cluster.dir())).map(PathBuf::from).context("no volume is mounted")
}

fn compare(what: &str, host: &Path, volume: &Path, measure: fn(&Path) -> Result<f64>) -> Result<()> {
    let (mut on_host, mut on_volume) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        on_host.push(measure(host)?);
        on_volume.push(measure(volume)?);
    }
    let (host, volume) = (median(on_host), median(on_volume));
    say(&format!("| {what} | {host:.0} | {volume:.0} | {:.2} |", volume / host));
    Ok(())
}

/// Writes of 8 KiB into a file that exists already, as PostgreSQL writes its log.
fn overwrites(directory: &Path) -> Result<f64> {
    let (mut file, page) = (tempfile::tempfile_in(directory)?, [7; 8192]);
    write_mebibytes(&mut file, 16)?;
    let (start, mut count) = (Instant::now(), 0_u32);
    while start.elapsed() < SYNC_TIME {
        file.write_all_at(&page, u64::from(count % 2048) * 8192)?;
        file.sync_data()?;
        count += 1;
    }
    Ok(f64::from(count) / start.elapsed().as_secs_f64())
}

fn sequential(directory: &Path) -> Result<f64> {
    let (mut file, start) = (tempfile::tempfile_in(directory)?, Instant::now());
    write_mebibytes(&mut file, SEQUENTIAL_MIB)?;
    Ok(f64::from(SEQUENTIAL_MIB) / start.elapsed().as_secs_f64())
}

fn write_mebibytes(file: &mut File, count: u32) -> Result<()> {
    let block = vec![7; 1 << 20];
    for _ in 0..count {
        file.write_all(&block)?;
    }
    Ok(file.sync_all()?)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
