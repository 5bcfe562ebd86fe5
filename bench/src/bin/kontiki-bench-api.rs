//! The API part of `make bench`: one and three masters, compared with kube-apiserver and a server that does no work.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Result;
use bench::{
    SETTLING,
    api::{self, Endpoint, Operation},
    api_admission::{self, Webhook},
    api_ceiling, api_pods,
    api_servers::Ceiling,
    api_watchers,
    kube_apiserver::KubeApiserver,
    load::Figures,
    masters::Masters,
    processes,
    table::{self, Run},
};
use clap::Parser;
use test_cluster::Cluster;

/// Runs of each load; the median is kept.
const RUNS: usize = 3;
/// Lists of each form; the median is kept.
const LISTS: usize = 5;
/// How long a cluster rests before its memory is looked at.
const REST: Duration = Duration::from_secs(60);

/// Benchmarks the Kubernetes API against kube-apiserver and the ceiling.
#[derive(Parser)]
struct Arguments {
    /// Seconds per run; a shorter run may miss Kontiki's checkpoints
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki")]
    kontiki: PathBuf,
    /// Run only the benchmarks whose names contain one of these words
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Serve as the ceiling on this port instead (used by the bench itself)
    #[arg(long, hide = true, requires = "pki")]
    ceiling: Option<u16>,
    /// Serve as the admission webhook on this port instead (used by the bench itself)
    #[arg(long, hide = true, requires = "pki")]
    webhook: Option<u16>,
    /// The directory of the ceiling's or the webhook's certificates
    #[arg(long, hide = true)]
    pki: Option<PathBuf>,
}

impl Arguments {
    fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|word| name.contains(word.as_str()))
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    let runtime = bench::runtime(arguments.ceiling.is_some())?;
    if let (Some(port), Some(pki)) = (arguments.webhook, &arguments.pki) {
        return runtime.block_on(api_admission::serve(port, pki));
    }
    match (arguments.ceiling, &arguments.pki) {
        (Some(port), Some(pki)) => runtime.block_on(api_ceiling::serve(([127, 0, 0, 1], port).into(), pki)),
        _ => runtime.block_on(async {
            tokio::select! {
                biased;
                // The servers are ended on the way out.
                _ = tokio::signal::ctrl_c() => Ok(()),
                measured = measure(&arguments) => measured,
            }
        }),
    }
}

/// Servers under one load.
struct Side {
    endpoints: Vec<Endpoint>,
    pids: Vec<i32>,
}

async fn measure(arguments: &Arguments) -> Result<()> {
    let together = LOADS.iter().map(|(name, _)| *name).chain([FAN_OUT, READY]);
    if together.into_iter().any(|name| arguments.wants(name)) {
        compared(arguments).await?;
    } else {
        say(FACTS_HEAD);
    }
    if arguments.wants(MEMORY) {
        let [one, three] = [at_rest(arguments, "1").await?, at_rest(arguments, "3").await?];
        say(&format!("| {MEMORY} | {one} | {three} | {} |", peer_at_rest().await?));
    }
    if arguments.wants(UNWANTED) {
        say(&format!("| {UNWANTED} | {} | | |", unwanted(arguments).await?));
    }
    if arguments.wants(LARGE) {
        for (what, figure) in large(arguments).await? {
            say(&format!("| {LARGE}: {what} | {figure} | | |"));
        }
    }
    if arguments.wants(ADMISSION) {
        admission(arguments).await?;
    }
    Ok(())
}

