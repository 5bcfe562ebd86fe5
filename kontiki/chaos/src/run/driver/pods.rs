//! Finds the victims that a step names, and injects the faults of pods.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use tokio::{task::spawn_blocking, time::timeout};

use super::Driver;
use crate::{
    api::until,
    clients::probes::shell,
    faults::{
        pods::{Pod, PodFault, PodInjection},
        step::{Step, Victim},
    },
    oracles::evidence::Injected,
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

impl Driver<'_> {
    pub(super) async fn inject_into_pods(&self, step: &Step, kind: PodFault) -> Result<Injected> {
        let (planned, victim) = (step.planned(), step.victim.as_ref().context("it has no victim")?);
        let victims = self.pods(victim, &self.names(victim).await?, planned.pick).await.context("victim")?;
        let peers = match &step.with.peers {
            // With the same selector and count, these are other pods than the victims.
            Some(peers) => {
                self.pods(peers, &self.names(peers).await?, planned.pick.wrapping_add(victims.len() as u64)).await
            }
            None => Ok(Vec::new()),
        };
        let (peers, names, began) =
            (peers.context("peers")?, Vec::from_iter(victims.iter().map(Pod::name)), Instant::now());
        let leader = || self.observer.leader_name();
        let before = leader().unwrap_or_else(|| "nobody".into());
        let mut injection =
            PodInjection::inject((self.cluster, &self.session.kube), (step, kind), victims, &peers).await?;
        self.announce(step.fault, &names, began, "");
        if let Some(Ok(failed)) = self.stop.run_until_cancelled(timeout(planned.lasts, injection.sustain())).await {
            failed?;
        }
        let proof = if kind == PodFault::Restart {
            self.stop.run_until_cancelled(injection.proof()).await.unwrap_or_else(|| Err(anyhow!("it was interrupted")))
        } else {
            injection.proof().await
        };
        for pod in injection.victims.iter().filter(|_| proof.is_ok()) {
            match kind {
                PodFault::Crash | PodFault::Failure => self.note_ended(pod, pod.running_ids(&step.with.containers)),
                PodFault::Delete => self.note_ended(pod, Vec::new()),
                _ => {}
            }
        }
        injection.heal()?;
        Ok(Injected::healed_now(planned, names, began, proof, (before, leader())))
    }

    /// The hosts or the role that a victim names, or else the hosts of its zone or its pods.
    pub(super) async fn hosts(&self, victim: &Victim, pick: u64) -> Result<Vec<String>> {
        if let Some(zone) = &victim.zone {
            return Ok(self.cluster.hosts_in(zone));
        }

        let mut names = self.names(victim).await?;
        let is_host = |name: &String| self.cluster.hosts.iter().any(|host| host.name == *name);
        if victim.host.is_none() && !(victim.command.is_some() && names.iter().all(is_host)) {
            names = self.pods(victim, &names, pick).await?.iter().map(|pod| pod.host().to_owned()).collect();
        }
        names.sort();
        names.dedup();
        names.truncate(victim.count.map_or(usize::MAX, usize::from));
        Ok(names)
    }

    async fn names(&self, victim: &Victim) -> Result<Vec<String>> {
        let Some(command) = victim.command.clone() else {
            return Ok(victim.host.iter().chain(&victim.pods).cloned().collect());
        };
        let dir = self.cluster.dir.clone();
        let kubeconfig = shell::kubeconfig(self.cluster, self.plan.scenario.namespace(), false)?;
        let stop = self.stop.clone();
        let output = spawn_blocking(move || shell::run(&command, &dir, &kubeconfig, COMMAND_TIMEOUT, &stop)).await?;
        let names = Vec::from_iter(output.context("the victim's command")?.split_whitespace().map(str::to_owned));
        ensure!(!names.is_empty(), "the victim's command printed nothing: let it print pods or a host");
        Ok(names)
    }

    /// Counts the pods of each selector that has no `count`.
    pub(super) async fn take_census(&self) {
        for (key, victim) in self.plan.scenario.steps.iter().flat_map(open_selectors) {
            if !self.done.lock().census.contains_key(&key) {
                let running = self.running(victim, &[]).await.map_or(0, |pods| pods.len());
                self.done.lock().census.insert(key, running);
            }
        }
    }

    /// Waits for a while until as many pods run as at the beginning, since an earlier step may have ended some.
    pub(super) async fn await_census(&self, step: &Step) {
        for (key, victim) in open_selectors(step) {
            let Some(wanted) = self.done.lock().census.get(&key).copied() else { continue };
            let are_back = until(async || {
                ensure!(self.running(victim, &[]).await?.len() >= wanted, "some pods are missing");
                Ok(())
            });
            // The application may have scaled down.
            self.stop.run_until_cancelled(are_back).await;
        }
    }

    fn namespaces_of(&self, victim: &Victim) -> Vec<String> {
        if victim.namespaces.is_empty() {
            vec![self.plan.scenario.namespace().to_owned()]
        } else {
            victim.namespaces.clone()
        }
    }

    /// The pods of a victim that have a process now.
    async fn running(&self, victim: &Victim, names: &[String]) -> Result<Vec<Pod>> {
        let selector = victim.selector()?;
        let is_victim = |pod: &Pod| {
            selector.matches(|key| pod.view().metadata().labels().get(key))
                && (names.is_empty() || names.iter().any(|name| pod.is_called(name)))
                && !pod.is_deleted()
                && !pod.processes(self.cluster, &[]).is_empty()
        };

        let mut pods = Vec::new();
        for namespace in self.namespaces_of(victim) {
            pods.extend(Pod::list(&self.session.kube, Some(&namespace)).await?.into_iter().filter(is_victim));
        }
        Ok(pods)
    }

    /// Waits until the pods run, since an earlier step may have ended them.
    async fn pods(&self, victim: &Victim, names: &[String], pick: u64) -> Result<Vec<Pod>> {
        let namespaces = self.namespaces_of(victim);
        let found = until(async || {
            let pods = self.running(victim, names).await?;
            let missing = names.iter().find(|name| !pods.iter().any(|pod| pod.is_called(name)));
            match missing.or(victim.labels.as_ref().filter(|_| pods.is_empty())) {
                Some(wanted) => {
                    anyhow::bail!("no running pod in the namespace {} matches {wanted:?}", namespaces.join(", "))
                }
                None if victim.count.is_some_and(|count| pods.len() < count.get()) => {
                    anyhow::bail!("count: only {} of these pods run", pods.len())
                }
                None => Ok(pods),
            }
        });
        let mut pods = self.stop.run_until_cancelled(found).await.context("it was interrupted")??;
        if let Some(count) = victim.count {
            let first = usize::try_from(pick % pods.len() as u64)?;
            pods.rotate_left(first);
            pods.truncate(count.get());
        }
        Ok(pods)
    }
}

/// The step's selectors that stand for all matching pods, each with its key in the census. A step beside another waits for none, since
/// that may keep pods down.
fn open_selectors(step: &Step) -> impl Iterator<Item = ((String, Vec<String>), &Victim)> {
    let all = step.victim.iter().chain(&step.with.peers).filter(|victim| victim.count.is_none() && !step.beside);
    all.filter_map(|victim| Some(((victim.labels.clone()?, victim.namespaces.clone()), victim)))
}
