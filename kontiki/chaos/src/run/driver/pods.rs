//! Finds the victims that a step names, and injects the faults of pods.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::{task::spawn_blocking, time::timeout};

use super::{Driver, Say};
use crate::{
    clients::{probes, session::until},
    faults::{
        pods::{Pod, PodFault, PodInjection},
        step::{Step, Victim},
    },
    oracles::evidence::Injected,
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

impl Driver<'_> {
    pub(super) async fn inject_into_pods(&self, step: &Step, kind: PodFault, say: &Say<'_>) -> Result<Injected> {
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
        let leader = || self.observer.leader().map(|(leader, _)| leader);
        let before = leader().unwrap_or_else(|| "nobody".into());
        let mut injection =
            PodInjection::inject((self.cluster, &self.session.kube), (step, kind), victims, &peers).await?;
        self.announce(step.fault, &names, began, "", say);
        if let Some(Ok(failed)) = self.stop.run_until_cancelled(timeout(planned.lasts, injection.sustain())).await {
            failed?;
        }
        let proof = injection.proof().map_err(|why| format!("{why:#}"));
        injection.heal()?;
        Ok(Injected::healed_now(planned, names, began, proof, (before, leader())))
    }

    /// The hosts or the role that a victim names, or else the hosts of its pods.
    pub(super) async fn hosts(&self, victim: &Victim, pick: u64) -> Result<Vec<String>> {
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
        let (dir, stop) = (self.cluster.dir.clone(), self.stop.clone());
        let output = spawn_blocking(move || probes::run(&command, &dir, COMMAND_TIMEOUT, &stop)).await?;
        let names = Vec::from_iter(output.context("the victim's command")?.split_whitespace().map(str::to_owned));
        ensure!(!names.is_empty(), "the victim's command printed nothing: let it print pods or a host");
        Ok(names)
    }

    /// Waits until the pods run, since an earlier step may have ended them.
    async fn pods(&self, victim: &Victim, names: &[String], pick: u64) -> Result<Vec<Pod>> {
        let (selector, usual) = (victim.selector()?, [self.plan.scenario.namespace().to_owned()]);
        let namespaces = if victim.namespaces.is_empty() { &usual[..] } else { &victim.namespaces };
        let is_victim = |pod: &Pod| {
            let metadata = pod.view().metadata();
            selector.matches(|key| metadata.labels().get(key))
                && (names.is_empty() || names.iter().any(|name| pod.is_called(name)))
                && !metadata.deletion_timestamp().is_set()
                && !pod.processes(self.cluster, &[]).is_empty()
        };
        let found = until(async || {
            let mut pods = Vec::new();
            for namespace in namespaces {
                pods.extend(Pod::list(&self.session.kube, Some(namespace)).await?.into_iter().filter(is_victim));
            }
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