/// CEL rules and a webhook on one master and on kube-apiserver, and what hooks cost a request that matches none.
async fn admission(arguments: &Arguments) -> Result<()> {
    let folder = tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(".")?;
    let duration = Duration::from_secs(arguments.seconds);
    let webhook = Webhook::start(folder.path())?;
    let (master, peer) = (Masters::start(&arguments.kontiki, 1).await?, KubeApiserver::start(folder.path()).await?);
    let sides = [(master.endpoints()[0].clone(), master.pids()), (peer.endpoints()[0].clone(), peer.pids())];
    for (endpoint, _) in &sides {
        webhook.install(endpoint).await?;
    }
    say(&format!("\n{ADMISSION_HEAD}"));
    for (name, plural) in
        [("with 20 rules", api_admission::WITH_RULES), ("through one webhook", api_admission::WITH_WEBHOOK)]
    {
        let mut medians = Vec::new();
        for (endpoint, pids) in &sides {
            let mut runs = Vec::new();
            for _ in 0..RUNS {
                runs.push(costed(pids, api_admission::run(plural, duration, endpoint)).await?);
            }
            medians.extend(table::median(runs));
            tokio::time::sleep(SETTLING).await;
        }
        say(&format!("| create a custom resource {name} | {} |", side_by_side(&medians)));
    }
    drop((master, peer));

    // With and without hooks in turns, on one server, since the difference is smaller than the machine's drift.
    let master = Masters::start(&arguments.kontiki, 1).await?;
    let (endpoints, pids) = (master.endpoints(), master.pids());
    api::fill(&endpoints[0]).await?;
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for turn in 0..4 * RUNS + 2 {
        let hooked = matches!(turn % 4, 1 | 2);
        api_admission::remove_hooks(&endpoints[0]).await?;
        if hooked {
            webhook.add_bystanders(&endpoints[0]).await?;
        }
        let run = costed(&pids, api::run(Operation::Update, duration, endpoints)).await?;
        if hooked { with.push(run) } else { without.push(run) }
    }
    let medians: Vec<Run> = [with, without].into_iter().filter_map(table::median).collect();
    let count = api_admission::BYSTANDERS;
    say(&format!(
        "\n| 1 master | with {count} policies and {count} webhooks | without | ratio | CPU time per operation |"
    ));
    say(&format!(
        "|---|---|---|---|---|\n| update a ConfigMap, which none of them matches | {} |",
        side_by_side(&medians)
    ));
    Ok(())
}

/// The cells of two runs, the ratio of their rates, and their CPU times.
fn side_by_side(runs: &[Run]) -> String {
    let [first, second] = runs else { return String::new() };
    let cells = [first, second].map(|run| table::cell(Some(&run.figures))).join(" | ");
    let costs = [first.servers, second.servers].map(table::micros).join(", ");
    format!("{cells} | {:.2}× | {costs}", first.figures.rate / second.figures.rate)
}

/// Loads on one master, on three, on kube-apiserver, and on the ceiling.
async fn compared(arguments: &Arguments) -> Result<()> {
    let folder = tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(".")?;
    let mut one = Masters::start(&arguments.kontiki, 1).await?;
    let mut three = Masters::start(&arguments.kontiki, 3).await?;
    let ceiling = Ceiling::start(folder.path()).await?;
    let peer_folder = tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(".")?;
    let peer = KubeApiserver::start(peer_folder.path()).await?;
    for endpoints in [one.endpoints(), three.endpoints(), peer.endpoints()] {
        api::fill(&endpoints[0]).await?;
    }
    // The processes are others afterwards.
    let young = if arguments.wants(READY) { Some(restarted(&mut one, &mut three).await?) } else { None };
    let sides = [
        Side { endpoints: one.endpoints().to_vec(), pids: one.pids() },
        Side { endpoints: three.endpoints().to_vec(), pids: three.pids() },
        Side { endpoints: peer.endpoints().to_vec(), pids: peer.pids() },
        Side { endpoints: ceiling.endpoints().to_vec(), pids: ceiling.pids() },
    ];
    say(HEAD);
    for (name, operation) in LOADS {
        if arguments.wants(name) {
            compare(name, operation, Duration::from_secs(arguments.seconds), &sides).await?;
        }
    }
    say(&format!("\n{FACTS_HEAD}"));
    if arguments.wants(FAN_OUT) {
        let mut cells = Vec::new();
        for endpoints in [one.endpoints(), three.endpoints(), peer.endpoints()] {
            // kube-apiserver ends the watches of those who cannot keep up, and a busy machine keeps up with nothing.
            cells.push(median_fan_out(endpoints).await.map_or_else(|error| error.to_string(), table::seconds));
        }
        say(&format!("| {FAN_OUT} | {} |", cells.join(" | ")));
    }
    if let Some(young) = young {
        say(&format!("| {READY}, 500 objects | {young} | {} (none) |", table::seconds(peer.ready_after())));
        say(&format!("| {READY}, all objects of the loads above | {} | |", restarted(&mut one, &mut three).await?));
    }
    Ok(())
}

