//! One chaos run: prepare, inject, heal, collect, check and report.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::OptionFuture;
use kontiki_access::cluster::Cluster;
use kontiki_host::{machine, shutdown};
use parking_lot::Mutex;
use tokio::{task::block_in_place, time::sleep};

use self::{
    driver::{Done, Driver},
    plan::Plan,
};
use crate::{
    args::RunArgs,
    clients::{
        applications::{self, Applications, Machines, Measured, Observed},
        probes::{Probed, Prober},
        registers::Registers,
        service::{Asked, Service},
        session::Session,
        traffic::{self, Traffic},
        watchers::{Heard, Watchers},
        workload::{Ended, Workload},
        writer::{History, Writer},
    },
    faults::{Fault, guard::Guard, power, record, upgrade},
    observer::Observer,
    oracles::{
        self,
        evidence::{API_WRITER, Evidence, Injected, Written, rebooted},
    },
    report::{Report, write_unfinished},
    usage::cluster,
};

mod driver;
pub(crate) mod manual;
mod plan;
mod preflight;

/// Writes of each writer that show that writing works, before the first fault.
const WARM_UP_WRITES: usize = 20;
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long watchers may take to hear of the last change.
const WATCH_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(20);

/// Runs; true when every promise was kept.
pub(crate) async fn run(args: &RunArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    // A run that is killed must not leave the reports of an earlier one.
    write_unfinished(args, "the run is still under way, or was killed")?;
    let outcome = attempt(args, say).await;
    if let Err(error) = &outcome
        && let Err(unwritten) = write_unfinished(args, &format!("{error:#}"))
    {
        say(&format!("{unwritten:#}"));
    }
    outcome
}

async fn attempt(args: &RunArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    // Mistakes on the command line are told even where there is no cluster.
    let known = Cluster::load(&args.folder.dir)?;
    let plan = Plan::read(args, known.as_ref(), Fault::machine_lacks, || u64::from(rand::random::<u32>()))?;
    let cluster = cluster(&args.folder.dir)?;
    preflight::programs(&plan.faults())?;
    let program = upgrade::program(args.upgrade_to.as_deref()).await?;
    let held = preflight::take(&cluster, say)?;
    let began = jiff::Timestamp::now();
    // A killed run's namespace may still be on its way out: a run that follows at once needs another name.
    let mut session = Session::open(&cluster, began.as_millisecond()).await?;
    if plan.schedule.iter().any(|planned| planned.fault.load().is_some()) || plan.is_of_machines() {
        session.write_lightly(plan.length);
        machine::use_all_descriptors();
    }
    let observer = session.observe(&cluster);
    preflight::healthy(&cluster, &observer, &session.kube).await?;
    session.clean_up().await?;
    let (faults, seconds) = (plan.schedule.len(), plan.length.as_secs());
    say(&format!("seed {}: {faults} faults in {seconds} s; the same again:\n  {}", plan.seed, plan.repeat));
    let stop = shutdown::on_signal();
    let clients = Clients::start(&cluster, &session, &plan).await;
    let (clients, before) = match clients {
        Ok(clients) => (clients, (session.containers().await?, session.live_pods().await?, session.nodes().await?)),
        Err(error) => {
            session.clean_up().await?;
            return Err(error);
        }
    };
    let epoch = Instant::now();
    let safety = Safety { _held: held, _guard: Guard::start(&cluster)? };
    let driver = Driver {
        cluster: &cluster,
        session: &session,
        observer: &observer,
        epoch,
        stop: stop.clone(),
        program,
        victim: plan.victim.as_deref(),
        traffic: clients.traffic.as_ref(),
        applications: clients.applications.as_ref(),
        machines: clients.machines.as_ref(),
        run_dir: power::run_dir(args.keep_run_dir),
        limits: plan.limits,
        done: Mutex::new(Done::default()),
    };
    let driven = driver.run(&plan.schedule, say).await;
    drop(safety);
    let rest = (epoch + plan.length).saturating_duration_since(Instant::now());
    tokio::select! { () = sleep(rest) => {}, () = stop.cancelled() => {} }
    let length = epoch.elapsed();
    let mut errors: Vec<String> = driven.err().map(|error| format!("{error:#}")).into_iter().collect();
    if stop.is_cancelled() && errors.is_empty() {
        errors.push("it was interrupted".into());
    }
    let injected = std::mem::take(&mut driver.done.lock().injected);
    let collected = collect(&session, &observer, clients, injected, (epoch, length), &plan).await;
    let cleaned = session.clean_up().await;
    let mut evidence = collected.context("the cluster was healed, but the run cannot be evaluated")?;
    errors.extend(cleaned.err().map(|error| format!("cannot remove what it wrote: {error:#}")));
    (evidence.containers.0, evidence.live_pods.0, evidence.nodes.0) = before;
    evidence.containers.0.retain(|pod, _| must_stay(pod, &plan));
    evidence.live_pods.0.retain(|pod| must_stay(pod, &plan));
    evidence.errors = errors;
    report(args, &plan, &evidence, &cluster, began, say)
}

