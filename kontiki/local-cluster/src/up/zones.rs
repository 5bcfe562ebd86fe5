//! Checks `--zones` against the hosts that it is for.

use anyhow::{Result, ensure};
use kontiki_access::cluster::Cluster;

/// Refuses more names than there are hosts to take them, and other zones than an existing cluster has.
pub(super) fn check(zones: &[String], new_hosts: (u8, u8), known: Option<&Cluster>) -> Result<()> {
    let (masters, workers) = match known {
        Some(cluster) => (cluster.masters().count(), cluster.hosts.iter().filter(|host| !host.master).count()),
        None => (new_hosts.0.into(), new_hosts.1.into()),
    };
    let turns = masters.max(workers);
    ensure!(
        zones.len() <= turns,
        "--zones has {} names, and the masters and workers take only the first {turns}: name fewer, or start more hosts",
        zones.len()
    );

    let Some(cluster) = known else { return Ok(()) };
    let mut dealt = cluster.clone();
    dealt.deal_zones(zones);
    ensure!(
        dealt.hosts.iter().zip(&cluster.hosts).all(|(asked, present)| asked.zone == present.zone),
        "the hosts of the cluster in {} cannot change their zones: leave --zones out, use another --dir, or run `kontiki down` first",
        cluster.dir.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_needs_a_host_and_a_cluster_keeps_its_zones() {
        let zones = ["a", "b", "c"].map(str::to_owned);
        check(&zones, (1, 3), None).unwrap();
        assert!(check(&zones, (2, 2), None).unwrap_err().to_string().contains("only the first 2"));

        let mut cluster = Cluster::plan("/tmp/a".into(), 7, 40_000, 3, 0, false);
        let is_refused = |zones: &[String], cluster: &Cluster| check(zones, (1, 0), Some(cluster)).is_err();
        assert!(is_refused(&zones, &cluster));
        cluster.deal_zones(&zones);
        assert!(!is_refused(&zones, &cluster) && !is_refused(&[], &cluster));
        assert!(is_refused(&zones[..2], &cluster));
    }
}
