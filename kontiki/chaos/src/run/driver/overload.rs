//! Injects an overload: a tenant loads the masters while the run's namespace rolls out, and then its namespace is deleted.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use kontiki_host::process::Process;
use tokio::time::sleep;

use super::Driver;
use crate::{
    clients::{rollout, tenant::Tenant},
    faults::{
        overload::Load,
        process,
        record::{self, Undo},
        schedule::Planned,
    },
    oracles::evidence::{Injected, Overloaded},
};

const BETWEEN_ROLLOUTS: Duration = Duration::from_secs(15);
/// The tenant's namespace may take this much longer to empty than it took to fill.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);
const REMOVAL_PAUSE: Duration = Duration::from_millis(250);
const SAMPLE_PERIOD: Duration = Duration::from_millis(50);

/// The servers and agents that ran before the overload, each with its host and role.
struct Vitals {
    processes: Vec<(String, &'static str, Process)>,
    peak_bytes: BTreeMap<String, u64>,
}

impl Vitals {
    /// Samples the masters' memory during `work`, and gives it up when a process dies.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let sample = async {
            while self.dead().is_empty() {
                for (host, _, server) in self.processes.iter().filter(|(_, role, _)| *role == "server") {
                    let peak = self.peak_bytes.entry(host.clone()).or_default();
                    *peak = process::anonymous_bytes(server).unwrap_or(0).max(*peak);
                }
                sleep(SAMPLE_PERIOD).await;
            }
        };
        tokio::select! { biased; () = sample => None, done = work => Some(done) }
    }

    fn dead(&self) -> Vec<String> {
        let dead = self.processes.iter().filter(|(.., process)| !process.is_alive());
        dead.map(|(host, role, _)| format!("{role} on {host}")).collect()
    }
}

impl Driver<'_> {
    /// Injects an overload, and heals it.
    pub(super) async fn inject_overload(&self, planned: Planned, load: Load, leader: String) -> Result<Injected> {
        let Planned { fault, lasts, .. } = planned;
        let namespace = format!("{}-{}", self.session.place.namespace, fault.name);
        rollout::prepare(self.session).await.context("the run's own Deployment does not start")?;
        let mut vitals = Vitals { processes: self.cluster.running(), peak_bytes: BTreeMap::new() };
        let starts = vitals.processes.iter().map(|(host, role, _)| Undo::Start(host.clone(), (*role).to_owned()));
        let (starts, deletion) = (Vec::from_iter(starts), [Undo::DeleteNamespace(namespace.clone())]);
        record::add(self.cluster, &[starts.as_slice(), &deletion].concat())?;
        let tenant = Tenant::admit(self.session, &namespace, load, lasts).await?;
        let at = self.epoch.elapsed().as_secs_f64();
        self.say(&format!("{at:>6.1} s  {} for {} s, in {namespace}", fault.name, lasts.as_secs()));

        let (began, mut rollouts) = (Instant::now(), Vec::new());
        let mut tasks = tenant.start().await?;
        vitals.during(self.stop.run_until_cancelled(self.roll_out(began + lasts, &mut rollouts))).await;
        tasks.shutdown().await;
        let ended = Instant::now();
        let dead = vitals.dead();
        if !dead.is_empty() {
            // Said at once, because a cluster that does not start again gets no verdict.
            self.say(&format!("          DIED after {} s: {}", (ended - began).as_secs(), dead.join(", ")));
            self.keep(record::restart(self.cluster, &starts)?);
        }

        let text = |why: anyhow::Error| format!("{why:#}");
        let proof = tenant.proof(self.session).await;
        let read_back = tenant.read_back(self.session).await.map_err(text);
        record::heal_one(self.cluster, &deletion)?;
        let removal = self.stop.run_until_cancelled(self.removed(&namespace, lasts + REMOVAL_TIMEOUT));
        let removal = if dead.is_empty() { vitals.during(removal).await.flatten() } else { removal.await };
        let overloaded = Overloaded {
            ended,
            dead: vitals.dead(),
            peak_bytes: vitals.peak_bytes,
            rollouts,
            read_back,
            removal: removal.context("the wait was cut short").flatten().map_err(text),
        };
        self.keep(record::heal_one(self.cluster, &starts)?);
        let hosts = self.cluster.master_names();
        let leaders = (leader, self.observer.leader_name());
        Ok(Injected { overloaded: Some(overloaded), ..Injected::healed_now(planned, hosts, began, proof, leaders) })
    }

    /// Rolls out again and again. The last rollout ends after `until`, when the masters are fullest, and the overload waits for it.
    async fn roll_out(&self, until: Instant, rollouts: &mut Vec<Result<Duration, String>>) {
        while rollouts.is_empty() || Instant::now() < until {
            sleep(until.saturating_duration_since(Instant::now()).min(BETWEEN_ROLLOUTS)).await;
            rollouts.push(rollout::restart(self.session).await.map_err(|why| format!("{why:#}")));
        }
    }

    /// Waits until a deleted namespace is gone, and returns how long that took.
    async fn removed(&self, namespace: &str, limit: Duration) -> Result<Duration> {
        let (began, path) = (Instant::now(), format!("/api/v1/namespaces/{namespace}"));
        while self.session.get(&path).await?.0 != 404 {
            ensure!(began.elapsed() < limit, "{namespace} is still there after {} s", limit.as_secs());
            sleep(REMOVAL_PAUSE).await;
        }
        Ok(began.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_death_ends_the_work_and_the_peak_stays() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let find = |id: u32| Process::find(i32::try_from(id).unwrap()).unwrap();
        let processes =
            vec![("m1".into(), "server", find(std::process::id())), ("w1".into(), "agent", find(child.id()))];
        let mut vitals = Vitals { processes, peak_bytes: BTreeMap::new() };
        assert_eq!(vitals.during(async { 7 }).await, Some(7));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(vitals.during(std::future::pending::<()>()).await, None);
        assert_eq!(vitals.dead(), ["agent on w1"]);
        assert!(vitals.peak_bytes.len() == 1 && vitals.peak_bytes["m1"] > 100_000);
    }
}
