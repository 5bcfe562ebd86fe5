//! One chaos run: prepare, inject, heal, collect, check and report.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::OptionFuture;
use kontiki_access::{
    cluster::Cluster,
    output::{Output, counted},
};
use kontiki_host::machine;
use tokio::{
    task::block_in_place,
    time::{sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::{driver::Driver, plan::Plan};
use crate::{
    args::RunArgs,
    clients::{
        applications::{self, Applications, Canaries, Machines},
        job, pods,
        probes::{Prober, Sample, When},
        registers::Registers,
        service::Service,
        session::{NAMESPACE, Session},
        traffic::{self, Traffic},
        watchers::Watchers,
        workload::Workload,
        writer::Writer,
    },
    faults::{
        Fault,
        guard::Guard,
        harmless::LONG_CUT,
        pods::Pod,
        record::{self, Undo},
    },
    observer::Observer,
    oracles::{
        self,
        evidence::{API_WRITER, Evidence, Written, rebooted},
    },
    report::{Report, write_unfinished},
    usage,
};

mod driver;
pub(crate) mod manual;
mod plan;
mod preflight;
pub(crate) mod shrink;

/// Writes of each writer that show that writing works, before the first fault.
const WARM_UP_WRITES: usize = 20;
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long watchers may take to hear of the last change.
const WATCH_TIMEOUT: Duration = Duration::from_secs(20);
/// A probe gets this much beyond its limit, since the outcome of a request is known only after its timeout.
const RECOVERY_MARGIN: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(20);

/// Runs; true when the run has passed.
pub(crate) async fn run(args: &RunArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    let inputs = Vec::from_iter(args.file.iter().flat_map(std::fs::canonicalize).filter(|file| file.is_file()));
    let outputs = [&args.junit, &args.summary, &args.report, &args.save].into_iter().flatten();
    if let Some(file) = outputs.flat_map(std::fs::canonicalize).find(|file| inputs.contains(file)) {
        return Err(usage::Usage(format!("{} is the scenario: write to another file", file.display())).into());
    }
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
    let known = usage::find(&args.folder.dir)?;
    let plan = Plan::read(args, known.as_ref(), Fault::machine_lacks, || u64::from(rand::random::<u32>()))?;
    let cluster = usage::cluster(&args.folder.dir)?;
    let saved = args.save.clone().unwrap_or(record::folder(&cluster)?.join("scenario.yaml"));
    // A wrong path shows now, but a refused run does not replace the scenario of the last one.
    args.save.iter().try_for_each(|file| plan.scenario.save(file, &[]))?;
    start_from(args.from.as_deref(), &cluster)?;
    let mut progress = |line: &str| if args.output == Output::Json { eprintln!("{line}") } else { say(line) };
    let (passed, json) = execute(&plan, &cluster, args.report.is_some(), &mut progress, |report, say| {
        let evidence = report.evidence;
        let hits = evidence.injected.iter().map(|one| format!("{:.1} s: {}", evidence.seconds(one.began), one.title()));
        let written = report.write(args).and(plan.scenario.save(&saved, &Vec::from_iter(hits)));
        // The user who has called sudo may read the saved scenario.
        let written = written.and_then(|()| kontiki_access::cluster::hand_over(&cluster));
        if !report.passed() {
            say(&format!("To replay or shrink this run, use -f {}", saved.display()));
        }
        report.lines().iter().for_each(|line| say(line));
        written.map(|()| (report.passed(), report.json()))
    })
    .await?;
    if args.output == Output::Json {
        say(&format!("{json:#}"));
    }
    Ok(passed)
}

/// Resets the cluster, if a saved state is named.
fn start_from(state: Option<&str>, cluster: &Cluster) -> Result<()> {
    let Some(state) = state else { return Ok(()) };
    // A reset would pull the cluster from under another run.
    drop(preflight::take(cluster, &mut |_| {})?);
    block_in_place(|| kontiki_local_cluster::saved::reset(cluster, state))
}

/// Runs a plan, and hands the verdict to `conclude`.
async fn execute<T>(
    plan: &Plan,
    cluster: &Cluster,
    with_pods: bool,
    say: &mut dyn FnMut(&str),
    conclude: impl FnOnce(&Report<'_>, &mut dyn FnMut(&str)) -> Result<T>,
) -> Result<T> {
    preflight::programs(&plan.faults())?;
    let safety = Safety { _held: preflight::take(cluster, say)?, _guard: Guard::start(cluster, None)? };
    // A killed run's namespace may still be on its way out: a run that follows at once needs another name.
    let mut session = Session::open(cluster, jiff::Timestamp::now().as_millisecond()).await?;
    if plan.schedule.iter().any(|planned| planned.fault.load().is_some()) || plan.is_of_machines() || plan.is_harmless()
    {
        session.write_lightly(plan.scenario.length);
        machine::use_all_descriptors();
    }
    let observer = Observer::start(cluster, &session.access);
    let driver = Driver::new(cluster, &session, &observer, plan, say).await?;
    preflight::healthy(cluster, &observer, &session.kube).await?;
    for (name, pod) in plan.scenario.checks.iter().filter_map(|check| Some((&check.name, check.job.clone()?))) {
        // A check before the faults may have yet to create the scenario's namespace.
        let tried = job::create(&session.kube, "kube-system", pod, Duration::ZERO, "dryRun=All").await;
        tried.with_context(|| format!("check {name}")).map_err(usage::Usage::of)?;
    }
    session.clean_up().await?;
    let length = if plan.scenario.length.is_zero() {
        String::new()
    } else {
        format!(" in {} s", plan.scenario.length.as_secs())
    };
    let faults = if plan.schedule.len() == 1 { "fault" } else { "faults" };
    driver.say(&format!(
        "seed {}: {} {faults}{length}; the same again:\n  {}",
        plan.seed,
        plan.schedule.len(),
        plan.repeat
    ));
    let leftover = record::add_for_exit(cluster, &Undo::DeleteNamespace(session.place.namespace.clone()))?;
    let evidence = gather(driver, with_pods).await;
    let cleaned = session.clean_up().await.and_then(|()| Ok(std::fs::remove_file(leftover)?));
    drop(safety);
    let mut evidence = evidence?;
    evidence.errors.extend(cleaned.err().map(|error| format!("cannot remove what it wrote: {error:#}")));
    let (masters, workers) = (cluster.masters().count(), cluster.workers().filter(|host| !host.master).count());
    let run_pods = if plan.size.masters_run_pods { " with pods" } else { "" };
    let report = Report {
        evidence: &evidence,
        findings: &oracles::judge(&evidence),
        seed: plan.seed,
        repeat: &plan.repeat,
        began: jiff::Timestamp::now() - evidence.epoch.elapsed(),
        cluster: format!("{}{run_pods}, {}", counted(masters, "master"), counted(workers, "worker")),
    };
    conclude(&report, say)
}

/// Injects the steps amid the checks and clients, and returns what they saw.
async fn gather(mut driver: Driver<'_>, with_pods: bool) -> Result<Evidence> {
    let Driver { cluster, session, plan, .. } = driver;
    let (scenario, mut evidence) = (&plan.scenario, Evidence::new(plan.scenario.limits, plan.size));
    evidence.asked.clone_from(&scenario.checks);
    evidence.checks = check(&driver, When::Before);
    let named = scenario.steps.iter().flat_map(|step| &step.victim).flat_map(|victim| victim.namespaces.clone());
    let (namespaces, recorded) =
        (named.chain([scenario.namespace().to_owned()]).filter(|_| with_pods).collect(), CancellationToken::new());
    let recorder = pods::record(cluster.clone(), session.kube.clone(), namespaces, recorded.clone());
    if evidence.checks.iter().any(|(_, look)| look.failure.is_some()) {
        recorded.cancel();
        return Ok(without_faults(Evidence { pods: recorder.await, ..evidence }));
    }
    let clients = if scenario.promises { Some(Clients::start(&mut driver).await?) } else { None };
    let probes = scenario.checks.iter().filter(|check| check.when == When::During);
    let probers: Vec<Prober> = probes.map(|probe| Prober::start(probe.clone(), cluster)).collect::<Result<_>>()?;
    let workload = scenario
        .workload
        .as_deref()
        .map(|command| Workload::start(command, cluster, scenario.namespace()))
        .transpose()?;
    if let Some(failed) = preflight::failing_probe(&probers).await {
        evidence.checks.push(failed);
        recorded.cancel();
        return Ok(without_faults(Evidence { pods: recorder.await, ..evidence }));
    }
    let pods_before = session.pods().await?;
    (evidence.containers.0, evidence.nodes.0) = (session.containers().await?, session.nodes().await?);
    let recorder = tokio::spawn(recorder);

    evidence.epoch = Instant::now();
    driver.epoch = evidence.epoch;
    match driver.run().await {
        Ok(()) => _ = driver.stop.run_until_cancelled(sleep_until((evidence.epoch + scenario.length).into())).await,
        Err(error) => evidence.errors.push(format!("{error:#}")),
    }
    evidence.injected = std::mem::take(&mut driver.done.lock().injected);

    // A probe that fails still has the time that it is allowed to recover.
    let healed = Instant::now();
    let may_recover =
        |it: &Prober| healed.elapsed() < it.probe.outage_allowed().unwrap_or(scenario.limits.outage) + RECOVERY_MARGIN;
    while probers.iter().any(|it| may_recover(it) && !it.is_steady_since(healed)) && !driver.stop.is_cancelled() {
        sleep(PAUSE).await;
    }
    evidence.length = evidence.epoch.elapsed();
    evidence.probes = block_in_place(|| probers.into_iter().map(Prober::finish).collect());
    evidence.workload = block_in_place(|| workload.map(Workload::finish).transpose())?;
    evidence.checks.extend(check(&driver, When::After));
    if driver.stop.is_cancelled() && evidence.errors.is_empty() {
        evidence.errors.push("it was interrupted".into());
    }
    (evidence.leaders, evidence.claims) = driver.observer.story();
    recorded.cancel();
    evidence.pods = recorder.await?;
    if let Some(clients) = clients {
        clients
            .finish(driver, &mut evidence)
            .await
            .context("the cluster was healed, but the run cannot be evaluated")?;
        compare_pods(&mut evidence, plan, &pods_before, &session.pods().await?);
    }
    Ok(evidence)
}

/// Concludes a run whose last check has failed before any fault.
fn without_faults(mut evidence: Evidence) -> Evidence {
    let error = evidence.checks.last().map(|(name, _)| format!("the check {name} fails before any fault"));
    evidence.errors.extend(error);
    Evidence { length: evidence.epoch.elapsed(), ..evidence }
}

/// Makes the checks before or after the faults, in their order.
fn check(driver: &Driver<'_>, when: When) -> Vec<(String, Sample)> {
    let mut made = Vec::new();
    for check in driver.plan.scenario.checks.iter().filter(|check| check.when == when && !driver.stop.is_cancelled()) {
        let (name, look) = (check.name.clone(), block_in_place(|| check.once(driver.cluster, &driver.stop)));
        let (failed, took) = (look.failure.is_some(), look.took.as_secs_f64());
        driver.say(&format!("check {name}: {} in {took:.1} s", if failed { "FAILED" } else { "passed" }));
        made.push((name, look));
        if failed && when == When::Before {
            break;
        }
    }
    made
}

/// Leaves to the oracles only the pods that neither a fault nor their application has changed on purpose.
fn compare_pods(evidence: &mut Evidence, plan: &Plan, before: &BTreeMap<String, Pod>, after: &BTreeMap<String, Pod>) {
    // A fault of one pod may make its neighbours fail too.
    let victims = evidence.injected.iter().flat_map(|one| &one.hosts);
    let hit = Vec::from_iter(victims.filter_map(|victim| Some(victim.split_once('/')?.0)));
    // A long cut may evict the pods of its machine. The canaries show whether it has spared those that cannot move.
    let long_cuts = evidence.injected.iter().filter(|one| *one.planned.fault == LONG_CUT);
    let lost = Vec::from_iter(long_cuts.flat_map(|one| &one.hosts).map(String::as_str));
    let must_stay = |name: &String| match before.get(name) {
        _ if traffic::is_transient(name) || (!plan.is_of_machines() && applications::has_pod(name)) => false,
        Some(pod) if hit.contains(&pod.namespace()) || lost.contains(&pod.host()) => false,
        Some(pod) => name.starts_with(NAMESPACE) || !pods::changed_by_itself(pod, after.get(name)),
        None => false,
    };
    let live = |pods: &BTreeMap<String, Pod>| {
        let live = pods.iter().filter(|(_, pod)| !pod.is_deleted());
        live.map(|(name, _)| name.clone()).filter(must_stay).collect()
    };
    evidence.live_pods = (live(before), live(after));
    evidence.containers.0.retain(|name, _| must_stay(name));
}

/// The cluster is let go before the guard looks: where something could not be healed, the guard tries again.
struct Safety {
    _held: record::Hold,
    _guard: Guard,
}

/// The run's own clients, by which Kontiki's promises are judged. The [`Driver`] holds those that faults act on.
struct Clients {
    watchers: Watchers,
    etcd: Writer,
    api: Writer,
    registers: Registers,
    service: Option<Service>,
}

impl Clients {
    /// Starts them, and waits until all are served.
    async fn start(driver: &mut Driver<'_>) -> Result<Self> {
        let Driver { cluster, session, plan, .. } = *driver;
        let masters: Vec<(String, String)> =
            cluster.masters().map(|host| (host.name.clone(), host.address.to_string())).collect();
        let watchers = session.watch().await?;
        let has_pairs = plan.schedule.iter().any(|planned| planned.fault.second().is_some());
        let applications = OptionFuture::from(has_pairs.then(|| Applications::start(session, cluster)));
        let machines = plan.is_of_machines().then(|| Machines::start(session, cluster, &plan.scenario.measure_at));
        driver.machines =
            OptionFuture::from(machines).await.transpose().context("the run's web server does not serve")?;
        let service = OptionFuture::from(driver.machines.is_none().then(|| Service::start(session, cluster)));
        let (service, applications) = tokio::join!(service, applications);
        let service = service.transpose()?.flatten();
        driver.applications = applications.transpose().context("the run's applications do not serve")?;
        let canaries = OptionFuture::from(plan.is_harmless().then(|| Canaries::start(session, cluster))).await;
        let needs_traffic = plan.schedule.iter().any(|planned| planned.fault.is_of_traffic());
        let traffic = OptionFuture::from(needs_traffic.then(|| Traffic::start(session, cluster))).await;
        driver.traffic = traffic.transpose().context("cannot send requests from outside")?;
        driver.canaries = canaries.transpose().context("the run's canaries do not work")?;

        let clients = Self {
            watchers,
            etcd: Writer::through_etcd(&cluster.dir, &masters, &session.place)?,
            api: Writer::through_kubeconfig(&cluster.dir, &session.place)?,
            registers: Registers::start(&session.access, &session.urls, &session.place, plan.seed),
            service,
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
        if let Some(service) = &clients.service
            && let Some((host, look)) = preflight::failing_probe(service.clients()).await
        {
            anyhow::bail!("the run's own Service does not respond at {host}: {}", look.failure.unwrap_or_default());
        }
        Ok(clients)
    }

    /// Ends them, and reads what is there now.
    async fn finish(self, driver: Driver<'_>, evidence: &mut Evidence) -> Result<()> {
        let session = driver.session;
        evidence.losses = driver.canaries.map(Canaries::finish);
        evidence.machines = driver.machines.map(Machines::finish);
        evidence.operations = self.registers.finish().await.context("a client of the registers failed")?;
        evidence.traffic =
            OptionFuture::from(driver.traffic.map(Traffic::finish)).await.transpose()?.unwrap_or_default();
        evidence.applications = OptionFuture::from(driver.applications.map(Applications::finish)).await;
        // Threads are joined: each looks at its flag after the request that it has under way.
        let (etcd, api) = block_in_place(|| (self.etcd.finish(), self.api.finish()));
        evidence.service = block_in_place(|| self.service.map(Service::finish));
        evidence.heard = self.watchers.finish(session.end_marks().await?, WATCH_TIMEOUT).await;
        let (keys, revision) = session.keys().await?;
        evidence.writers = vec![
            Written { name: "etcd port", history: etcd, found: keys },
            Written { name: API_WRITER, history: api, found: session.objects().await? },
        ];
        evidence.containers.1 = session.containers_again(&rebooted(&evidence.injected)).await?;
        evidence.hashes = session.hashes(revision).await;
        evidence.nodes.1 = session.nodes().await?;
        Ok(())
    }
}
