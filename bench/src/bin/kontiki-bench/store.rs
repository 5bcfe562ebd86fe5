//! The store part of `make bench`: Kontiki compared with etcd and the ceilings.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use bench::{
    FILL_BYTES, FILL_KEYS, SETTLING, ceiling, disk,
    etcd::{self, Etcd},
    faults,
    load::{self, Figures, Load, Operation},
    masters::Masters,
    processes,
    running::Running,
    server::{self, Members},
    table::{self, Run, say},
    turns::{self, Build},
    watchers::{self, Watchers},
};
use clap::{Parser, ValueEnum};
use kontiki_access::etcd::Access as EtcdAccess;
use nix::sys::signal::Signal;
use testing::{free_address, kubernetes::Process};
use tonic::transport::Channel;

/// Runs of each load; the median is kept.
const RUNS: usize = 3;
/// Clients on one connection.
const CLIENTS_A_CONNECTION: usize = 10;
/// Connections to the one member that has all watches.
const CROWDED_CONNECTIONS: usize = 6;
/// Leaders killed, and leaders stopped in order.
const KILLS: usize = 10;
const STOPS: usize = 5;

const PUT: Operation = Operation::Put { bytes: 256 };
/// Loads on stores that are empty at first, and their clients.
const LOADS: [(&str, Operation, usize); 5] = [
    ("put 256 B, 1 client", PUT, 1),
    ("put 256 B, 64 clients", PUT, 64),
    ("put 256 B, 1000 clients", PUT, 1000),
    ("get, linearizable, 64 clients", Operation::Get, 64),
    ("compare-and-swap (get, then txn) 256 B, 64 clients", Operation::CompareAndSwap { bytes: 256 }, 64),
];

/// Benchmarks Kontiki's store against etcd and the ceilings.
#[derive(Parser)]
struct Arguments {
    /// Seconds per run; a shorter run may miss Kontiki's checkpoints
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    kontiki: PathBuf,
    #[command(flatten)]
    etcd: etcd::Choice,
    /// Measure these servers only
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Kind::Kontiki, Kind::Etcd, Kind::Ceiling])]
    servers: Vec<Kind>,
    /// Run only the benchmarks whose names contain one of these words
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Measure running members instead of starting Kontiki; the directory holds ca.crt, client.crt, client.key, urls,
    /// pids
    #[arg(long)]
    running: Option<PathBuf>,
    /// Only compare puts, gets and transactions with another kontiki binary, in alternating time slices
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["servers", "running"])]
    against: Option<PathBuf>,
    /// Serve as the ceiling on this port instead (used by the bench itself)
    #[arg(long, hide = true, requires = "pki")]
    ceiling: Option<u16>,
    /// The directory of the ceiling's certificates
    #[arg(long, hide = true)]
    pki: Option<PathBuf>,
}

/// A server that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Kontiki,
    Etcd,
    Ceiling,
}

const KINDS: [Kind; 3] = [Kind::Kontiki, Kind::Etcd, Kind::Ceiling];

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    arguments.etcd.apply()?;
    if tls_provider::provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    let runtime = bench::runtime(arguments.ceiling.is_some())?;
    match (arguments.ceiling, &arguments.pki) {
        (Some(port), Some(pki)) => runtime.block_on(ceiling::serve(([127, 0, 0, 1], port).into(), pki)),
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

/// The members of one store, and what of them has been measured.
struct Measured {
    kind: Kind,
    members: Box<dyn Members>,
}

/// What the bench was told to do, and where.
struct Bench<'a> {
    arguments: &'a Arguments,
    folder: tempfile::TempDir,
    pki: PathBuf,
    starts: usize,
}

