//! Part of `make bench`: backups and restores of a local volume, beside restic alone on the same files.
//!
//! Both repositories are directories on the volume's disk. The volume holds files of 4 MiB, of which half compresses.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context as _, Result};
use bench::table::say;
use clap::Parser;
use rand::Rng as _;
use test_cluster::{Cluster, command::succeed, offline};

const FILE_BYTES: usize = 4 << 20;

/// Benchmarks the backups of volumes.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    kontiki: PathBuf,
    /// The sizes of the data in MiB, one volume after another
    #[arg(long, value_delimiter = ',', default_value = "400,1200")]
    mebibytes: Vec<usize>,
}

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "the cluster needs network namespaces: run it as root");
    offline::close_network();
    let (program, location) =
        (fs::canonicalize(&arguments.kontiki).context("build it first: make build")?, tempfile::tempdir()?);
    let flag = format!("--server-arg=--backup-to={}", location.path().display());
    let cluster = Cluster::up(&program, &["--masters", "1", "--workers", "1", &flag]);
    say("| data | work | Kontiki | restic | ratio |\n|---|---|---|---|---|");
    arguments.mebibytes.iter().try_for_each(|size| compare(&program, &cluster, location.path(), *size))
}

fn compare(program: &Path, cluster: &Cluster, location: &Path, mebibytes: usize) -> Result<()> {
    let (claim, peer) = (format!("data-{mebibytes}"), tempfile::tempdir()?);
    let volume = mount(cluster, &claim, mebibytes)?;
    let files = Vec::from_iter((0..(mebibytes << 20) / FILE_BYTES).map(|number| volume.join(number.to_string())));
    files.iter().try_for_each(|file| write(file))?;
    let restic = |words: &[&str]| {
        let mut command = Command::new("restic");
        command.current_dir(&peer).env("RESTIC_PASSWORD", "bench").args(["-r", "repository", "--cache-dir", "cache"]);
        succeed(command.args(words));
    };
    let row = |work: &str, own: &[&str], theirs: &dyn Fn()| {
        let own =
            seconds(&|| drop(succeed(Command::new(program).arg("volume").args(own).arg("--dir").arg(cluster.dir()))));
        let theirs = seconds(theirs);
        say(&format!("| {mebibytes} MiB | {work} | {own:.1} s | {theirs:.1} s | {:.2} |", own / theirs));
    };
    let back_up = || restic(&["backup", &volume.to_string_lossy()]);
    row("first backup", &["backup", &claim], &|| {
        restic(&["init"]);
        back_up();
    });
    let repository = location.join("volumes/default").join(&claim);
    let first = bytes_in(&repository)?;
    files.iter().step_by(100).try_for_each(|file| write(file))?;
    row("backup after a change of 1%", &["backup", &claim], &back_up);
    let share = 100.0 * (bytes_in(&repository)? - first) / first;
    row("restore, flushed", &["restore", &claim], &|| {
        restic(&["restore", "latest", "--target", "restored"]);
        nix::unistd::sync();
    });
    say(&format!("| {mebibytes} MiB | second upload, of the first | {share:.1}% | | |"));
    for (host, role) in [("m1", "server"), ("w1", "agent")] {
        let status = fs::read_to_string(format!("/proc/{}/status", cluster.pid(host, role)))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?.trim();
        say(&format!("| {mebibytes} MiB | peak memory of the {role} | {peak} | | |"));
    }
    cluster.kubectl("kubectl").ok(&format!("delete pod {claim}"));
    Ok(())
}

/// Starts a pod with a new claim, and returns where the node has mounted that.
fn mount(cluster: &Cluster, claim: &str, mebibytes: usize) -> Result<PathBuf> {
    let kubectl = cluster.kubectl("kubectl");
    let objects = format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {claim}}}, provisioner: local.kontiki.io, \
         parameters: {{wrap: 'true'}}, volumeBindingMode: WaitForFirstConsumer}}\n---\n\
         {{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {claim}}}, spec: {{storageClassName: {claim}, \
         accessModes: [ReadWriteOnce], resources: {{requests: {{storage: {}Mi}}}}}}}}\n---\n\
         {{apiVersion: v1, kind: Pod, metadata: {{name: {claim}}}, spec: {{volumes: [{{name: v, persistentVolumeClaim: {{claimName: {claim}}}}}], \
         containers: [{{name: c, image: 'kontiki.io/demo:1', volumeMounts: [{{name: v, mountPath: /v}}]}}]}}}}",
        mebibytes * 5 / 4
    );
    kubectl.with_input("create -f -", &format!("---\n{objects}"));
    kubectl.ok(&format!("wait --for=condition=Ready pod/{claim} --timeout=2m"));
    let name = kubectl.ok(&format!("get pvc {claim} -o jsonpath={{.spec.volumeName}}"));
    let table = fs::read_to_string("/proc/self/mounts")?;
    table
        .split_whitespace()
        .find(|word| word.ends_with(&format!("{name}/mount")))
        .map(PathBuf::from)
        .context("it is not mounted")
}

fn write(path: &Path) -> Result<()> {
    let mut content = vec![0; FILE_BYTES];
    content.chunks_mut(8192).for_each(|page| rand::rng().fill_bytes(&mut page[..4096]));
    let file = File::create(path)?;
    file.write_all_at(&content, 0)?;
    Ok(file.sync_all()?)
}

fn bytes_in(directory: &Path) -> Result<f64> {
    let said = succeed(Command::new("du").args(["--summarize", "--bytes"]).arg(directory));
    Ok(said.split_whitespace().next().unwrap_or_default().parse()?)
}

/// Neither side finds the files in the cache.
fn seconds(work: &dyn Fn()) -> f64 {
    nix::unistd::sync();
    fs::write("/proc/sys/vm/drop_caches", "1").ok();
    let start = Instant::now();
    work();
    start.elapsed().as_secs_f64()
}
