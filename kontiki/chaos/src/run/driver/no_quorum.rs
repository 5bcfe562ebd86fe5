//! Injects a pair: kills the masters, hits a worker, and keeps the masters off until the applications serve again.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kontiki_host::process::Process;
use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::Driver;
use crate::{
    clients::applications::{Applications, Role, Way},
    faults::{
        injection::{Injection, listed},
        no_quorum::Second,
        power, process,
        record::{self, Undo},
        schedule::Planned,
    },
    oracles::evidence::{Injected, Pair},
};

/// How long the masters stay off for applications that do not serve, unless the user's limits allow more.
const RETURN_TIMEOUT: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(25);

impl Driver<'_> {
    /// Injects both faults of a pair, and heals them.
    pub(super) async fn inject_pair(
        &self,
        planned: Planned,
        second: Second,
        (masters, leader): (Vec<String>, String),
    ) -> Result<Injected> {
        let Planned { fault, lasts, pick, .. } = planned;
        let applications = self.applications.as_ref().context("the run has no applications")?;
        let worker = self.victim_of(applications, second, pick).await?;
        let has_proxy = applications.hosts_of(Role::Proxy).contains(&worker);
        let mut injection = Injection::prepare(self.cluster, fault, masters.clone(), lasts, pick).await?;
        let at = self.epoch.elapsed().as_secs_f64();
        self.say(&format!("{at:>6.1} s  {} of {} and {worker}", fault.name, masters.join(", ")));
        let began = Instant::now();
        if second != Second::Replaced {
            injection.inject(self.cluster, &self.session.access).await?;
        }
        let hit = Instant::now();
        let undo = self.undo_of(second, &worker)?;
        record::add(self.cluster, &undo)?;
        let effect = self.hit(applications, second, &worker).await;
        if second == Second::Replaced {
            injection.inject(self.cluster, &self.session.access).await?;
        }
        let mut undone = Instant::now();
        if !undo.is_empty() {
            self.stop.run_until_cancelled(sleep(lasts.saturating_sub(hit.elapsed()))).await;
        }
        // The last step starts the agent, from which a boot is timed.
        for step in undo {
            undone = Instant::now();
            self.keep(record::heal_one(self.cluster, &[step])?);
        }
        let served = self.served(applications, &worker, has_proxy, undone).await.map_err(|why| format!("{why:#}"));
        let told = match &served {
            Ok(after) => format!("served without masters after {:.2} s", after.as_secs_f64()),
            Err(_) => "NOT SERVED without masters".to_owned(),
        };
        let proof = injection.proof(self.cluster).and_then(|masters| Ok(format!("{masters}; {}; {told}", effect?)));
        self.keep(injection.heal(self.cluster)?);
        self.done.lock().taken.clear();
        let pair = Some(Pair { second, worker, hit, undone, served });
        Ok(Injected { pair, ..Injected::healed_now(planned, masters, began, proof, (leader, None)) })
    }

    /// The worker where the second fault does most harm.
    async fn victim_of(&self, applications: &Applications, second: Second, pick: u64) -> Result<String> {
        let host_of =
            |role: Role| applications.hosts_of(role).pop().with_context(|| format!("no pod of {} runs", role.name()));
        match second {
            Second::Container => {
                applications.refresh(self.session, Role::Web).await?;
                applications.refresh(self.session, Role::Database).await?;
                host_of(Role::Database)
            }
            Second::Proxy => {
                applications.refresh(self.session, Role::Proxy).await?;
                applications.holder(Way::Ingress)
            }
            Second::Dns => {
                let at = crate::faults::picked(pick, self.cluster.workers().count());
                Ok(self.cluster.workers().nth(at).context("there is no worker")?.name.clone())
            }
            Second::AgentKill => applications.holder(Way::LoadBalancer),
            Second::AgentPause | Second::Reboot => applications.holder(Way::Ingress),
            Second::Replaced => host_of(Role::Singleton),
        }
    }

    /// What the agent has to restart by itself has no undo action.
    fn undo_of(&self, second: Second, worker: &str) -> Result<Vec<Undo>> {
        Ok(match second {
            Second::Container | Second::Proxy | Second::Dns => Vec::new(),
            Second::AgentKill => vec![Undo::Start(worker.to_owned(), "agent".to_owned())],
            Second::AgentPause => vec![Undo::Continue(process::of(self.cluster, worker, "agent")?)],
            Second::Reboot | Second::Replaced => power::boot(self.cluster, worker),
        })
    }

    /// Makes the second fault, and gives what shows that it took effect.
    async fn hit(&self, applications: &Applications, second: Second, worker: &str) -> Result<String> {
        let containers = async |role: Role| kill(role.name(), &applications.hit(role, worker)).await;
        let agent = || process::of(self.cluster, worker, "agent");
        match second {
            Second::Container => Ok(format!("{}; {}", containers(Role::Web).await?, containers(Role::Database).await?)),
            Second::Proxy => containers(Role::Proxy).await,
            Second::Dns => kill("the DNS server", &applications.dns_servers(worker)).await,
            Second::AgentKill => kill("the agent", &[agent()?]).await,
            Second::AgentPause => {
                process::signal(&agent()?, Signal::SIGSTOP).await.map(|()| "the agent was paused".into())
            }
            Second::Reboot | Second::Replaced => {
                power::cut(self.cluster, worker, power::run_dir(self.plan.scenario.keep_run_dir)).await?;
                power::is_off(self.cluster, worker)?;
                if second == Second::Reboot {
                    return Ok(format!("everything on {worker} ended"));
                }
                let other = self.stop.run_until_cancelled(applications.replace_singleton(self.session, worker)).await;
                let other = other.context("it was interrupted")??;
                Ok(format!("everything on {worker} ended, and {}-0 moved to {other}", Role::Singleton.name()))
            }
        }
    }

    /// How soon after `since` the worker served again. All clients must then be served steadily, too.
    async fn served(
        &self,
        applications: &Applications,
        worker: &str,
        has_proxy: bool,
        since: Instant,
    ) -> Result<Duration> {
        let limit = RETURN_TIMEOUT.max(self.plan.scenario.limits.boot + self.plan.scenario.limits.application);
        let mut after = None;
        loop {
            let served = match after {
                Some(after) => Ok(after),
                None => applications.worker_serves(worker, has_proxy, since).await.map(|()| since.elapsed()),
            };
            after = served.as_ref().ok().copied();
            match served.and_then(|after| applications.are_steady(since + after).map(|()| after)) {
                Err(_) if since.elapsed() < limit && !self.stop.is_cancelled() => sleep(PAUSE).await,
                outcome => return outcome.with_context(|| format!("after {} s", since.elapsed().as_secs())),
            }
        }
    }
}

async fn kill(what: &str, processes: &[Process]) -> Result<String> {
    ensure!(!processes.is_empty(), "{what} has no process of its own");
    for one in processes {
        process::signal(one, Signal::SIGKILL).await?;
    }
    Ok(format!("{} of {what} ended", listed(processes)))
}
