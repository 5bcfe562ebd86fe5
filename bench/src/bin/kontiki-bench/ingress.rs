//! The ingress proxy's part of `make bench`: wrk through Kontiki's proxy, Traefik and HAProxy; then new routes in a cluster.
//!
//! The proxies have the same routes, keep their connections to one backend, and write no access log. They take turns, and the
//! median counts. wrk and the backend share the machine with them, so CPU time per request says more than the rate.

use std::{
    fmt::Write as _,
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use bench::{
    processes,
    table::{self, say},
};
use clap::Parser;
use serde_json::{Value, json};
use test_cluster::{Cluster, cluster::TIMEOUT, command::succeed, offline};
use testing::{eventually_blocking, free_address};

/// Host names `0.test` and so on; the load goes to the last.
const ROUTES: usize = 100;
const CONNECTIONS: u32 = 64;
const NEW_ROUTES: usize = 100;

/// Benchmarks the ingress proxy beside Traefik and HAProxy.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    kontiki: PathBuf,
    /// The traefik program; left out if it is missing
    #[arg(long, default_value = "target/tools/bin/traefik")]
    traefik: PathBuf,
    /// The length of one run of wrk, in seconds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=60))]
    seconds: u32,
    /// Runs for each figure
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: u32,
    /// Leave out the figures that need a cluster
    #[arg(long)]
    no_cluster: bool,
}

/// A process that ends when it is dropped.
struct Process(Child);

impl Process {
    /// Returns once it responds with 200 at this address.
    fn serving(command: &mut Command, address: SocketAddr, request: &str) -> Result<Self> {
        let child = command.stdout(Stdio::null()).spawn();
        let process = Self(child.with_context(|| format!("cannot run {}", command.get_program().display()))?);
        eventually_blocking(TIMEOUT, || ask(address, request));
        Ok(process)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        processes::end(&[self.0.id().cast_signed()]);
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            tracing::warn!(%error, "cannot stop a process");
        }
    }
}

/// What all proxies are configured with.
struct Setup {
    dir: tempfile::TempDir,
    backend: SocketAddr,
    chain: String,
    key: String,
}

struct Proxy {
    name: &'static str,
    process: Process,
    /// For HTTP and for HTTPS.
    addresses: [SocketAddr; 2],
}

/// One run of wrk.
#[derive(Clone, Copy)]
struct Run {
    per_second: f64,
    cpu_micros: f64,
}

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure!(nix::unistd::geteuid().is_root(), "it needs network namespaces: run it as root");
    let program = fs::canonicalize(&arguments.kontiki).context("build it first: make build")?;
    offline::close_network();
    compare(&arguments, &program)?;
    if arguments.no_cluster { Ok(()) } else { new_routes(&program) }
}

fn compare(arguments: &Arguments, program: &Path) -> Result<()> {
    let setup = Setup::new()?;
    let _backend = setup.backend()?;
    let mut proxies = vec![setup.kontiki(program)?, setup.haproxy()?];
    if arguments.traefik.exists() {
        proxies.insert(1, setup.traefik(&arguments.traefik)?);
    } else {
        say(&format!("Traefik is left out: {} is missing.", arguments.traefik.display()));
    }
    let mut rows: Vec<String> = proxies.iter().map(|proxy| format!("| {} |", proxy.name)).collect();
    for (index, scheme) in ["http", "https"].into_iter().enumerate() {
        let mut runs = vec![Vec::new(); proxies.len()];
        for _ in 0..arguments.runs {
            for (proxy, runs) in proxies.iter().zip(&mut runs) {
                runs.push(wrk(proxy, &format!("{scheme}://{}/", proxy.addresses[index]), arguments.seconds)?);
            }
        }
        for (row, mut runs) in rows.iter_mut().zip(runs) {
            runs.sort_by(|a: &Run, b: &Run| a.cpu_micros.total_cmp(&b.cpu_micros));
            let median = runs[runs.len() / 2];
            write!(row, " {:.0} | {:.1} µs |", median.per_second, median.cpu_micros)?;
        }
    }
    say("| proxy | HTTP requests/s | CPU time per HTTP request | HTTPS requests/s | CPU time per HTTPS request | \
         peak memory |");
    say("|---|---|---|---|---|---|");
    for (row, proxy) in rows.iter().zip(&proxies) {
        say(&format!("{row} {:.1} MiB |", processes::peak_mebibytes(proxy.process.0.id().cast_signed())?));
    }
    Ok(())
}

