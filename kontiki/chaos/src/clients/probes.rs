//! The user's checks: a URL, a command or a Job, before the faults, every 200 ms during them, or after them.
//!
//! Each probe has its own thread, so that the harness cannot delay it, and so that it can enter a host's network
//! namespace (`name@w1=URL`).

mod http;
mod prober;
pub(crate) mod shell;

use std::{
    collections::BTreeMap,
    fs::File,
    io::Write as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use kontiki_access::{admin::MasterDir, cluster::Cluster};
use kontiki_host::runtime::block_on;
use nix::sched::{CloneFlags, unshare};
use node_agent_network::network::cidr::Cidr;
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

pub(crate) use self::prober::Prober;
use super::job;
use crate::{
    blocking::pause,
    faults::{
        link::enter,
        record::{self, Undo},
        step::DURATION_MAX,
    },
    fields::{Percent, optional_duration},
    usage::Usage,
};

/// Between the beginnings of two looks.
pub(crate) const PERIOD: Duration = Duration::from_millis(200);
/// A probe's outage is over once it has had no failure for this long.
pub(crate) const STEADY: Duration = Duration::from_secs(1);
/// A look that takes longer has failed. A command starts a program first, which takes its time on a crowded machine.
const URL_TIMEOUT: Duration = Duration::from_secs(2);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// Each request that waits has a thread.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// The default limit of a check before or after the faults, and of a Job.
const LIMIT: Duration = Duration::from_secs(60);
/// The offset of the DNS Service in the range of Services.
const CLUSTER_DNS_OFFSET: u64 = 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum When {
    Before,
    #[default]
    During,
    After,
}

/// A check of a scenario, or a `--probe`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Probe {
    pub(crate) name: String,
    pub(crate) when: When,
    /// A URL, whose status must be below 400.
    pub(crate) http: Option<String>,
    /// The request's headers. `Host` replaces that of the URL.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) headers: BTreeMap<String, String>,
    /// The only status that counts as a success.
    pub(crate) status: Option<u16>,
    /// A shell command, which must succeed.
    command: Option<String>,
    /// The spec of a pod, which must succeed.
    pub(crate) job: Option<serde_json::Value>,
    /// A host, `cluster` for any worker without a fault, or `outside` for this machine.
    from: Option<String>,
    /// During the faults, how long its outages of one step may last together. Otherwise, how long it may take.
    #[serde(with = "optional_duration")]
    pub(crate) limit: Option<Duration>,
    #[serde(with = "optional_duration")]
    pub(crate) max_outage: Option<Duration>,
    #[serde(with = "optional_duration")]
    pub(crate) max_total_outage: Option<Duration>,
    pub(crate) max_failures: Option<Percent>,
    /// The limit of the latency at `percentile`.
    #[serde(with = "optional_duration")]
    pub(crate) max_latency: Option<Duration>,
    pub(crate) percentile: Option<Percent>,
    /// After this time, one look has failed.
    #[serde(with = "optional_duration")]
    pub(crate) timeout: Option<Duration>,
    /// Where its Job runs and short names of Services resolve. The run's own probes need none.
    #[serde(skip)]
    pub(crate) namespace: Option<String>,
    /// Only the run's own probes have one. They send one request at a time.
    #[serde(skip)]
    period: Option<Duration>,
}

/// One look.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) began: Instant,
    pub(crate) took: Duration,
    /// Why it failed.
    pub(crate) failure: Option<String>,
}

/// All looks of a probe.
#[derive(Clone, Debug)]
pub(crate) struct Probed {
    pub(crate) name: String,
    pub(crate) samples: Vec<Sample>,
}

/// A time without a success.
#[derive(Clone, Debug)]
pub(crate) struct Outage {
    pub(crate) from: Instant,
    pub(crate) lasted: Duration,
    pub(crate) reason: String,
}

