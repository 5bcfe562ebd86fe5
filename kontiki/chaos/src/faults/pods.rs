//! Faults of an application's pods. They act from outside, so an image needs no tools and a pod no privileges.

use std::{fs, fs::File, net::IpAddr, time::Duration};

use anyhow::{Context as _, Result, ensure};
use api::view::{View as _, core::v1};
use kontiki_access::cluster::Cluster;
use kontiki_host::process::Process;
use kontiki_local_cluster::{down::in_pods_of, volumes};
use nix::sys::signal::Signal;
use rustix::{
    fs::{FallocateFlags, Mode, OFlags, fallocate, openat},
    io::Errno,
};
use serde_json::Value;
use tokio::time::sleep;

use super::{
    injection::count,
    process,
    record::{self, Undo},
    step::Step,
};

pub(crate) mod network;

/// How often a restarted container is killed again, and freed space is filled again.
const TICK: Duration = Duration::from_millis(100);

/// What is done to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PodFault {
    Crash,
    Delete,
    Failure,
    Pause,
    Partition,
    Loss,
    Slow,
    DnsError,
    VolumeFull,
}

/// A pod as the API has listed it.
#[derive(Clone, Debug, serde::Deserialize)]
pub(crate) struct Pod(Value);

impl Pod {
    /// The pods of a namespace, or of all.
    pub(crate) async fn list(kube: &kube::Client, namespace: Option<&str>) -> Result<Vec<Self>> {
        #[derive(serde::Deserialize)]
        struct List {
            items: Vec<Pod>,
        }
        let path = namespace.map_or("/api/v1/pods".to_owned(), |name| format!("/api/v1/namespaces/{name}/pods"));
        Ok(kube.request::<List>(http::Request::get(path).body(Vec::new())?).await.context("cannot list pods")?.items)
    }

    pub(crate) fn view(&self) -> v1::Pod<'_> {
        v1::Pod::of(&self.0)
    }

    /// `NAMESPACE/NAME`.
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.view().metadata().namespace(), self.view().metadata().name())
    }

    pub(crate) fn path(&self) -> String {
        format!("/api/v1/namespaces/{}", self.name().replace('/', "/pods/"))
    }

    pub(crate) fn host(&self) -> &str {
        self.view().spec().node_name()
    }

    pub(crate) fn has_condition(&self, name: &str) -> bool {
        self.view().status().conditions().iter().any(|it| it.type_() == name && it.status() == "True")
    }

    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.view().status().pod_ips().iter().filter_map(|it| it.ip().parse().ok())
    }

    /// Whether this is its name, its name in a headless Service, or its address.
    pub(crate) fn is_called(&self, word: &str) -> bool {
        let rest = word.trim_start_matches("pod/").strip_prefix(self.view().metadata().name());
        let is_here = |rest: &str| rest.split('.').nth(2).is_none_or(|it| it == self.view().metadata().namespace());
        rest.is_some_and(|rest| rest.is_empty() || (rest.starts_with('.') && is_here(rest)))
            || word == self.name()
            || self.addresses().any(|address| word.parse() == Ok(address))
    }

    /// The processes of these containers, or of all. Only the cgroups of this cluster are searched.
    pub(crate) fn processes(&self, cluster: &Cluster, containers: &[String]) -> Vec<Process> {
        let (status, uid) = (self.view().status(), self.view().metadata().uid());
        let all = status.container_statuses().iter().chain(status.init_container_statuses().iter());
        let wanted = all.filter(|it| containers.is_empty() || containers.iter().any(|name| name == it.name()));
        let ids = wanted.filter_map(|it| it.container_id().strip_prefix("kontiki://"));
        let groups = Vec::from_iter(ids.map(|id| format!("/pod{uid}/{id}")));
        let is_inside = |process: &Process| {
            let own = fs::read_to_string(format!("/proc/{}/cgroup", process.pid())).unwrap_or_default();
            groups.iter().any(|group| own.contains(group))
        };
        let host = cluster.workers().filter(|host| host.name == self.host());
        host.flat_map(|host| in_pods_of(cluster, &host.name)).filter(is_inside).collect()
    }
}

/// One injection of such a fault.
pub(crate) struct PodInjection<'a> {
    cluster: &'a Cluster,
    kube: &'a kube::Client,
    step: &'a Step,
    kind: PodFault,
    victims: Vec<Pod>,
    /// The processes or packets that are known to have met the fault.
    hits: u64,
    /// Files without a name: the kernel frees their space however this process ends.
    fillers: Vec<File>,
    undo: Vec<Undo>,
}

