//! Decides which two faults may overlap (`--at-once 2`), and whether they leave a quorum.
//!
//! Each fault of a pair has to be possible, to show by itself that it took effect, and to be healed by itself: so the two are of
//! different kinds and hit different hosts. Two masters may be hit of three. Nothing is promised of writes then, and nothing is
//! counted on that needs a majority ([`crate::oracles::evidence::Evidence::without_majority`]).

use kontiki_access::cluster::Cluster;

use crate::faults::{Action, Fault, Target, cuts::Group};

/// How many hosts a cluster has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) masters: usize,
    /// The masters that vote when all are healthy.
    pub(crate) voters: usize,
    /// The hosts that run pods, masters among them.
    pub(crate) workers: usize,
    /// Whether a fault of a worker may hit a master's host.
    pub(crate) masters_run_pods: bool,
}

impl Size {
    /// The hosts of a cluster.
    pub(crate) fn of(cluster: &Cluster) -> Self {
        Self {
            masters: cluster.masters().count(),
            voters: cluster.voters(),
            workers: cluster.workers().count(),
            masters_run_pods: cluster.masters().any(|host| host.worker),
        }
    }

    /// How many masters include a majority of the voters, whichever of them are spares.
    pub(crate) fn majority(self) -> usize {
        self.masters - self.spare()
    }

    /// How many masters may be gone while the others go on, even if all that are gone were voters.
    pub(crate) fn spare(self) -> usize {
        self.voters.saturating_sub(1) / 2
    }
}

/// Whether the second may begin while the first is under way.
pub(crate) fn may_overlap(first: &Fault, second: &Fault, size: Size) -> bool {
    let faults = [first, second];
    let on_workers = faults.iter().filter(|fault| fault.target == Target::Worker).count();
    let taken: usize = faults.iter().map(|fault| masters_taken(fault, size)).sum();
    let is_moved = |fault: &&Fault| matches!(fault.action, Action::Clock(_));
    first.name != second.name
        // A cut must go unnoticed, which a second fault would spoil.
        && faults.iter().all(|fault| fault.cut().is_none() && !fault.is_of_traffic() && fault.second().is_none())
        && faults.iter().all(|fault| fault.target != Target::Each && fault.load().is_none() && !fault.is_of_machines())
        && faults.iter().all(|fault| !fault.is_harmless() && fault.target != Target::Zone)
        && faults.iter().filter(|fault| is_moved(fault)).count() < 2
        && on_workers <= size.workers
        // Whoever hits most masters leaves none to another fault.
        && (faults.iter().all(|fault| !fault.stops_writes()) || (on_workers > 0 && !size.masters_run_pods))
        // One that needs votes, or what only a leader does, to show that it took effect.
        && (faults.iter().all(|fault| !needs_majority(fault)) || taken <= size.spare())
        // There is another leader only where the first has lost its place.
        && (second.target != Target::Leader || !hits_master(first, size) || (first.target == Target::Leader && first.unseats))
}

/// How many masters a fault takes away from the others.
pub(crate) fn masters_taken(fault: &Fault, size: Size) -> usize {
    match (fault.target, fault.action) {
        (Target::Worker | Target::Holder(_), Action::PowerOff | Action::Filter(_)) if size.masters_run_pods => 1,
        (_, Action::Transfer | Action::Clock(_)) | (Target::Worker | Target::Nodes | Target::Every, _) => 0,
        (Target::Holder(_), _) => 0,
        _ if fault.is_of_path() => 0,
        (_, Action::Cut(cut)) if cut.from == Group::Nodes => 0,
        (Target::Leader | Target::Follower | Target::Master | Target::EachMaster | Target::Each, _) => 1,
        (Target::Zone, _) => size.spare(),
        (Target::Majority, _) => size.majority(),
        (Target::Masters, _) => size.masters,
    }
}

fn hits_master(fault: &Fault, size: Size) -> bool {
    // Clocks of every host are moved beside whatever else is done to a host.
    fault.target != Target::Every && (fault.target != Target::Worker || size.masters_run_pods)
}

fn needs_majority(fault: &Fault) -> bool {
    matches!(fault.action, Action::Transfer | Action::SlowDisk(_) | Action::Clock(_))
}

/// The pair of two faults in the order in which they may overlap, if there is one.
pub(crate) fn pair(one: &'static Fault, other: &'static Fault, size: Size) -> Option<[&'static Fault; 2]> {
    [[one, other], [other, one]].into_iter().find(|[first, second]| may_overlap(first, second, size))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::{ALL, find};

    const USUAL: Size = Size { masters: 3, voters: 3, workers: 2, masters_run_pods: false };

    #[test]
    fn pairs_are_those_of_which_each_can_be_made_and_shown() {
        for (first, second, may) in [
            ("kill-leader", "agent-kill", true),
            ("kill-leader", "kill-follower", true),
            ("kill-leader", "partition-leader", true),
            ("slow-link", "kill-leader", false),
            ("kill-leader", "slow-link", true),
            ("one-way", "kill-leader", false),
            ("kill-leader", "kill-leader", false),
            ("kill-all", "pause", false),
            ("kill-all", "reboot-worker", true),
            ("agent-kill", "partition-worker", true),
            ("transfer-leader", "agent-kill", true),
            ("transfer-leader", "pause", true),
            ("slow-disk", "kill-follower", false),
            ("clock-skew", "kill-leader", true),
            ("clock-skew", "clock-jump", false),
            ("rolling-upgrade", "agent-kill", false),
        ] {
            let (first, second) = (find(first).unwrap(), find(second).unwrap());
            assert_eq!(may_overlap(first, second, USUAL), may, "{} then {}", first.name, second.name);
        }
        let one_worker = Size { workers: 1, ..USUAL };
        assert!(pair(find("agent-kill").unwrap(), find("reboot-worker").unwrap(), one_worker).is_none());
    }

    #[test]
    fn a_worker_that_is_also_a_master_counts_as_both() {
        let machines = Size { masters: 3, voters: 3, workers: 3, masters_run_pods: true };
        for (first, second, may) in [
            ("kill-leader", "agent-kill", true),
            ("kill-leader", "reboot-worker", true),
            ("reboot-worker", "kill-leader", false),
            ("kill-all", "reboot-worker", false),
            ("slow-disk", "partition-worker", false),
        ] {
            let (first, second) = (find(first).unwrap(), find(second).unwrap());
            assert!(may_overlap(first, second, USUAL), "{} then {}", first.name, second.name);
            assert_eq!(may_overlap(first, second, machines), may, "{} then {}", first.name, second.name);
        }
    }

    #[test]
    fn every_fault_but_an_upgrade_has_another_that_it_goes_with() {
        for fault in ALL {
            let has = ALL.iter().any(|other| pair(fault, other, USUAL).is_some());
            assert_eq!(has, fault.name != "rolling-upgrade", "{}", fault.name);
        }
    }
}
