//! The network's part of `make bench`: TCP throughput between pods of two nodes by iperf3, beside that between the nodes.
//!
//! The nodes are network namespaces on a bridge, so their link is as fast as the CPU. It is measured as it is, and limited to
//! the speed of a network card. Links and pods take turns, and the median counts.
//!
//! Encrypted pod traffic is compared with WireGuard that is set up by hand between the same two nodes: the implementation that
//! the agents use, and wireguard-go.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader, Write as _},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, Result};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bench::table::say;
use clap::Parser;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use test_cluster::{
    Cluster,
    cluster::TIMEOUT,
    command::{run, succeed},
    offline,
};
use testing::eventually_blocking;

const NODES: [&str; 2] = ["w1", "w2"];
/// Of WireGuard's devices, as `wg-quick` and the agents set it.
const MTU: u32 = 1420;

/// Benchmarks pod-to-pod throughput with direct routes, with VXLAN and with WireGuard.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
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
    /// Measure only WireGuard
    #[arg(long)]
    only_encrypted: bool,
}

/// A node or a pod.
struct End {
    namespace: PathBuf,
    address: String,
}

/// An iperf3 server or a WireGuard process, which ends when it is dropped.
struct Server(Child);

impl Server {
    fn start(command: &mut Command) -> Result<Self> {
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        child.map(Self).with_context(|| format!("cannot start {command:?}"))
    }

    /// wireguard-go removes its socket only on SIGTERM.
    fn stop(&mut self) -> Result<()> {
        kill(Pid::from_raw(self.0.id().try_into()?), Signal::SIGTERM)?;
        self.0.wait()?;
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            tracing::warn!(%error, "cannot stop a process");
        }
    }
}

/// An implementation of WireGuard.
#[derive(Clone, Copy)]
enum WireGuard {
    Kernel,
    Kontiki,
    Go,
}

/// A tunnel between the nodes that the agents know nothing of.
struct Tunnel {
    title: &'static str,
    ends: [End; 2],
    _processes: Vec<Server>,
    _dir: tempfile::TempDir,
}

impl WireGuard {
    fn title(self) -> &'static str {
        match self {
            Self::Kernel => "the kernel's",
            Self::Kontiki => "`kontiki node-wireguard`",
            Self::Go => "wireguard-go",
        }
    }

    /// Each implementation has its own devices, port and addresses.
    fn by_hand(self, program: &Path, nodes: &[End; 2]) -> Result<Tunnel> {
        let (dir, number, mut processes) = (tempfile::tempdir()?, self as u16, Vec::new());
        let port = 51900 + number;
        let ends = [0, 1].map(|side: usize| End {
            namespace: nodes[side].namespace.clone(),
            address: format!("10.9.{number}.{}", side + 1),
        });
        let keys = [Key::generate(dir.path().join("0.key"))?, Key::generate(dir.path().join("1.key"))?];
        for (own, other) in [(0_usize, 1_usize), (1, 0)] {
            // wireguard-go's sockets are named after the devices, in one directory for all network namespaces.
            let (node, device) = (&nodes[own], format!("hand{}-{number}{own}", std::process::id()));
            let socket = dir.path().join(&device);
            match self {
                Self::Kernel => drop(succeed(&mut inside(node, &format!("ip link add {device} type wireguard")))),
                Self::Go => {
                    processes.push(Server::start(&mut inside(node, &format!("wireguard-go --foreground {device}")))?);
                }
                Self::Kontiki => {
                    let flags = ["node-wireguard", "--device", &device, "--socket"];
                    processes.push(Server::start(inside(node, "env").arg(program).args(flags).arg(&socket))?);
                }
            }
            let (key, allowed) = (&keys[other].public, &ends[other].address);
            let endpoint = format!("{}:{port}", nodes[other].address);
            if let Self::Kontiki = self {
                let peers = json!([{ "key": key, "endpoint": endpoint, "allowed": [[allowed, 32]] }]);
                let set = json!({ "private_key": keys[own].private, "port": port, "remove": [], "peers": peers });
                request(&socket, &json!({ "Set": set }))?;
            } else {
                let mut set = inside(node, &format!("wg set {device} listen-port {port} private-key"));
                set.arg(&keys[own].file).args(["peer", key, "endpoint", &endpoint, "allowed-ips", allowed]);
                eventually_blocking(TIMEOUT, || {
                    let said = run(&mut set);
                    if said.success { Ok(()) } else { Err(said.all()) }
                });
            }
            succeed(&mut inside(node, &format!("ip address add {}/24 dev {device}", ends[own].address)));
            succeed(&mut inside(node, &format!("ip link set {device} mtu {MTU} up")));
        }
        Ok(Tunnel { title: self.title(), ends, _processes: processes, _dir: dir })
    }
}

struct Key {
    /// Holds the private key, for `wg`.
    file: PathBuf,
    private: Vec<u8>,
    public: String,
}

