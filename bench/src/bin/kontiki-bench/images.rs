//! Part of `make bench`: a pull beside containerd's, and nodes that start one image at once, with and without sharing.
//!
//! The registry is a thread of this program, and counts its requests. The image has the demo program and three layers of
//! data, of which half compresses.

mod pulls;

use std::{
    collections::HashMap,
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use bench::table::say;
use clap::Parser;
use rand::Rng as _;
use serde_json::{Value, json};
use test_cluster::{Cluster, command::succeed, offline};

const PIECE_BYTES: usize = 256 << 10;
const DATA_LAYERS: usize = 3;
const OCI: &str = "application/vnd.oci.image";

/// Benchmarks the sharing of images between nodes, and a pull beside containerd's.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    kontiki: PathBuf,
    /// How many nodes start the image
    #[arg(long, default_value_t = 10)]
    nodes: usize,
    /// The size of each layer of data in MiB, unpacked
    #[arg(long, default_value_t = 20)]
    mebibytes: usize,
    /// What the registry sends to all nodes together, in MiB a second; 0 is no limit
    #[arg(long, value_delimiter = ',', default_value = "0,12")]
    rates: Vec<u32>,
    /// The size of each layer of data in MiB, for the comparison with containerd
    #[arg(long, default_value_t = 64)]
    pull_mebibytes: usize,
    /// Only compare with containerd
    #[arg(long)]
    only_pulls: bool,
}

#[derive(Default)]
struct Registry {
    /// By digest or tag, each with its digest.
    files: HashMap<String, (String, Arc<[u8]>)>,
    /// GET requests, by digest or tag.
    requests: HashMap<String, usize>,
    /// How long a piece takes, and when the link is free for the next.
    piece_time: Duration,
    free_at: Option<Instant>,
}

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure!(nix::unistd::geteuid().is_root(), "the cluster needs network namespaces: run it as root");
    offline::close_network();
    let program = fs::canonicalize(&arguments.kontiki).context("build it first: make build")?;
    let (listener, registry) = (TcpListener::bind("0.0.0.0:0")?, Arc::new(Mutex::new(Registry::default())));
    let (port, served) = (listener.local_addr()?.port(), registry.clone());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let served = served.clone();
            thread::spawn(move || serve(&stream, &served));
        }
    });
    pulls::compare(&program, &registry, port, arguments.pull_mebibytes)?;
    if arguments.only_pulls {
        return Ok(());
    }
    say(
        "| sharing | nodes | registry's link | requests for each layer | until all pods are ready |\n|---|---|---|---|---|",
    );
    for is_shared in [true, false] {
        let workers = arguments.nodes.to_string();
        let mut flags = vec!["--workers", workers.as_str()];
        flags.extend((!is_shared).then_some("--agent-arg=--disable-image-sharing"));
        let cluster = up(&program, &flags, port)?;
        for (run, rate) in arguments.rates.iter().enumerate() {
            for nodes in [1, arguments.nodes] {
                let tag = format!("run{run}-{nodes}");
                let layers = publish(&registry, &cluster, &tag, arguments.mebibytes, arguments.mebibytes << 20)?;
                let seconds = if *rate == 0 { 0.0 } else { PIECE_BYTES as f64 / f64::from(*rate) / 1_048_576.0 };
                lock(&registry).piece_time = Duration::from_secs_f64(seconds);
                let time = start(&cluster, &tag, nodes).as_secs_f64();
                let requests = std::mem::take(&mut lock(&registry).requests);
                let counts: Vec<usize> = layers.iter().map(|layer| requests.get(layer).copied().unwrap_or(0)).collect();
                let link = if *rate == 0 { "no limit".to_owned() } else { format!("{rate} MiB/s") };
                let sharing = if is_shared { "on" } else { "off" };
                say(&format!("| {sharing} | {nodes} | {link} | {counts:?} | {time:.1} s |"));
                ensure!(!is_shared || counts.iter().all(|count| *count <= 2), "a layer was fetched more than twice");
            }
        }
    }
    Ok(())
}

/// A cluster for which `bench.test` is the registry on this port.
fn up(program: &Path, flags: &[&str], port: u16) -> Result<Cluster> {
    let cluster = Cluster::up(program, flags);
    let (_, master) = cluster.masters().pop().context("no master")?;
    let network = master.rsplit_once('.').context("no IPv4 address")?.0;
    let mirrors = format!("mirrors: {{bench.test: {{endpoint: ['http://{network}.1:{port}']}}}}");
    fs::write(cluster.dir().join("registries.yaml"), mirrors)?;
    Ok(cluster)
}

fn lock(registry: &Mutex<Registry>) -> MutexGuard<'_, Registry> {
    registry.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts a pod on each of the first nodes, and waits until all are ready.