impl<'a> PodInjection<'a> {
    pub(crate) async fn inject(
        (cluster, kube): (&'a Cluster, &'a kube::Client),
        (step, kind): (&'a Step, PodFault),
        victims: Vec<Pod>,
        peers: &[Pod],
    ) -> Result<Self> {
        for name in &step.with.containers {
            let runs = |pod: &Pod| !pod.processes(cluster, std::slice::from_ref(name)).is_empty();
            ensure!(victims.iter().any(runs), "containers: no victim runs one that is called {name}");
        }
        let mut this = Self { cluster, kube, step, kind, victims, hits: 0, fillers: Vec::new(), undo: Vec::new() };
        match kind {
            PodFault::Delete => this.delete().await?,
            PodFault::Crash | PodFault::Failure => this.signal(Signal::SIGKILL).map(drop)?,
            // A process may have forked just before it was stopped.
            PodFault::Pause => while this.signal(Signal::SIGSTOP)? {},
            PodFault::VolumeFull => this.fill_volumes()?,
            PodFault::Partition | PodFault::Loss | PodFault::Slow | PodFault::DnsError => {
                this.undo = network::add(cluster, step, &this.victims, peers)?;
            }
        }
        Ok(this)
    }

    async fn delete(&self) -> Result<()> {
        for pod in &self.victims {
            let path = format!("{}?gracePeriodSeconds={}", pod.path(), self.step.with.grace_period.unwrap_or(0));
            self.kube.request_text(http::Request::delete(path).body(Vec::new())?).await?;
        }
        Ok(())
    }

    /// True if there was a process that is not paused yet.
    fn signal(&mut self, signal: Signal) -> Result<bool> {
        let all = self.victims.iter().flat_map(|pod| pod.processes(self.cluster, &self.step.with.containers));
        let new = Vec::from_iter(all.filter(|process| !self.undo.contains(&Undo::Continue(*process))));
        if signal == Signal::SIGSTOP {
            self.undo.extend(new.iter().copied().map(Undo::Continue));
            record::add(self.cluster, &self.undo)?;
        }
        self.hits += new.len() as u64;
        new.iter().try_for_each(|process| process.signal(signal)).map(|()| !new.is_empty())
    }

    fn fill_volumes(&mut self) -> Result<()> {
        for pod in &self.victims {
            let mut own = volumes::mounted(self.cluster, pod.host());
            own.retain(|(point, _)| point.iter().any(|part| part == pod.view().metadata().uid()));
            ensure!(
                !own.is_empty(),
                "{} has no volume with its own image: use a claim of the default class",
                pod.name()
            );
            for (_, directory) in own {
                let filler = openat(directory, ".", OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR);
                self.fillers
                    .push(filler.with_context(|| format!("cannot write to a volume of {}", pod.name()))?.into());
            }
        }
        self.fillers.iter().try_for_each(fill)
    }

    /// Keeps the fault up. It returns only with an error.
    pub(crate) async fn sustain(&mut self) -> Result<()> {
        loop {
            sleep(TICK).await;
            self.fillers.iter().try_for_each(fill)?;
            // A power cut beside this fault takes the counters with it.
            if self.hits == 0 {
                self.hits = network::packets(self.cluster, &self.undo);
            }
            if self.kind == PodFault::Failure {
                for pod in &mut self.victims {
                    let now = self.kube.request(http::Request::get(pod.path()).body(Vec::new())?).await;
                    *pod = now.unwrap_or_else(|_| pod.clone());
                }
                self.signal(Signal::SIGKILL)?;
            }
        }
    }

    /// What shows that it took effect.
    pub(crate) fn proof(&self) -> Result<String> {
        let is_paused = |undo: &&Undo| matches!(undo, Undo::Continue(it) if process::is_stopped(it) || !it.is_alive());
        match self.kind {
            PodFault::Delete => count("pods deleted", self.victims.len() as u64),
            PodFault::Crash | PodFault::Failure => count("processes killed", self.hits),
            PodFault::Pause => count("processes paused", self.undo.iter().filter(is_paused).count() as u64),
            PodFault::VolumeFull => {
                count("bytes filled", self.fillers.iter().flat_map(File::metadata).map(|it| it.len()).sum())
            }
            PodFault::Partition | PodFault::Loss | PodFault::Slow | PodFault::DnsError => {
                count("packets of the pods met the fault", network::packets(self.cluster, &self.undo).max(self.hits))
            }
        }
    }

    pub(crate) fn heal(self) -> Result<()> {
        record::heal_one(self.cluster, &self.undo).map(drop)
    }
}

/// Grows a file, in ever smaller parts, until its file system has no block left.
fn fill(file: &File) -> Result<()> {
    let mut part = 1 << 30;
    while part >= 1024 {
        match fallocate(file, FallocateFlags::empty(), file.metadata()?.len(), part) {
            Err(Errno::NOSPC) => part /= 4,
            other => other.context("cannot fill the volume")?,
        }
    }
    Ok(())
}