/// Two cells of how long a master takes from its start until it is ready: a single one, and one of three.
async fn restarted(one: &mut Masters, three: &mut Masters) -> Result<String> {
    let (one, three) = (median_restart(one).await?, median_restart(three).await?);
    Ok(format!("{} | {}", table::seconds(one), table::seconds(three)))
}

/// What a watch costs whom no event concerns: how much more an update costs, for each selector.
async fn unwanted(arguments: &Arguments) -> Result<String> {
    let master = Masters::start(&arguments.kontiki, 1).await?;
    let (endpoints, pids) = (master.endpoints(), master.pids());
    api::fill(&endpoints[0]).await?;
    let duration = Duration::from_secs(arguments.seconds);
    let mut costs = [Duration::ZERO; 2];
    for (with, cost) in costs.iter_mut().enumerate() {
        let watches = if with == 1 { Some(api_watchers::bystanders(&endpoints[0]).await?) } else { None };
        let mut runs = Vec::new();
        for _ in 0..RUNS {
            runs.push(costed(&pids, api::run(Operation::Update, duration, endpoints)).await?);
        }
        *cost = table::median(runs).map_or(Duration::ZERO, |run| run.servers);
        drop(watches);
    }
    let more = costs[1].saturating_sub(costs[0]) / u32::try_from(api_watchers::SELECTORS)?;
    Ok(format!(
        "{:.2} µs ({} instead of {})",
        more.as_secs_f64() * 1e6,
        table::micros(costs[1]),
        table::micros(costs[0])
    ))
}

/// What a master does with many pods.
async fn large(arguments: &Arguments) -> Result<Vec<(String, String)>> {
    let master = Masters::start(&arguments.kontiki, 1).await?;
    let (endpoint, pid) = (&master.endpoints()[0], master.pids()[0]);
    let start = Instant::now();
    api_pods::fill(endpoint).await?;
    let rate = api_pods::PODS as f64 / start.elapsed().as_secs_f64();
    let mut rows = vec![("made".to_owned(), format!("{rate:.0}/s"))];
    let mut memory = processes::proportional_mebibytes(pid)?;
    rows.push(("memory of the master (PSS), at once".to_owned(), format!("{memory:.0} MiB")));
    tokio::time::sleep(REST).await;
    memory = processes::proportional_mebibytes(pid)?;
    rows.push(("the same a minute later".to_owned(), format!("{memory:.0} MiB")));
    let mut connection = endpoint.connect().await?;
    for (form, accept) in [("JSON", api::JSON), ("protobuf", api_pods::PROTOBUF)] {
        let mut times = Vec::new();
        let mut bytes = 0;
        for _ in 0..LISTS {
            let (time, size) = api_pods::list(&mut connection, accept).await?;
            times.push(time);
            bytes = size;
        }
        times.sort();
        let what = format!("a list of {} as {form}, {:.0} MiB", api_pods::LISTED, bytes as f64 / 1024.0 / 1024.0);
        rows.push((what, format!("{:.0} ms", times[LISTS / 2].as_secs_f64() * 1e3)));
    }
    Ok(rows)
}

/// Loads that are compared with the ceiling.
const LOADS: [(&str, Operation); 4] = [
    ("create", Operation::Create),
    ("get", Operation::Get),
    ("list of 500", Operation::List),
    ("update", Operation::Update),
];
const FAN_OUT: &str = "watch: 500 updates delivered to 100 watchers";
const READY: &str = "ready after its start";
const MEMORY: &str = "memory of a master (PSS), idle for a minute, two nodes";
const UNWANTED: &str =
    "extra CPU time per selector for an update that matches none of 1,000 watchers with 100 selectors";
const ADMISSION: &str = "admission";
const ADMISSION_HEAD: &str = "| load, 16 connections | 1 master | kube-apiserver and etcd | ratio | CPU time per operation |\n\
 |---|---|---|---|---|";
const LARGE: &str = "100,000 pods of 7 KiB";