impl Sample {
    /// Records a request that ends at this moment.
    pub(crate) fn since(began: Instant, outcome: Result<()>) -> Self {
        Self { began, took: began.elapsed(), failure: outcome.err().map(|error| format!("{error:#}")) }
    }

    /// When the request succeeded or failed.
    pub(crate) fn ended(&self) -> Instant {
        self.began + self.took
    }

    /// Whether it was under way at some moment of this time.
    pub(crate) fn overlaps(&self, (from, to): (Instant, Instant)) -> bool {
        from <= self.ended() && self.began <= to
    }

    /// When a request since this time first succeeded. Its start says nothing: it may have waited for a machine to boot.
    pub(crate) fn first_success(samples: &[Self], since: Instant) -> Option<Instant> {
        let served = samples.iter().filter(|sample| sample.began >= since && sample.failure.is_none());
        served.map(Self::ended).min()
    }
}

impl Probe {
    /// Reads `name=URL`, `name=command` or `name@host=...`.
    pub(crate) fn parse(given: &str) -> Result<Self, Usage> {
        let wrong = |why: &str| {
            Usage(format!(
                "--probe {given:?} {why}: write it like 'web=http://10.0.0.1:8080/', 'web@w1=http://...' or 'web=kubectl get deployment web'"
            ))
        };
        let (name, what) = given.split_once('=').ok_or_else(|| wrong("has no name"))?;
        let (name, from) = name.split_once('@').unwrap_or((name, "outside"));
        if name.is_empty() || what.trim().is_empty() {
            return Err(wrong("names nothing"));
        }
        if what.starts_with("https://") {
            return Err(Usage(format!(
                "--probe {given:?}: the CA to trust is not known; use a command: '{name}=curl -fsS --cacert FILE \
                 {what}'"
            )));
        }
        let (http, command) =
            if what.starts_with("http://") { (Some(what.into()), None) } else { (None, Some(what.into())) };
        Ok(Self { name: name.into(), http, command, from: Some(from.into()), ..Self::default() })
    }

