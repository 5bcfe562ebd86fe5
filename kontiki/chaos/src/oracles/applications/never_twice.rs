//! No two containers of one StatefulSet pod are ever seen alive together.

use super::NOT_CHECKED;
use crate::{
    clients::applications::{Life, Role},
    oracles::{Evidence, some},
};

pub(crate) fn check(evidence: &Evidence) -> Result<String, String> {
    let Some(seen) = &evidence.applications else { return Ok(NOT_CHECKED.into()) };
    let (mut wrong, mut all) = (Vec::new(), 0);
    for role in [Role::Database, Role::Singleton] {
        let name = role.name();
        // They are in the order of their first sighting.
        let lives: Vec<&Life> = seen.lives.iter().filter(|life| life.role == role).collect();
        all += lives.len();
        if lives.is_empty() {
            wrong.push(format!("{name}-0 was never seen"));
        }
        for (at, later) in lives.iter().enumerate() {
            if let Some(earlier) = lives[..at].iter().find(|earlier| later.seen.0 <= earlier.seen.1) {
                let at = evidence.seconds(later.seen.0);
                wrong.push(format!("{name}-0 ran on {} and on {} at {at:.1} s", earlier.host, later.host));
            }
        }
    }
    if wrong.is_empty() { Ok(format!("{all} containers of 2 pods, one after the other")) } else { Err(some(&wrong)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::applications::sample::{life, observed, rebooted};

    #[test]
    fn a_replaced_pod_that_a_booting_worker_starts_again_is_named() {
        let mut evidence = rebooted();
        assert_eq!(check(&evidence).unwrap(), "3 containers of 2 pods, one after the other");
        let epoch = evidence.epoch;
        observed(&mut evidence).lives.push(life(epoch, Role::Singleton, "w1", 5500, Some(5600)));
        assert_eq!(check(&evidence).unwrap_err(), "app-singleton-0 ran on w2 and on w1 at 5.5 s");
        observed(&mut evidence).lives.truncate(2);
        assert_eq!(check(&evidence).unwrap_err(), "app-singleton-0 was never seen");
    }
}
