//! The faults of hosts that take options or use the API: a delay and a drain.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::join_all;
use tokio::time::sleep_until;

use super::Driver;
use crate::{
    faults::{
        Target,
        cuts::Direction,
        delay::{Line, Netem, Rule},
        drain,
        record::{self, Undo},
        step::Step,
        zones,
    },
    oracles::evidence::Injected,
};

impl Driver<'_> {
    pub(super) async fn delay(&self, step: &Step, hosts: Vec<String>, leader: String) -> Result<Injected> {
        let netem = step.with.queue().and_then(|words| Netem::parse(&words)).context("it has no delay")?;
        let rules = self.delay_rules(step, &hosts).await?;

        let began = Instant::now();
        let id = rand::random_range(1000..8000);
        let undo = Vec::from_iter(hosts.iter().map(|host| Undo::Undelay(host.clone(), id)));
        record::add(self.cluster, &undo)?;
        let lines = hosts.iter().map(|host| Line::start(self.cluster, host, id, netem, &rules, &[]));
        let mut lines = lines.collect::<Result<Vec<_>>>()?;
        self.announce(step.fault, &hosts, began, "");
        self.outlast(step, began).await;

        let proofs = hosts.iter().zip(&mut lines).map(|(host, line)| {
            line.check()?;
            ensure!(line.packets() > 0, "{host} had no packets");
            Ok(format!("{} packets of {host} were delayed", line.packets()))
        });
        let proof = proofs.collect();
        self.heal_hosts(step, (hosts, leader), began, &undo, proof)
    }

    /// Selects all packets of a host's link, or for a zone those that cross its border.
    async fn delay_rules(&self, step: &Step, hosts: &[String]) -> Result<Vec<Rule>> {
        let peers = if step.fault.target == Target::Zone {
            let beyond = zones::addresses_beyond(self.cluster, &self.session.kube, hosts).await;
            beyond.context("cannot list the nodes, whose pods' addresses it needs")?
        } else {
            let ipv6 = self.cluster.is_dual_stack().then_some("::/0");
            std::iter::once("0.0.0.0/0").chain(ipv6).map(str::to_owned).collect()
        };

        let mut rules = Vec::new();
        for (side, spared_by) in [("POSTROUTING -o eth0 -d", Direction::In), ("PREROUTING -i eth0 -s", Direction::Out)]
        {
            if spared_by != step.with.direction() {
                let rule = |peer: &String| Rule { is_ipv4: !peer.contains(':'), words: format!("{side} {peer}") };
                rules.extend(peers.iter().map(rule));
            }
        }
        Ok(rules)
    }

    pub(super) async fn drain(&self, step: &Step, hosts: Vec<String>, leader: String) -> Result<Injected> {
        let kube = &self.session.kube;
        let began = Instant::now();
        let mut undo = Vec::new();
        for host in &hosts {
            undo.extend(drain::cordon(self.cluster, kube, host).await?);
        }
        self.announce(step.fault, &hosts, began, "");

        let evictions = join_all(hosts.iter().map(|host| drain::evict_all(kube, host)));
        let proofs = self.stop.run_until_cancelled(evictions).await.context("it was interrupted");
        self.outlast(step, began).await;
        self.heal_hosts(step, (hosts, leader), began, &undo, proofs.and_then(|all| all.into_iter().collect()))
    }

    async fn outlast(&self, step: &Step, began: Instant) {
        self.stop.run_until_cancelled(sleep_until((began + step.planned().lasts).into())).await;
    }

    fn heal_hosts(
        &self,
        step: &Step,
        (hosts, leader): (Vec<String>, String),
        began: Instant,
        undo: &[Undo],
        proofs: Result<Vec<String>>,
    ) -> Result<Injected> {
        let leaders = (leader, self.observer.leader_name());
        record::heal_one(self.cluster, undo)?;
        self.done.lock().taken.retain(|host| !hosts.contains(host));

        let proof = proofs.map(|all| all.join("; "));
        Ok(Injected::healed_now(step.planned(), hosts, began, proof, leaders))
    }
}
