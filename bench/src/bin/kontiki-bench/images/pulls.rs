//! One node pulls and unpacks an image over a link without a limit, and then containerd does.
//!
//! Kontiki's time is that of its Event `Pulled`, and includes a flush of the unpacked files. containerd's is that of
//! `ctr images pull`, which leaves them in the page cache.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::Mutex,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bench::table::say;
use test_cluster::{
    Cluster,
    command::{run, succeed},
};
use testing::kubernetes::Process;

use super::{DATA_LAYERS, Registry, publish, start, up};

const RUNS: usize = 3;
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A containerd with its own directories; dropping it removes it.
struct Containerd {
    _process: Process,
    dir: tempfile::TempDir,
}

impl Containerd {
    fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let (path, file) = (dir.path().display(), dir.path().join("config.toml"));
        let config = format!(
            "version = 2\nroot = '{path}/root'\nstate = '{path}/state'\n\
             disabled_plugins = ['io.containerd.internal.v1.opt', 'io.containerd.grpc.v1.cri']\n\
             [grpc]\naddress = '{path}/socket'\n"
        );
        fs::write(&file, config)?;
        let process = Process::spawn(Command::new("containerd").arg("--config").arg(file), &dir.path().join("log"));
        let containerd =
            Self { _process: process.context("containerd does not start: run tools/bootstrap bench")?, dir };
        testing::eventually_blocking(START_TIMEOUT, || {
            let said = run(containerd.ctr().arg("version"));
            if said.success { Ok(()) } else { Err(said.all()) }
        });
        Ok(containerd)
    }

    fn ctr(&self) -> Command {
        let mut command = Command::new("ctr");
        command.arg("--address").arg(self.dir.path().join("socket"));
        command
    }

    fn pull(&self, image: &str) -> f64 {
        let began = Instant::now();
        succeed(self.ctr().args(["images", "pull", "--plain-http", image]));
        began.elapsed().as_secs_f64()
    }
}

pub(super) fn compare(program: &Path, registry: &Mutex<Registry>, port: u16, mebibytes: usize) -> Result<()> {
    let (cluster, containerd) = (up(program, &["--masters", "1", "--workers", "1"], port)?, Containerd::start()?);
    say(&format!(
        "| pull and unpack, median of {RUNS} | Kontiki | containerd | containerd / ours |\n|---|---|---|---|"
    ));
    for (files, file_bytes) in [("one file", mebibytes << 20), ("files of 16 KiB", 16 << 10)] {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for run in 0..RUNS {
            let tag = format!("pull{run}-{file_bytes}");
            publish(registry, &cluster, &tag, mebibytes, file_bytes)?;
            // Neither pays for writing what was made before.
            nix::unistd::sync();
            ours.push(pull(&cluster, &tag)?);
            nix::unistd::sync();
            theirs.push(containerd.pull(&format!("127.0.0.1:{port}/app:{tag}")));
        }
        let [ours, theirs] = [ours, theirs].map(|mut times| {
            times.sort_by(f64::total_cmp);
            times[RUNS / 2]
        });
        let image = format!("{DATA_LAYERS} layers of {mebibytes} MiB, each in {files}");
        say(&format!("| {image} | {ours:.2} s | {theirs:.2} s | {:.1}× |", theirs / ours));
    }
    say("");
    Ok(())
}

/// The seconds in the Event of a pod that pulls the image.
fn pull(cluster: &Cluster, tag: &str) -> Result<f64> {
    start(cluster, tag, 1);
    let words =
        format!("get events --field-selector reason=Pulled,involvedObject.name={tag}-1 -o jsonpath={{..message}}");
    let time = testing::eventually_blocking(START_TIMEOUT, || {
        let message = cluster.kubectl("kubectl").ok(&words);
        let time = message.split_once("\" in ").and_then(|(_, rest)| rest.split_once("s. "));
        time.map(|(time, _)| time.to_owned()).ok_or(format!("the Event is {message:?}"))
    });
    Ok(match time.strip_suffix('m') {
        Some(milliseconds) => milliseconds.parse::<f64>()? / 1e3,
        None => time.parse()?,
    })
}
