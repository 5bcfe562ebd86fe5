//! The tables of the applications' longest outages, with a row for each fault.

use crate::{
    clients::applications::Way,
    oracles::{applications::longest_outage, evidence::Evidence, machines::phases},
};

/// The heading and the rows; nothing for a run without applications.
pub(super) fn table(evidence: &Evidence) -> Vec<Vec<String>> {
    if evidence.applications.is_none() {
        return Vec::new();
    }
    let heading = ["longest outage"].into_iter().chain(Way::ALL.map(Way::name)).chain(["worker serves after"]);
    let mut table = vec![heading.map(str::to_owned).collect()];
    let seconds = |time: std::time::Duration| format!("{:.2} s", time.as_secs_f64());
    for one in &evidence.injected {
        let outage = |way| longest_outage(evidence, one, way).map_or("none".into(), |outage| seconds(outage.lasted));
        let served = one.pair.as_ref().map_or("-".into(), |pair| pair.served.clone().map_or("never".into(), seconds));
        table.push([one.title()].into_iter().chain(Way::ALL.map(outage)).chain([served]).collect());
    }
    table
}

/// For each loss and each return of a machine, the outage at the machine that fared worst.
pub(super) fn at_machines(evidence: &Evidence) -> Vec<Vec<String>> {
    if evidence.machines.is_none() {
        return Vec::new();
    }
    let heading = ["outage"].into_iter().chain(Way::AT_MACHINES.map(Way::name));
    let mut table = vec![heading.map(str::to_owned).collect()];
    for phase in phases(evidence) {
        let cells = Way::AT_MACHINES.map(|way| match phase.worst(evidence, way) {
            Some((client, outage)) => {
                format!("{:.2} s at {}", outage.lasted.as_secs_f64(), client.from.as_deref().unwrap_or_default())
            }
            None => "none".to_owned(),
        });
        table.push([phase.title].into_iter().chain(cells).collect());
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::applications::sample::{fail, rebooted};

    #[test]
    fn each_fault_has_the_longest_outage_of_each_client() {
        let mut evidence = rebooted();
        fail(&mut evidence, Way::Ingress, 31..36);
        fail(&mut evidence, Way::Database, 31..60);
        assert_eq!(
            crate::report::columns(&table(&evidence)),
            [
                "longest outage          Ingress  LoadBalancer   DNS  Service by name  database  worker serves after",
                "no-quorum-reboot of w1   0.50 s          none  none             none    2.90 s               1.00 s",
            ]
        );
    }
}