fn start(cluster: &Cluster, tag: &str, nodes: usize) -> Duration {
    let pod = |node: usize| {
        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": format!("{tag}-{node}"), "labels": {"run": tag}},
            "spec": {"nodeName": format!("w{node}"), "containers": [{"name": "c", "image": format!("bench.test/app:{tag}")}]},
        })
    };
    let list = json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter((1..=nodes).map(pod))});
    let (kubectl, began) = (cluster.kubectl("kubectl"), Instant::now());
    kubectl.with_input("create --validate=false -f -", &list.to_string());
    kubectl.ok(&format!("wait --for=condition=Ready pods -l run={tag} --timeout=5m"));
    began.elapsed()
}

/// Replaces the registry's image by one that shares no layer with any other. Returns the digests of its layers.
fn publish(
    registry: &Mutex<Registry>,
    cluster: &Cluster,
    tag: &str,
    mebibytes: usize,
    file_bytes: usize,
) -> Result<Vec<String>> {
    let (dir, mut files) = (tempfile::tempdir()?, HashMap::new());
    let mut add = |name: &str, kind: &str| -> Result<Value> {
        let (digest, bytes) = (digest_of(&dir.path().join(name)), Arc::<[u8]>::from(fs::read(dir.path().join(name))?));
        let descriptor = json!({"mediaType": format!("{OCI}.{kind}"), "digest": digest, "size": bytes.len()});
        let key = if name == "manifest" { tag.to_owned() } else { digest.clone() };
        files.insert(digest.clone(), (digest.clone(), bytes.clone()));
        files.insert(key, (digest, bytes));
        Ok(descriptor)
    };
    let snapshots = fs::read_dir(cluster.host_dir("w1", "agent").join("state/images/snapshots"))?;
    let demo = snapshots.flatten().map(|snapshot| snapshot.path().join("fs/demo")).find(|file| file.is_file());
    fs::copy(demo.context("the node has no demo image")?, dir.path().join("demo"))?;
    let (mut diffs, mut layers) = (Vec::new(), Vec::new());
    for number in 0..=DATA_LAYERS {
        let mut data = vec![0; if number == 0 { 8192 } else { mebibytes << 20 }];
        data.chunks_mut(8192).for_each(|page| rand::rng().fill_bytes(&mut page[..4096]));
        fs::create_dir(dir.path().join(number.to_string()))?;
        for (file, content) in data.chunks(file_bytes.max(1)).enumerate() {
            fs::write(dir.path().join(format!("{number}/{file}")), content)?;
        }
        let pack = format!("tar -cf layer {number} {}; gzip -1fk layer", if number == 0 { "demo" } else { "" });
        succeed(Command::new("sh").args(["-ec", &pack]).current_dir(&dir));
        diffs.push(digest_of(&dir.path().join("layer")));
        layers.push(add("layer.gz", "layer.v1.tar+gzip")?);
    }
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let (run, rootfs) = (json!({"Entrypoint": ["/demo"]}), json!({"type": "layers", "diff_ids": diffs}));
    let config = json!({"os": "linux", "architecture": architecture, "config": run, "rootfs": rootfs});
    fs::write(dir.path().join("config"), config.to_string())?;
    let config = add("config", "config.v1+json")?;
    fs::write(
        dir.path().join("manifest"),
        json!({"schemaVersion": 2, "config": config, "layers": layers}).to_string(),
    )?;
    add("manifest", "manifest.v1+json")?;
    lock(registry).files = files;
    Ok(layers.iter().filter_map(|layer| layer["digest"].as_str().map(str::to_owned)).collect())
}

fn digest_of(file: &Path) -> String {
    format!("sha256:{:.64}", succeed(Command::new("sha256sum").arg(file)))
}

/// Serves one request.
#[allow(clippy::disallowed_methods, reason = "the pause is the time that a piece takes on the registry's link")]
fn serve(mut stream: &TcpStream, registry: &Mutex<Registry>) -> std::io::Result<()> {
    let head: Vec<String> =
        BufReader::new(stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let mut words = head.first().map_or("", String::as_str).split([' ', '?']);
    let (is_get, name) = (words.next() == Some("GET"), words.next().and_then(|path| path.rsplit('/').next()));
    let name = name.unwrap_or_default();
    let Some((digest, bytes)) = lock(registry).files.get(name).cloned() else {
        return stream.write_all(b"HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    };
    let fields = format!("Connection: close\r\nDocker-Content-Digest: {digest}\r\nContent-Length: {}", bytes.len());
    // Clients look at the type of manifests only.
    stream
        .write_all(format!("HTTP/1.1 200 OK\r\nContent-Type: {OCI}.manifest.v1+json\r\n{fields}\r\n\r\n").as_bytes())?;
    if !is_get {
        return Ok(());
    }
    *lock(registry).requests.entry(name.to_owned()).or_default() += 1;
    for piece in bytes.chunks(PIECE_BYTES) {
        let (now, mut link) = (Instant::now(), lock(registry));
        let time = link.piece_time.mul_f64(piece.len() as f64 / PIECE_BYTES as f64);
        let sent_at = link.free_at.map_or(now, |free_at| free_at.max(now)) + time;
        link.free_at = Some(sent_at);
        drop(link);
        thread::sleep(sent_at - now);
        stream.write_all(piece)?;
    }
    Ok(())
}
