//! A container of the applications ends only if the run hits it or its worker; not when an agent or the masters return.

use kontiki_access::output::counted;

use super::NOT_CHECKED;
use crate::oracles::{Evidence, evidence::Injected, some};

pub(crate) fn check(evidence: &Evidence) -> Result<String, String> {
    let Some(seen) = &evidence.applications else { return Ok(NOT_CHECKED.into()) };
    let mut wrong = Vec::new();
    for life in seen.lives.iter().filter(|life| !life.was_hit) {
        let Some(ended) = life.ended else { continue };
        let mut cuts = evidence.injected.iter().filter_map(Injected::power_cut);
        if cuts.any(|cut| cut.hosts.contains(&life.host) && life.seen.0 <= cut.to && cut.from <= ended) {
            continue;
        }
        let when = match evidence.injected.iter().rfind(|one| one.began <= ended) {
            Some(one) if one.healed <= ended => format!("after the healing of {}", one.title()),
            Some(one) => format!("during {}", one.title()),
            None => "before any fault".to_owned(),
        };
        wrong.push(format!("{} on {} ended at {:.1} s, {when}", life.role.name(), life.host, evidence.seconds(ended)));
    }
    if wrong.is_empty() { Ok(format!("{} seen", counted(seen.lives.len(), "container"))) } else { Err(some(&wrong)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        clients::applications::Role,
        oracles::applications::sample::{life, observed, rebooted},
    };

    #[test]
    fn a_container_that_is_restarted_when_the_masters_return_is_named() {
        for (host, from) in [("w2", 0), ("w1", 5500)] {
            let mut evidence = rebooted();
            let epoch = evidence.epoch;
            observed(&mut evidence).lives.push(life(epoch, Role::Web, host, from, Some(8500)));
            let wanted = format!("app-web on {host} ended at 8.5 s, after the healing of no-quorum-reboot of w1");
            assert_eq!(check(&evidence).unwrap_err(), wanted);
            observed(&mut evidence).lives[3].was_hit = true;
            assert_eq!(check(&evidence).unwrap(), "4 containers seen");
        }
    }
}