/// Whether a pod is none of those that the run's faults replace or crash on purpose.
fn must_stay(pod: &str, plan: &Plan) -> bool {
    !traffic::is_transient(pod) && (plan.is_of_machines() || !applications::has_pod(pod))
}

/// The cluster is let go before the guard looks: where something could not be healed, the guard tries again.
struct Safety {
    _held: record::Hold,
    _guard: Guard,
}

/// Everything that uses the cluster while faults come and go.
struct Clients {
    watchers: Watchers,
    etcd: Writer,
    api: Writer,
    registers: Registers,
    service: Option<Service>,
    traffic: Option<Traffic>,
    applications: Option<Applications>,
    machines: Option<Machines>,
    probers: Vec<Prober>,
    workload: Option<Workload>,
}

impl Clients {
    /// Starts them, and waits until all are served.
    async fn start(cluster: &Cluster, session: &Session, plan: &Plan) -> Result<Self> {
        let masters: Vec<(String, String)> =
            cluster.masters().map(|host| (host.name.clone(), host.address.to_string())).collect();
        let watchers = session.watch().await?;
        let has_pairs = plan.schedule.iter().any(|planned| planned.fault.second().is_some());
        let applications = OptionFuture::from(has_pairs.then(|| Applications::start(session, cluster)));
        let machines = plan.is_of_machines().then(|| Machines::start(session, cluster, &plan.measure_at));
        let machines = OptionFuture::from(machines).await.transpose().context("the run's web server does not serve")?;
        let service = OptionFuture::from(machines.is_none().then(|| Service::start(session, cluster)));
        let (service, applications) = tokio::join!(service, applications);
        let (service, applications) =
            (service.transpose()?.flatten(), applications.transpose().context("the run's applications do not serve")?);
        let needs_traffic = plan.schedule.iter().any(|planned| planned.fault.is_of_traffic());
        let traffic = OptionFuture::from(needs_traffic.then(|| Traffic::start(session, cluster))).await;
        let clients = Self {
            traffic: traffic.transpose().context("cannot send requests from outside")?,
            applications,
            machines,
            watchers,
            etcd: Writer::through_etcd(&cluster.dir, &masters, &session.place)?,
            api: Writer::through_kubeconfig(&cluster.dir, &session.place)?,
            registers: Registers::start(&session.access, &session.urls, &session.place, plan.seed),
            service,
            probers: plan.probes.iter().map(|probe| Prober::start(probe.clone(), cluster)).collect::<Result<_>>()?,
            workload: plan.workload.as_deref().map(|command| Workload::start(command, cluster)).transpose()?,
        };
        let deadline = Instant::now() + WARM_UP_TIMEOUT;
        while clients.etcd.acknowledged().min(clients.api.acknowledged()) < WARM_UP_WRITES {
            ensure!(
                Instant::now() < deadline,
                "the cluster takes no writes ({} and {} in {} s), so nothing was injected",
                clients.etcd.acknowledged(),
                clients.api.acknowledged(),
                WARM_UP_TIMEOUT.as_secs()
            );
            sleep(PAUSE).await;
        }
        preflight::probes_succeed(&clients.probers).await?;
        if let Some(service) = &clients.service {
            preflight::probes_succeed(service.clients()).await.context("the run's own Service does not respond")?;
        }
        Ok(clients)
    }