impl Bench<'_> {
    fn wants(&self, name: &str) -> bool {
        self.arguments.only.is_empty() || self.arguments.only.iter().any(|word| name.contains(word.as_str()))
    }

    /// Starts a server with empty directories.
    async fn start(&mut self, kind: Kind) -> Result<Box<dyn Members>> {
        self.starts += 1;
        Ok(match (kind, &self.arguments.running) {
            (Kind::Kontiki, Some(running)) => Box::new(Running::load(running)?),
            (Kind::Kontiki, None) => Box::new(Masters::start(&self.arguments.kontiki, 3).await?),
            (Kind::Etcd, _) => {
                let folder = self.folder.path().join(format!("etcd-{}", self.starts));
                std::fs::create_dir(&folder)?;
                Box::new(Etcd::start(&folder, &self.pki)?)
            }
            (Kind::Ceiling, _) => Box::new(Ceiling::start(&self.pki)?),
        })
    }

    fn kinds(&self) -> impl Iterator<Item = Kind> + use<'_> {
        KINDS.into_iter().filter(|kind| self.arguments.servers.contains(kind))
    }

    async fn start_all(&mut self, kinds: &[Kind]) -> Result<Vec<Measured>> {
        let mut all = Vec::new();
        for kind in kinds {
            let members = self.start(*kind).await?;
            server::all_serve(&*members).await?;
            all.push(Measured { kind: *kind, members });
        }
        Ok(all)
    }
}

async fn measure(arguments: &Arguments) -> Result<()> {
    let folder = tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(".")?;
    let pki = folder.path().join("pki");
    std::fs::create_dir(&pki)?;
    etcd::certificates(&pki)?;
    let mut bench = Bench { arguments, folder, pki, starts: 0 };
    if let Some(other) = &arguments.against {
        return compare_builds(&bench, other).await;
    }
    if arguments.servers.contains(&Kind::Etcd) {
        say(&format!("etcd is {}.", etcd::version()?));
    }
    say(&format!(
        "raw append of 512 B + fdatasync: {:.0}/s\n",
        disk::appends(bench.folder.path(), Duration::from_secs(2))?
    ));
    say(table::HEAD);
    let mut facts = Facts::default();
    measure_small(&mut bench, &mut facts).await?;
    measure_filled(&mut bench, &mut facts).await?;
    measure_faults(&mut bench, &mut facts).await?;
    if !facts.0.is_empty() {
        say(&format!("\n{}", table::FACTS_HEAD));
    }
    for Fact { name, cells } in &facts.0 {
        say(&table::fact(name, cells));
    }
    Ok(())
}

async fn compare_builds(bench: &Bench<'_>, other: &Path) -> Result<()> {
    let (this, other) = (Masters::start(&bench.arguments.kontiki, 3).await?, Masters::start(other, 3).await?);
    say(turns::HEAD);
    for (name, operation, clients) in LOADS.into_iter().filter(|(name, ..)| bench.wants(name)) {
        let build = async |masters: &Masters| {
            server::all_serve(masters).await?;
            let channels = server::channels(masters, clients.div_ceil(CLIENTS_A_CONNECTION)).await?;
            anyhow::Ok(Build { channels, pids: masters.pids() })
        };
        let load = Load { operation, clients, duration: Duration::from_secs(bench.arguments.seconds) };
        say(&turns::compare(name, load, [build(&this).await?, build(&other).await?]).await?);
    }
    Ok(())
}

/// One line of the second table.
struct Fact {
    name: String,
    /// In the order of [`KINDS`].
    cells: [Option<String>; 3],
}

#[derive(Default)]
struct Facts(Vec<Fact>);

impl Facts {
    fn add(&mut self, name: &str, kind: Kind, text: String) {
        let at = self.0.iter().position(|fact| fact.name == name).unwrap_or_else(|| {
            self.0.push(Fact { name: name.into(), cells: Default::default() });
            self.0.len() - 1
        });
        self.0[at].cells[kind as usize] = Some(text);
    }
}

