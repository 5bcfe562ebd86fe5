//! Preflight checks before the first fault. Every error names its fix.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_access::{cluster::Cluster, objects};

use crate::{
    api::retry,
    clients::probes::{Prober, Sample},
    faults::{Fault, record},
    observer::Observer,
};

/// How long a healthy cluster may take to show that it is: on a crowded machine it may just elect a leader.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a probe may take to succeed once.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const PAUSE: Duration = Duration::from_millis(10);
pub(super) const BUSY: &str = "another `kontiki chaos` is running on this cluster: wait until it finishes";

/// The programs that these faults need are there.
pub(crate) fn programs(faults: &[&'static Fault]) -> Result<()> {
    let needed: BTreeSet<(&str, &str)> = faults.iter().filter_map(|fault| fault.program()).collect();
    for (program, package) in needed {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut folders = std::env::split_paths(&path);
        ensure!(
            folders.any(|folder| folder.join(program).exists()),
            "there is no `{program}` on this machine: install it (`apt-get install {package}`)"
        );
    }
    Ok(())
}

/// Takes hold of the cluster and heals what a killed run left.
pub(crate) fn take(cluster: &Cluster, say: &mut dyn FnMut(&str)) -> Result<record::Hold> {
    let held = record::hold_with_timeout(cluster)?.context(BUSY)?;
    // The processes that this starts are this machine's from now on, as those of `kontiki up` are.
    for undone in record::heal(cluster)?.0 {
        say(&format!("Healed what an earlier run left: {}", undone.describe()));
    }
    Ok(held)
}

/// Every process runs, all masters follow one leader, all nodes are Ready.
pub(crate) async fn healthy(cluster: &Cluster, observer: &Observer, kube: &kube::Client) -> Result<()> {
    let why = match processes(cluster) {
        Ok(()) => retry(TIMEOUT, PAUSE, async || serves(cluster, observer, kube).await).await,
        // What has ended does not come back by itself.
        Err(why) => Err(why),
    };
    why.context(
        "the cluster is not healthy, so nothing was injected: `kontiki up` restarts stopped processes, \
         `kontiki status` shows more",
    )
}

fn processes(cluster: &Cluster) -> Result<()> {
    let running = cluster.running();
    for host in &cluster.hosts {
        for role in host.roles() {
            let runs = running.iter().any(|(name, has, _)| *name == host.name && *has == role);
            ensure!(runs, "{role} on {} does not run", host.name);
        }
    }
    Ok(())
}

async fn serves(cluster: &Cluster, observer: &Observer, kube: &kube::Client) -> Result<()> {
    if let Some(problem) = observer.problem(&cluster.master_names()) {
        bail!("{problem}");
    }
    let ready = objects::nodes(kube).await?;
    for host in cluster.workers() {
        let is_ready = ready.iter().any(|node| node.name == host.name && node.ready);
        ensure!(is_ready, "the node {} is not Ready", host.name);
    }
    Ok(())
}

/// Waits until each probe succeeds, and forgets what it saw until then. Returns the first that does not, with its failure.
pub(crate) async fn failing_probe(probers: &[Prober]) -> Option<(String, Sample)> {
    for prober in probers {
        let began = std::time::Instant::now();
        let patience = PROBE_TIMEOUT.max(prober.probe.outage_allowed().unwrap_or_default());
        if let Err(why) = retry(patience, PAUSE, async || last_look(prober)).await {
            let failure = Some(format!("it fails before any fault, so nothing was injected: {why:#}"));
            return Some((prober.probe.name.clone(), Sample { began, took: began.elapsed(), failure }));
        }
        prober.forget();
    }
    None
}

/// The outcome of a probe's last look.
fn last_look(prober: &Prober) -> Result<()> {
    let sample = prober.last().context("it has not looked yet")?;
    sample.failure.map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::probes::Probe;

    #[tokio::test]
    async fn what_a_probe_saw_before_it_succeeded_is_no_part_of_the_run() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Cluster::plan(dir.path().into(), 7, 40_000, 1, 0, false);
        let file = dir.path().join("up");
        let probe = Probe::parse(&format!("up=test -e {}", file.display())).unwrap();
        let prober = Prober::start(probe, &cluster).unwrap();
        retry(PROBE_TIMEOUT, PAUSE, async || prober.last().map(drop).context("it has not looked yet")).await.unwrap();
        assert!(last_look(&prober).is_err());
        std::fs::write(&file, "").unwrap();
        assert!(failing_probe(std::slice::from_ref(&prober)).await.is_none());
        assert!(prober.finish().samples.iter().all(|sample| sample.failure.is_none()));
    }
}
