//! Draws histories from a seed. They avoid what Kubernetes may decide freely, such as which of two unequal pods goes.

mod dice;
mod owners;
mod specs;
mod workloads;

use self::dice::Dice;
use super::history::{Action, Family, History};

/// Each family as many times as it is drawn. Definitions are costly for kube-apiserver.
const WEIGHTS: [(Family, usize); 9] = [
    (Family::Deployment, 8),
    (Family::ReplicaSet, 2),
    (Family::ReplicationController, 1),
    (Family::StatefulSet, 8),
    (Family::DaemonSet, 3),
    (Family::Job, 7),
    (Family::CronJob, 4),
    (Family::Owners, 9),
    (Family::CustomOwners, 2),
];

/// Which histories to draw.
#[derive(Debug)]
pub struct Draw {
    /// The same seed gives the same histories.
    pub seed: u64,
    /// How many.
    pub count: usize,
    /// By default, all.
    pub family: Option<Family>,
}

impl Draw {
    pub(super) fn histories(&self) -> Vec<History> {
        let mut dice = Dice::new(self.seed);
        (0..self.count).map(|_| self.history(&mut dice)).collect()
    }

    fn history(&self, dice: &mut Dice) -> History {
        let family = self.family.unwrap_or_else(|| dice.weighted(&WEIGHTS));
        let mut steps = match family {
            Family::Owners | Family::CustomOwners => owners::steps(dice, family),
            _ => workloads::steps(dice, family),
        };

        if dice.chance(15) {
            let step = dice.between(0, steps.len() - 1);
            steps[step].push(Action::ChangeLeader);
        }
        History { family, steps }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_histories_and_their_lines_can_be_read() {
        let draw = Draw { seed: 7, count: 300, family: None };
        let lines = Vec::from_iter(draw.histories().iter().map(History::to_string));
        let read = Vec::from_iter(lines.iter().map(|line| serde_json::from_str::<History>(line).unwrap()));
        assert_eq!(read, draw.histories());
        assert!(WEIGHTS.iter().all(|(family, _)| read.iter().any(|history| history.family == *family)));
    }
}