/// Loads on stores that are empty at first.
async fn measure_small(bench: &mut Bench<'_>, facts: &mut Facts) -> Result<()> {
    let watches = [
        ("watch, 1000 watches on 50 streams, 30 puts/s", 1000, 50, 30),
        ("watch, 10,000 watches on 100 streams of one member, 3 puts/s", 10_000, 100, 3),
    ];
    let names = LOADS.iter().map(|(name, ..)| *name).chain(watches.iter().map(|(name, ..)| *name));
    if !names.into_iter().any(|name| bench.wants(name)) {
        return Ok(());
    }
    let kinds: Vec<Kind> = bench.kinds().collect();
    let servers = bench.start_all(&kinds).await?;
    for (name, operation, clients) in LOADS {
        if bench.wants(name) {
            let duration = Duration::from_secs(bench.arguments.seconds);
            compare(name, Load { operation, clients, duration }, &servers).await?;
        }
    }
    for (name, watches, streams, puts_a_second) in watches {
        if bench.wants(name) {
            let duration = Duration::from_secs(bench.arguments.seconds);
            let load = Watchers { watches, streams, puts_a_second, duration };
            for Measured { kind, members } in &servers {
                facts.add(name, *kind, watched(load, &**members).await?);
                settle(*kind, &servers).await;
            }
        }
    }
    Ok(())
}

/// The cell of the run whose 99th percentile is the median.
async fn watched(load: Watchers, members: &dyn Members) -> Result<String> {
    let channels: Vec<Channel> = if load.watches > 1000 {
        let count = members.urls().len();
        server::channels(members, CROWDED_CONNECTIONS * count).await?.into_iter().step_by(count).collect()
    } else {
        server::channels(members, load.streams).await?
    };
    let (mut runs, stolen_before) = (Vec::new(), processes::stolen_time()?);
    for _ in 0..RUNS {
        runs.push(costed(members, watchers::run(load, &channels)).await?);
    }
    runs.sort_by_key(|run| run.figures.p99);
    let Run { figures, servers, .. } = &runs[RUNS / 2];
    let (cell, micros) = (table::cell(Some(figures)), servers.as_secs_f64() * 1e6);
    // The slowest two puts make the 99th percentile, and a few stolen milliseconds make a slow put.
    let stolen = processes::stolen_time()?.saturating_sub(stolen_before).as_millis();
    Ok(format!("{cell}, {micros:.1} µs of CPU time per event, {stolen} ms stolen"))
}

/// Runs a load on each server in turn, and prints its row.
async fn compare(name: &str, load: Load, servers: &[Measured]) -> Result<()> {
    let connections = load.clients.div_ceil(CLIENTS_A_CONNECTION);
    let mut runs = KINDS.map(|_| Vec::new());
    for Measured { kind, members } in servers {
        let channels = server::channels(&**members, connections).await?;
        // Without a pause, so that what a server puts off falls into its own runs.
        for _ in 0..RUNS {
            runs[*kind as usize].push(costed(&**members, load::run(load, &channels)).await?);
        }
        settle(*kind, servers).await;
    }
    let [ours, etcd, ceiling] = runs.map(table::median);
    say(&table::row(name, ours.as_ref(), etcd.as_ref(), ceiling.as_ref()));
    Ok(())
}

/// Keeps what is left of one server's load out of the next one's runs.
async fn settle(kind: Kind, servers: &[Measured]) {
    if kind == Kind::Kontiki && servers.len() > 1 {
        tokio::time::sleep(SETTLING).await;
    }
}

/// Measures what a load costs the servers and this process.
async fn costed(members: &dyn Members, load: impl Future<Output = Result<Figures>>) -> Result<Run> {
    let (pids, own) = (server::pids(members), [i32::try_from(std::process::id())?]);
    let before = (processes::processor_time(&pids), processes::processor_time(&own));
    let figures = load.await?;
    let after = (processes::processor_time(&pids), processes::processor_time(&own));
    Ok(Run::new(figures, after.0.saturating_sub(before.0), after.1.saturating_sub(before.1)))
}