const HEAD: &str = "| load, 1 KiB ConfigMaps, 16 connections | 1 master | 3 masters | kube-apiserver and etcd, one each | ceiling | \
 1 master, 3 masters / kube-apiserver | 1 master / ceiling | CPU time per operation: 1 master, 3 masters, \
 kube-apiserver and etcd, ceiling, generator |\n|---|---|---|---|---|---|---|---|";
const FACTS_HEAD: &str = "| what | 1 master | 3 masters | kube-apiserver and etcd, one each |\n|---|---|---|---|";

/// Runs a load on each side in turn, and prints its row.
async fn compare(name: &str, operation: Operation, duration: Duration, sides: &[Side; 4]) -> Result<()> {
    let mut runs = [const { Vec::new() }; 4];
    for (side, runs) in sides.iter().zip(&mut runs) {
        // Without a pause, so that what a server puts off falls into its own runs.
        for _ in 0..RUNS {
            runs.push(costed(&side.pids, api::run(operation, duration, &side.endpoints)).await?);
        }
        if matches!(operation, Operation::Create | Operation::Update) {
            tokio::time::sleep(SETTLING).await;
        }
    }
    let [Some(one), Some(three), Some(peer), Some(ceiling)] = runs.map(table::median) else { return Ok(()) };
    let cells = [&one, &three, &peer].map(|run| table::cell(Some(&run.figures))).join(" | ");
    let costs =
        [one.servers, three.servers, peer.servers, ceiling.servers, one.generator].map(table::micros).join(", ");
    let rates = [&one, &three, &peer, &ceiling].map(|run| run.figures.rate);
    say(&format!(
        "| {name} | {cells} | {:.0}/s | {:.1}×, {:.1}× | {:.2} | {costs} |",
        rates[3],
        rates[0] / rates[2],
        rates[1] / rates[2],
        rates[0] / rates[3]
    ));
    Ok(())
}

/// Measures what a load costs the servers and this process.
async fn costed(pids: &[i32], load: impl Future<Output = Result<Figures>>) -> Result<Run> {
    let own = [i32::try_from(std::process::id())?];
    let before = (processes::processor_time(pids), processes::processor_time(&own));
    let figures = load.await?;
    let after = (processes::processor_time(pids), processes::processor_time(&own));
    Ok(Run::new(figures, after.0.saturating_sub(before.0), after.1.saturating_sub(before.1)))
}

async fn median_fan_out(endpoints: &[Endpoint]) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..RUNS {
        times.push(api_watchers::run(endpoints).await?);
    }
    times.sort();
    Ok(times[RUNS / 2])
}

async fn median_restart(masters: &mut Masters) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..RUNS {
        times.push(masters.restart().await?);
    }
    times.sort();
    Ok(times[RUNS / 2])
}

/// The memory of each process after a rest, which is what is asked for: there is no condition to wait for.
async fn rested(pids: &[i32]) -> Result<Vec<f64>> {
    tokio::time::sleep(REST).await;
    pids.iter().copied().map(processes::proportional_mebibytes).collect()
}

/// The memory of each master after a rest.
async fn at_rest(arguments: &Arguments, masters: &str) -> Result<String> {
    let program = std::fs::canonicalize(&arguments.kontiki)?;
    let cluster = Cluster::up(program, &["--masters", masters, "--workers", "2"]);
    let pids: Vec<i32> = cluster.masters().iter().map(|(name, _)| cluster.pid(name, "server").as_raw()).collect();
    let sizes = rested(&pids).await?;
    let (least, most) = sizes.iter().fold((f64::MAX, 0.0_f64), |(a, b), size| (a.min(*size), b.max(*size)));
    Ok(format!("{least:.0} to {most:.0} MiB"))
}

/// The memory of kube-apiserver and of etcd, after the same rest but without nodes.
async fn peer_at_rest() -> Result<String> {
    let folder = tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(".")?;
    let peer = KubeApiserver::start(folder.path()).await?;
    let sizes = rested(&peer.pids()).await?;
    Ok(sizes.iter().map(|size| format!("{size:.0}")).collect::<Vec<_>>().join(" + ") + " MiB, no nodes")
}

#[allow(clippy::print_stdout, reason = "a bench is for reading")]
fn say(line: &str) {
    println!("{line}");
}