impl Key {
    fn generate(file: PathBuf) -> Result<Self> {
        let text = succeed(Command::new("wg").arg("genkey"));
        fs::write(&file, &text)?;
        let public = succeed(Command::new("wg").arg("pubkey").stdin(File::open(&file)?)).trim().to_owned();
        Ok(Self { file, private: BASE64_STANDARD.decode(text.trim())?, public })
    }
}

/// Configures a `kontiki node-wireguard`, which may not be listening yet.
fn request(socket: &Path, request: &Value) -> Result<()> {
    let (mut stream, mut line) = (eventually_blocking(TIMEOUT, || UnixStream::connect(socket)), String::new());
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("{request}\n").as_bytes())?;
    BufReader::new(stream).read_line(&mut line)?;
    let response: Value = serde_json::from_str(&line).unwrap_or_default();
    anyhow::ensure!(response.get("Ok").is_some(), "`kontiki node-wireguard` responds {line:?}");
    Ok(())
}

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "the clusters need network namespaces: run it as root");
    Command::new("iperf3").arg("--version").output().context("cannot run iperf3: install it")?;
    Command::new("wg").arg("--version").output().context("cannot run wg: install wireguard-tools")?;
    let program = fs::canonicalize(&arguments.kontiki).context("build it first: make build")?;
    offline::close_network();
    if !arguments.only_encrypted {
        say(
            "| pod to pod, one TCP stream | link | between the nodes | between the pods | pods / nodes |\n|---|---|---|---|---|",
        );
        for (routing, title) in [("auto", "direct routes"), ("vxlan", "VXLAN")] {
            compare(&arguments, &program, routing, title)?;
        }
        say("");
    }
    compare_encrypted(&arguments, &program)
}

fn compare_encrypted(arguments: &Arguments, program: &Path) -> Result<()> {
    let cluster = Cluster::up(program, &["--masters", "1", "--workers", "2"]);
    cluster.kontiki("network", &["encryption", "always"]);
    let used = NODES.map(|name| encrypts_with(&cluster, name))[0];
    let (nodes, pods) = (NODES.map(|name| node(&cluster, name)), NODES.map(|name| pod(&cluster, name)));
    let _servers = [serve(&nodes[1])?, serve(&pods[1])?];
    let mut tunnels = vec![used.by_hand(program, &nodes)?];
    let has_go = Command::new("wireguard-go").arg("--version").output().is_ok();
    if has_go {
        tunnels.push(WireGuard::Go.by_hand(program, &nodes)?);
    }
    let (mut ours, mut theirs) = (Vec::new(), vec![Vec::new(); tunnels.len()]);
    for _ in 0..arguments.runs {
        ours.push(gigabits(&pods, arguments.seconds));
        for (tunnel, figures) in tunnels.iter().zip(&mut theirs) {
            figures.push(gigabits(&tunnel.ends, arguments.seconds));
        }
    }
    let ours = median(ours) * 1000.0;
    say(&format!("| WireGuard by hand | between the nodes | between the pods, by {} | pods / by hand |", used.title()));
    say("|---|---|---|---|");
    for (tunnel, figures) in tunnels.iter().zip(theirs) {
        let by_hand = median(figures) * 1000.0;
        say(&format!("| {} | {by_hand:.0} Mbit/s | {ours:.0} Mbit/s | {:.2} |", tunnel.title, ours / by_hand));
    }
    if !has_go {
        say("\nwireguard-go is not installed, and is left out.");
    }
    Ok(())
}

/// The node's implementation, once all its pod traffic is encrypted.
fn encrypts_with(cluster: &Cluster, node: &str) -> WireGuard {
    let get = format!(r"get node {node} -o jsonpath={{.metadata.annotations.kontiki\.io/paths}}");
    eventually_blocking(TIMEOUT, || {
        let report: Value = serde_json::from_str(&cluster.kubectl("kubectl").ok(&get)).unwrap_or_default();
        let is_on = report["enforced"] == true && report["paths"][0]["kind"] == "encrypted";
        match report["wireguard"].as_str() {
            Some("kernel") if is_on => Ok(WireGuard::Kernel),
            Some("userspace") if is_on => Ok(WireGuard::Kontiki),
            _ => Err(format!("{node} reports {report}")),
        }
    })
}

fn serve(end: &End) -> Result<Server> {
    Server::start(&mut inside(end, "iperf3 --server"))
}

fn compare(arguments: &Arguments, program: &Path, routing: &str, title: &str) -> Result<()> {
    let flag = format!("--agent-arg=--pod-routing={routing}");
    let cluster = Cluster::up(program, &["--masters", "1", "--workers", "2", &flag]);
    let (nodes, pods) = (NODES.map(|name| node(&cluster, name)), NODES.map(|name| pod(&cluster, name)));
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
