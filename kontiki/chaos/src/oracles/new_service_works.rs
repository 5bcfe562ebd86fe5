//! A Service that is created during a cut takes connections from every worker before the cut is healed. When clients or nodes reach
//! no master at all, it does so after healing.

use kontiki_access::output::counted;

use super::{Evidence, some};
use crate::faults::cuts::Group;

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    let (mut broken, mut services) = (Vec::new(), 0);
    for (cut, user) in evidence.cuts() {
        let Some(service) = &user.service else { continue };
        services += 1;
        let may_wait = [Group::Clients, Group::Nodes].iter().any(|group| cut.planned.fault.leaves_no_master_to(*group));
        match service {
            Ok(at) if *at <= cut.healed || may_wait => {}
            Ok(_) => broken.push(format!("{}: it worked only after healing", cut.title())),
            Err(why) => broken.push(format!("{}: {why}", cut.title())),
        }
    }
    match services {
        0 => Ok("there was no cut, or no worker".into()),
        _ if broken.is_empty() => Ok(counted(services, "Service")),
        _ => Err(some(&broken)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::oracles::evidence::sample::with_cut;

    #[test]
    fn a_service_that_works_late_or_never_is_found() {
        assert_eq!(check(&with_cut("cut-nodes")).unwrap(), "1 Service");
        let outcome = |fault, works: bool| {
            let mut evidence = with_cut(fault);
            let late = evidence.injected[0].healed + Duration::from_secs(1);
            let service = if works { Ok(late) } else { Err("from w1: refused".to_owned()) };
            evidence.injected[0].user.as_mut().unwrap().service = Some(service);
            check(&evidence)
        };
        assert_eq!(outcome("cut-nodes", true).unwrap_err(), "cut-nodes of m1: it worked only after healing");
        outcome("split-masters-nodes", true).unwrap();
        assert!(outcome("split-masters-nodes", false).unwrap_err().ends_with("from w1: refused"));
    }
}