/// Memory, lists and restarts of stores with many keys.
async fn measure_filled(bench: &mut Bench<'_>, facts: &mut Facts) -> Result<()> {
    let (memory, list, restart) = (
        "memory, 100 k keys × 1 KiB",
        "list 500 of 100 k keys × 1 KiB, 8 clients",
        "restart to serving, 100 k keys × 1 KiB",
    );
    if ![memory, list, restart].into_iter().any(|name| bench.wants(name)) {
        return Ok(());
    }
    let kinds: Vec<Kind> = bench.kinds().collect();
    let mut servers = bench.start_all(&kinds).await?;
    for Measured { kind, members } in servers.iter().filter(|server| server.kind != Kind::Ceiling) {
        load::fill(FILL_KEYS, FILL_BYTES, &server::channels(&**members, 6).await?).await?;
        let pids = server::pids(&**members);
        let sizes: Vec<f64> = pids.iter().copied().flat_map(processes::resident_mebibytes).collect();
        let (least, most) = sizes.iter().fold((f64::MAX, 0.0_f64), |(a, b), size| (a.min(*size), b.max(*size)));
        let peak = pids.into_iter().flat_map(processes::peak_mebibytes).fold(most, f64::max);
        facts.add(memory, *kind, format!("{least:.0} to {most:.0} MiB, {peak:.0} at the peak"));
    }
    if bench.wants(list) {
        let operation = Operation::List { limit: 500 };
        compare(list, Load { operation, clients: 8, duration: Duration::from_secs(bench.arguments.seconds) }, &servers)
            .await?;
    }
    for Measured { kind, members } in servers.iter_mut().filter(|server| server.kind != Kind::Ceiling) {
        if bench.wants(restart) {
            let mut times = Vec::new();
            for _ in 0..RUNS {
                times.push(faults::restart(&mut **members).await?);
            }
            times.sort();
            facts.add(restart, *kind, say_times(&times)?);
        }
    }
    Ok(())
}

/// Leaders that go away.
async fn measure_faults(bench: &mut Bench<'_>, facts: &mut Facts) -> Result<()> {
    let stopped = "graceful leader shutdown under 64 writers, longest gap";
    let killed = "leader killed under 64 writers, longest gap";
    let kinds: Vec<Kind> = bench.kinds().filter(|kind| *kind != Kind::Ceiling).collect();
    for kind in kinds {
        if ![stopped, killed].into_iter().any(|name| bench.wants(name)) {
            return Ok(());
        }
        let mut members = bench.start(kind).await?;
        server::all_serve(&*members).await?;
        for (name, signal, times) in [(stopped, Signal::SIGTERM, STOPS), (killed, Signal::SIGKILL, KILLS)] {
            if bench.wants(name) {
                let lost = faults::lose_leaders(&mut *members, signal, times).await;
                let gaps = lost.with_context(|| format!("{kind:?}: {name}"))?;
                facts.add(name, kind, say_times(&gaps)?);
            }
        }
    }
    Ok(())
}

fn say_times(sorted: &[Duration]) -> Result<String> {
    let (median, worst) = faults::median_and_worst(sorted)?;
    Ok(format!("{} median, {} worst of {}", table::seconds(median), table::seconds(worst), sorted.len()))
}

/// A server that answers without work, in a process of its own.
struct Ceiling {
    process: Process,
    access: EtcdAccess,
    urls: Vec<String>,
}

impl Ceiling {
    fn start(pki: &Path) -> Result<Self> {
        let address = free_address();
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--ceiling", &address.port().to_string(), "--pki"]).arg(pki);
        let process = Process::spawn(&mut command, &pki.join("ceiling.log"))?;
        Ok(Self { process, access: EtcdAccess::load(pki)?, urls: vec![format!("https://{address}")] })
    }
}

impl Members for Ceiling {
    fn access(&self) -> &EtcdAccess {
        &self.access
    }

    fn urls(&self) -> &[String] {
        &self.urls
    }

    fn pid(&self, _member: usize) -> Result<i32> {
        Ok(i32::try_from(self.process.id())?)
    }

    fn end(&mut self, _member: usize, _signal: Signal) -> Result<()> {
        anyhow::bail!("the ceiling is not ended")
    }

    fn start(&mut self) -> Result<()> {
        Ok(())
    }
}