    /// One that has nothing but its name yet.
    pub(crate) fn named(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    /// One that asks an address from a host's network, so often, and is called as the host is.
    pub(crate) fn of_address(host: &str, authority: String, period: Duration) -> Self {
        let http = Some(format!("http://{authority}"));
        Self { name: host.into(), http, from: Some(host.into()), period: Some(period), ..Self::default() }
    }

    /// Refuses a mistake by field.
    pub(crate) fn check(&self, cluster: Option<&Cluster>) -> Result<()> {
        let ways = self.http.iter().chain(&self.command).filter(|text| !text.trim().is_empty()).count()
            + self.job.iter().count();
        ensure!(ways == 1 && !self.name.is_empty(), "give a name, and one of http, command and job");
        ensure!(
            self.http.iter().all(|url| url.starts_with("http://")),
            "http: begin it with http://, or use a command"
        );
        ensure!(
            self.job.iter().all(|pod| pod.is_object() && self.from.is_none()),
            "job: give a pod's spec, and no from"
        );
        self.check_limits()?;
        let is_of_http = !self.headers.is_empty() || self.status.is_some();
        ensure!(self.http.is_some() || !is_of_http, "headers, status: they are for http, so leave them out");
        self.http.iter().try_for_each(|url| http::Request::new(url, &self.headers).map(drop))?;

        let Some((from, cluster)) = self.from.as_deref().zip(cluster) else { return Ok(()) };
        let known = Vec::from_iter(cluster.hosts.iter().map(|host| host.name.as_str()).chain(["cluster", "outside"]));
        ensure!(known.contains(&from), "from: there is no {from}: the hosts are {}", known.join(", "));
        Ok(())
    }

    fn check_limits(&self) -> Result<()> {
        let times = [self.limit, self.max_outage, self.max_total_outage, self.max_latency];
        ensure!(times.into_iter().all(|time| time <= Some(DURATION_MAX)), "limit: give at most 720h");
        let is_timeout = |timeout: &Duration| !timeout.is_zero() && *timeout <= TIMEOUT_MAX;
        ensure!(self.timeout.iter().all(is_timeout), "timeout: give more than 0s, and at most 60s");

        ensure!(
            self.when == When::During || !(self.has_maximum() || self.percentile.is_some() || self.timeout.is_some()),
            "maxOutage, maxTotalOutage, maxFailures, maxLatency, percentile and timeout are for checks during the faults: use limit"
        );
        ensure!(self.percentile.is_none_or(|percent| percent.0 > 1.0), "percentile: give it in per cent, like 99");
        ensure!(self.status.is_none_or(|status| (200..600).contains(&status)), "status: give one from 200 to 599");

        let timeout = self.timeout_of_look();
        ensure!(
            self.max_latency.is_none_or(|latency| latency < timeout),
            "maxLatency: a request ends after {timeout:?}, so give a longer timeout too"
        );
        Ok(())
    }

    /// Whether it has a limit other than `limit`.
    pub(crate) fn has_maximum(&self) -> bool {
        self.max_failures.is_some() || self.max_outage.or(self.max_total_outage).or(self.max_latency).is_some()
    }

    /// How long a check before or after the faults, or a Job, may take.
    pub(crate) fn time_allowed(&self) -> Duration {
        self.limit.unwrap_or(LIMIT)
    }

    /// The longest outage that its own limits allow, if they name a time.
    pub(crate) fn outage_allowed(&self) -> Option<Duration> {
        [self.limit, self.max_outage, self.max_total_outage].into_iter().flatten().min()
    }

    /// A command that hangs must leave time for another.
    fn timeout_of_look(&self) -> Duration {
        let of_command = COMMAND_TIMEOUT.max(self.outage_allowed().unwrap_or_default() / 2);
        self.timeout.unwrap_or(if self.http.is_some() { URL_TIMEOUT } else { of_command })
    }

    /// Makes a check before or after the faults. Only a URL is tried again, since a command or a Job may change something.
    pub(crate) fn once(&self, cluster: &Cluster, stop: &CancellationToken) -> Sample {
        let began = Instant::now();
        let limit = self.time_allowed();
        let timeout = if self.http.is_some() { URL_TIMEOUT } else { limit };
        loop {
            let Sample { failure, .. } = self.sample(cluster, timeout, stop);
            if failure.is_none() || self.http.is_none() || began.elapsed() > limit || stop.is_cancelled() {
                return Sample { began, took: began.elapsed(), failure };
            }
            pause(PERIOD);
        }
    }

    /// Each look has a new thread, whose namespaces end with it. Entering them does not count as latency.
    fn sample(&self, cluster: &Cluster, timeout: Duration, stop: &CancellationToken) -> Sample {
        let mut began = Instant::now();
        let look = || {
            let is_inside = self.enter_network(cluster)?;
            began = Instant::now();
            self.look(cluster, is_inside, timeout, stop)
        };
        let looked = std::thread::scope(|scope| scope.spawn(look).join());
        Sample::since(began, looked.unwrap_or_else(|_| Err(anyhow!("its thread panicked"))))
    }

    /// Returns whether this thread is in a host's network now.
    fn enter_network(&self, cluster: &Cluster) -> Result<bool> {
        let from = self.from.as_deref().or(self.http.as_ref().and(Some("cluster")));
        let Some(from) = from.filter(|from| *from != "outside") else { return Ok(false) };

        let host = if from == "cluster" { unharmed_worker(cluster)? } else { from };
        enter(&cluster.netns_path(host)).context("cannot enter the host's network")?;
        if let Some(namespace) = &self.namespace
            && cluster.workers().any(|worker| worker.name == host)
        {
            resolve_as_pod(cluster, namespace).context("cannot use the cluster's DNS")?;
        }
        Ok(true)
    }

    fn look(&self, cluster: &Cluster, is_inside: bool, timeout: Duration, stop: &CancellationToken) -> Result<()> {
        if let Some(url) = &self.http {
            let status = http::Request::new(url, &self.headers)?.send(timeout)?;
            ensure!(self.status.map_or(status < 400, |wanted| status == wanted), "status {status}");
            return Ok(());
        }

        let namespace = self.namespace.as_deref().unwrap_or("default");
        if let Some(pod) = self.job.clone() {
            let job = job::run(cluster, namespace, pod, self.timeout.unwrap_or(self.time_allowed()));
            return block_on(async { stop.run_until_cancelled(job).await.context("it was interrupted")? });
        }

        let command = self.command.as_ref().context("it has no command")?;
        let kubeconfig = shell::kubeconfig(cluster, namespace, is_inside)?;
        shell::run(command, &cluster.dir, &kubeconfig, timeout, stop).map(drop)
    }
}

/// Tells whether a host's power or network has a fault now.
fn hit_hosts(cluster: &Cluster) -> Result<impl Fn(&str) -> bool> {
    let unhealed = record::load_all(cluster)?;
    Ok(move |host: &str| {
        let faults = [Undo::PowerOn, Undo::PlugIn, Undo::Unfilter, Undo::Unslow];
        let is_delayed = |undo: &Undo| matches!(undo, Undo::Undelay(delayed, _) if delayed == host);
        faults.iter().any(|undo| unhealed.contains(&undo(host.to_owned()))) || unhealed.iter().any(is_delayed)
    })
}

fn unharmed_worker(cluster: &Cluster) -> Result<&str> {
    let is_hit = hit_hosts(cluster)?;
    // The agent that has run longest is not one whose host is still booting.
    let started = |host: &str| cluster.process_file(host, "agent").metadata().and_then(|file| file.modified()).ok();
    let workers = cluster.workers().map(|host| host.name.as_str());
    workers.min_by_key(|host| (is_hit(host), started(host))).context("there is no worker: check `from: outside`")
}

/// Lets this thread, and what it starts, resolve names as the pods of a namespace do.
fn resolve_as_pod(cluster: &Cluster, namespace: &str) -> Result<()> {
    let master = MasterDir::all_of(cluster).into_iter().next().context("no master's directory can be read")?.master;
    let services: Cidr = master.settings.service_cidr.split(',').next().unwrap_or_default().parse()?;
    let server = services.nth(CLUSTER_DNS_OFFSET).context("the range of Services is too small")?;

    unshare(CloneFlags::CLONE_NEWNS)?;
    mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
    let search = format!("{namespace}.svc.cluster.local svc.cluster.local cluster.local");
    let resolver = format!("nameserver {server}\nsearch {search}\noptions ndots:5 timeout:1\n");
    for (name, text) in [("resolv.conf", resolver.as_str()), ("nsswitch.conf", "hosts: files dns\n")] {
        let (file, target) =
            (record::folder(cluster)?.join(format!("{namespace}.{name}")), Path::new("/etc").join(name));
        // Other checks may be reading the same text from it.
        File::options().write(true).create(true).truncate(false).open(&file)?.write_all(text.as_bytes())?;
        target.exists().then(|| mount_bind(&file, &target)).transpose()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_are_read_and_mistakes_named() {
        let probe = Probe::parse("web@w1=http://10.0.0.1:8080/ready").unwrap();
        assert_eq!((probe.name.as_str(), probe.from.as_deref()), ("web", Some("w1")));
        assert_eq!(probe.http.unwrap(), "http://10.0.0.1:8080/ready");
        let probe = Probe::parse("pods=test $(kubectl get pods -o name | wc -l) = 4").unwrap();
        assert_eq!(probe.command, Some("test $(kubectl get pods -o name | wc -l) = 4".into()));
        for (given, named) in [("web", "has no name"), ("=x", "names nothing"), ("web=https://x/", "curl -fsS")] {
            let error = Probe::parse(given).unwrap_err().to_string();
            assert!(error.contains(named), "{given}: {error}");
        }
    }
}