fn wrk(proxy: &Proxy, url: &str, seconds: u32) -> Result<Run> {
    let pids = [proxy.process.0.id().cast_signed()];
    let before = processes::processor_time(&pids);
    let flags = format!("-t1 -c{CONNECTIONS} -d{seconds}s --timeout 10s {url} -H");
    let report = succeed(Command::new("wrk").args(flags.split(' ')).arg(format!("Host: {}.test", ROUTES - 1)));
    let cpu = processes::processor_time(&pids).saturating_sub(before);
    ensure!(!report.contains("Non-2xx") && !report.contains("Socket errors"), "{} failed:\n{report}", proxy.name);
    let count = report.lines().find_map(|line| line.split_once(" requests in "));
    let requests: f64 = count.context("wrk reports no count")?.0.trim().parse()?;
    let rate = report.lines().find_map(|line| line.strip_prefix("Requests/sec:"));
    let per_second = rate.context("wrk reports no rate")?.trim().parse()?;
    Ok(Run { per_second, cpu_micros: cpu.as_secs_f64() * 1e6 / requests })
}

impl Setup {
    fn new() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let flags =
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout key -out chain";
        succeed(Command::new("openssl").args(flags.split(' ')).current_dir(&dir));
        let (chain, key) = (fs::read_to_string(dir.path().join("chain"))?, fs::read_to_string(dir.path().join("key"))?);
        Ok(Self { dir, backend: free_address(), chain, key })
    }

    fn write(&self, name: &str, content: &str) -> Result<String> {
        let path = self.dir.path().join(name);
        fs::write(&path, content)?;
        Ok(path.display().to_string())
    }

    fn start(name: &'static str, command: &mut Command, addresses: [SocketAddr; 2]) -> Result<Proxy> {
        Ok(Proxy { name, process: Process::serving(command, addresses[0], &get("0.test"))?, addresses })
    }

    fn haproxy_command(&self, file: &str, global: &str, sections: &str) -> Result<Command> {
        let defaults = "defaults\n mode http\n timeout connect 5s\n timeout client 60s\n timeout server 60s";
        let config = self.write(file, &format!("global\n maxconn 1000\n {global}\n{defaults}\n{sections}\n"))?;
        let mut command = Command::new("haproxy");
        command.args(["-db", "-f", config.as_str()]);
        Ok(command)
    }

    /// Responds to everything with 100 bytes.
    fn backend(&self) -> Result<Process> {
        let response = format!("http-request return status 200 content-type text/plain string {}", "x".repeat(100));
        let sections = format!("frontend web\n bind {}\n {response}", self.backend);
        Process::serving(&mut self.haproxy_command("backend.cfg", "nbthread 1", &sections)?, self.backend, &get("test"))
    }

    fn haproxy(&self) -> Result<Proxy> {
        let addresses @ [http, https] = [free_address(), free_address()];
        let pem = self.write("haproxy.pem", &format!("{}{}", self.chain, self.key))?;
        let hosts: Vec<_> = (0..ROUTES).map(|route| format!("{route}.test web\n")).collect();
        let map = self.write("hosts.map", &hosts.concat())?;
        let sections = format!(
            "frontend proxy\n bind {http}\n bind {https} ssl crt {pem}\n option forwardfor\n \
             use_backend %[req.hdr(host),lower,map({map})]\nbackend web\n http-reuse always\n server one {}",
            self.backend
        );
        Self::start("HAProxy", &mut self.haproxy_command("haproxy.cfg", "", &sections)?, addresses)
    }

    fn kontiki(&self, program: &Path) -> Result<Proxy> {
        let addresses @ [http, https] = [free_address(), free_address()];
        let host = |route: usize| {
            let action = json!({"Forward": {"backends": [{"weight": 1, "service": "web"}]}});
            let rule = json!({"source": format!("Ingress/default/{route}"), "action": action});
            json!({"host": {"Exact": format!("{route}.test")}, "rules": [rule]})
        };
        let hosts: Vec<Value> = (0..ROUTES).map(host).collect();
        let listeners = json!([
            {"port": http.port(), "hosts": hosts},
            {"port": https.port(), "hosts": hosts, "tls": true, "certificates": [{"host": "Any", "certificate": "all"}]},
        ]);
        let content = json!({
            "table": {"listeners": listeners, "endpoints": {"web": [self.backend]}},
            "certificates": {"all": {"chain": self.chain, "key": self.key}},
        });
        let file = self.write("kontiki.json", &content.to_string())?;
        let mut command = Command::new(program);
        Self::start("Kontiki", command.args(["ingress-proxy", "--access-log=off", "--table-file"]).arg(file), addresses)
    }

    fn traefik(&self, program: &Path) -> Result<Proxy> {
        let addresses @ [http, https] = [free_address(), free_address()];
        let mut routers = serde_json::Map::new();
        for route in 0..ROUTES {
            let rule = format!("Host(`{route}.test`)");
            routers.insert(format!("http-{route}"), json!({"rule": rule, "service": "web", "entryPoints": ["http"]}));
            let secure = json!({"rule": rule, "service": "web", "entryPoints": ["https"], "tls": {}});
            routers.insert(format!("https-{route}"), secure);
        }
        let servers = json!([{"url": format!("http://{}", self.backend)}]);
        let content = json!({
            "http": {"routers": routers, "services": {"web": {"loadBalancer": {"servers": servers}}}},
            "tls": {"stores": {"default": {"defaultCertificate": {"certFile": self.chain, "keyFile": self.key}}}},
        });
        let mut command = Command::new(program);
        command
            .arg(format!("--providers.file.filename={}", self.write("traefik.yaml", &content.to_string())?))
            .args([format!("--entrypoints.http.address={http}"), format!("--entrypoints.https.address={https}")])
            // As k3s runs it, with the metrics that Kontiki's proxy always keeps.
            .args(["--metrics.prometheus=true", "--global.checknewversion=false", "--global.sendanonymoususage=false"]);
        Self::start("Traefik", &mut command, addresses)
    }
}