    /// Ends all but the watchers. A probe that fails still has the time that it is allowed to recover.
    async fn finish(self, outage_max: Duration) -> Result<Finished> {
        let deadline = Instant::now() + outage_max;
        while Instant::now() < deadline && self.probers.iter().any(|prober| preflight::last_look(prober).is_err()) {
            sleep(PAUSE).await;
        }
        let machines = self.machines.map(Machines::finish);
        let operations = self.registers.finish().await.context("a client of the registers failed")?;
        let traffic = OptionFuture::from(self.traffic.map(Traffic::finish)).await.transpose()?.unwrap_or_default();
        let applications = OptionFuture::from(self.applications.map(Applications::finish)).await;
        let Self { watchers, etcd, api, service, probers, workload, .. } = self;
        // Threads are joined: each looks at its flag after the request that it has under way.
        block_in_place(|| {
            Ok(Finished {
                watchers,
                etcd: etcd.finish(),
                api: api.finish(),
                operations,
                traffic,
                applications,
                machines,
                service: service.map(Service::finish),
                probes: probers.into_iter().map(Prober::finish).collect(),
                workload: workload.map(Workload::finish).transpose()?,
            })
        })
    }
}

struct Finished {
    watchers: Watchers,
    etcd: History,
    api: History,
    operations: Vec<crate::clients::registers::Operation>,
    service: Option<Asked>,
    traffic: Vec<Probed>,
    applications: Option<Observed>,
    machines: Option<Measured>,
    probes: Vec<Probed>,
    workload: Option<Ended>,
}

/// Ends the clients and reads what is there now.
async fn collect(
    session: &Session,
    observer: &Observer,
    clients: Clients,
    injected: Vec<Injected>,
    (epoch, length): (Instant, Duration),
    plan: &Plan,
) -> Result<Evidence> {
    let clients = clients.finish(plan.limits.outage).await?;
    let last = session.end_marks().await?;
    let heard: Vec<Heard> = clients.watchers.finish(last, WATCH_TIMEOUT).await;
    let (keys, revision) = session.keys().await?;
    let objects = session.objects().await?;
    let (leaders, claims) = observer.story();
    let containers = session.containers_again(&rebooted(&injected)).await?;
    Ok(Evidence {
        epoch,
        length,
        writers: vec![
            Written { name: "etcd port", history: clients.etcd, found: keys },
            Written { name: API_WRITER, history: clients.api, found: objects },
        ],
        operations: clients.operations,
        heard,
        leaders,
        claims,
        injected,
        hashes: session.hashes(revision).await,
        containers: (Default::default(), containers),
        live_pods: (Default::default(), session.live_pods().await?),
        nodes: (Default::default(), session.nodes().await?),
        service: clients.service,
        traffic: clients.traffic,
        applications: clients.applications,
        machines: clients.machines,
        probes: clients.probes,
        workload: clients.workload,
        errors: Vec::new(),
        limits: plan.limits,
        size: plan.size,
    })
}

/// Judges, tells, and writes the files.
fn report(
    args: &RunArgs,
    plan: &Plan,
    evidence: &Evidence,
    cluster: &Cluster,
    began: jiff::Timestamp,
    say: &mut dyn FnMut(&str),
) -> Result<bool> {
    let findings = oracles::judge(evidence);
    let (masters, workers) = (cluster.masters().count(), cluster.workers().filter(|host| !host.master).count());
    let with_pods = if plan.size.masters_run_pods { " that run pods" } else { "" };
    let report = Report {
        evidence,
        findings: &findings,
        seed: plan.seed,
        repeat: &plan.repeat,
        began,
        cluster: format!("{masters} masters{with_pods}, {workers} workers"),
    };
    let written = report.write(args);
    report.lines().iter().for_each(|line| say(line));
    written.map(|()| report.passed())
}
