//! The steps of the disasters. Their undo actions are recorded already, and hold after each step.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use http::{Method, StatusCode};
use jiff::Timestamp;
use kontiki_local_cluster::power::{RunDir, off};
use tokio::{task::block_in_place, time::sleep};

use super::{Driver, PAUSE};
use crate::faults::{
    clock,
    disasters::{self, Disaster},
    injection::Injection,
    power, record,
};

/// A master reads a full log back every five minutes.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(360);

impl Driver<'_> {
    /// Takes the machines through a disaster, and gives what shows that it took effect.
    pub(super) async fn strike(&self, disaster: Disaster, injection: &Injection, lasts: Duration) -> Result<String> {
        let hosts = &injection.hosts;
        match disaster {
            Disaster::BitFlip => self.reboot_damaged(injection, lasts).await,
            Disaster::OldSnapshot => self.elect_from_snapshot(hosts, lasts).await,
            Disaster::BootIn1970 => {
                self.power_off(hosts)?;
                let offset = Timestamp::UNIX_EPOCH.duration_since(Timestamp::now());
                hosts.iter().try_for_each(|host| clock::set(self.cluster, host, offset))?;
                self.boot(hosts)?;
                sleep(lasts).await;
                clock::logged(self.cluster, hosts)
            }
        }
    }

    /// The masters must recover before healing flips the bits back.
    async fn reboot_damaged(&self, injection: &Injection, lasts: Duration) -> Result<String> {
        let left = || injection.flips().iter().map(|flip| flip.is_there().map(usize::from)).sum::<Result<usize>>();
        let began = Instant::now();
        while began.elapsed() < if left()? == 0 { lasts } else { REPAIR_TIMEOUT } {
            sleep(PAUSE).await;
        }
        let left = left()?;
        self.power_off(&injection.hosts)?;
        self.boot(&injection.hosts)?;
        if self.recovered().await.is_none() {
            let machines = self.machines.as_ref().context("the run has no clients at its machines")?;
            machines.complain("the masters did not recover until the bits were flipped back".into());
            self.power_off(&injection.hosts)?;
        }
        Ok(format!("{} bits were flipped, and {left} of them were left at the reboot", injection.flips().len()))
    }

    /// Two majorities share one master, which forgets what the first has written before it votes in the second.
    async fn elect_from_snapshot(&self, hosts: &[String], lasts: Duration) -> Result<String> {
        let middle = hosts.len() / 2;
        let (first, victim, second) = (&hosts[..=middle], &hosts[middle], &hosts[middle..]);
        let secrets = format!("/api/v1/namespaces/{}/secrets", self.session.place.namespace);
        self.power_off(second)?;
        block_in_place(|| disasters::take_snapshot(self.cluster, victim))?;
        self.boot(first)?;
        let secret = r#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"lost"}}"#;
        self.session.ask(Method::POST, &secrets, secret.into()).await?;
        sleep(lasts).await;
        self.power_off(first)?;
        disasters::roll_back(&self.cluster.host_dir(victim))?;
        self.boot(second)?;
        let (status, _) = self.session.get(&format!("{secrets}/lost")).await?;
        ensure!(status == StatusCode::NOT_FOUND, "a write after the snapshot has survived");
        Ok(format!("{victim} returned from a snapshot, and {} lack an acknowledged write", second.join(", ")))
    }

    /// It blocks, so that an interrupted run cannot heal a machine that is still going down.
    fn power_off(&self, hosts: &[String]) -> Result<()> {
        block_in_place(|| hosts.iter().try_for_each(|host| off(self.cluster, host, RunDir::Kept)))
    }

    fn boot(&self, hosts: &[String]) -> Result<()> {
        let steps = Vec::from_iter(hosts.iter().flat_map(|host| power::boot(self.cluster, host)));
        record::restart(self.cluster, &steps).map(|started| self.keep(started))
    }
}