/// The time from the request that creates an Ingress until its host is served, and the memory of the proxy's pod.
fn new_routes(program: &Path) -> Result<()> {
    let cluster = Cluster::up(program, &["--masters", "1", "--workers", "1"]);
    let (kubectl, api) = (cluster.kubectl("kubectl"), free_address());
    kubectl.ok("run web --image=kontiki.io/demo:1 --port=8080 --expose");
    kubectl.ok("create ingress first --rule=first.test/*=web:8080");
    let address = eventually_blocking(TIMEOUT, || {
        let address = kubectl.ok("get ingress first -o jsonpath={.status.loadBalancer.ingress[0].ip}");
        address.parse().map(|address| SocketAddr::new(address, 80))
    });
    eventually_blocking(TIMEOUT, || ask(address, &get("first.test")));
    let mut command = kubectl.command(&format!("proxy --port={}", api.port()));
    let _kubectl = Process::serving(&mut command, api, &get("localhost"))?;
    let mut times = Vec::new();
    for route in 0..NEW_ROUTES {
        let (request, began) = (create_ingress(route), Instant::now());
        ask(api, &request)?;
        eventually_blocking(TIMEOUT, || ask(address, &get(&format!("{route}.test"))));
        times.push(began.elapsed());
    }
    times.sort();
    let (median, most) = (table::millis(times[NEW_ROUTES / 2]), table::millis(times[NEW_ROUTES - 1]));
    let memory = processes::peak_mebibytes(proxy_pid(&cluster).context("the proxy's process is gone")?)?;
    say(&format!("\nA new Ingress serves after {median}; the slowest of {NEW_ROUTES} took {most}."));
    say(&format!("The peak memory of the proxy's pod was {memory:.1} MiB."));
    Ok(())
}

fn create_ingress(route: usize) -> String {
    let backend = json!({"service": {"name": "web", "port": {"number": 8080}}});
    let http = json!({"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]});
    let rules = json!([{"host": format!("{route}.test"), "http": http}]);
    let body = json!({"metadata": {"name": format!("route-{route}")}, "spec": {"rules": rules}}).to_string();
    format!(
        "POST /apis/networking.k8s.io/v1/namespaces/default/ingresses HTTP/1.1\r\nHost: localhost\r\n\
         Connection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn proxy_pid(cluster: &Cluster) -> Option<i32> {
    let tag = cluster.tag();
    let has = |pid: i32, file: &str, text: &str| {
        fs::read_to_string(format!("/proc/{pid}/{file}")).is_ok_and(|content| content.contains(text))
    };
    let mut pids =
        fs::read_dir("/proc").ok()?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    pids.find(|pid| has(*pid, "cmdline", "\0ingress-proxy\0") && has(*pid, "cgroup", &tag))
}

fn get(host: &str) -> String {
    format!("GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
}

/// Sends a request that must succeed.
fn ask(address: SocketAddr, request: &str) -> Result<()> {
    let (mut stream, mut response) = (TcpStream::connect_timeout(&address, TIMEOUT)?, String::new());
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 20"), "{address} responded: {response}");
    Ok(())
}
