//! The faults of `--faults sick-machines`: a machine works badly, but does not fail.

use std::time::Duration;

use super::{Action, Fault, Lost, Target, clock::Moved, fault};

/// The name that selects [`ALL`].
pub(crate) const GROUP: &str = "sick-machines";
/// How much longer than a dead machine a sick one may disturb the others, because it takes longer to notice.
pub(crate) const DETECTION: Duration = Duration::from_secs(4);
/// The same for a loss of 10%, which stands out only after about a hundred probes.
const SLIGHT_LOSS_DETECTION: Duration = Duration::from_secs(10);

/// It lasts longer than a node's lease, and long enough to count failures after the recovery.
const fn sick(name: &'static str, about: &'static str, action: Action) -> Fault {
    let fault = fault(name, about, Target::EachMaster, action, 12_000);
    if matches!(action, Action::Filter(Lost::Large)) { fault.unseating() } else { fault }
}

#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    sick("sick-clock-days", "set the clock of a machine 400 days ahead", Action::Clock(Moved::HoursAhead(400 * 24))),
    sick("sick-clock-hours", "set the clock of a machine 2 hours ahead", Action::Clock(Moved::HoursAhead(2))),
    sick("sick-cpu", "limit the master of a machine to 3% of a core", Action::LimitCpu(3)),
    sick("sick-disk", "stall the disk of a machine's master: it completes one write a second", Action::SlowDisk(1)),
    sick("sick-flap", "take the link of a machine down and up every half second", Action::Flap),
    sick("sick-loss-10", "drop 10% of a machine's packets, both ways", Action::Filter(Lost::Some(10))),
    sick("sick-loss-30", "drop 30% of a machine's packets, both ways", Action::Filter(Lost::Some(30))),
    sick("sick-mtu", "drop packets over 1,400 bytes between a machine and the others", Action::Filter(Lost::Large)),
    sick("sick-one-way", "drop all packets to a machine, but none from it", Action::Filter(Lost::Incoming)),
    sick("sick-path-mtu", "drop packets over 1,400 bytes between the leader and one follower", Action::Filter(Lost::LargeOnPath)),
    sick("sick-slow-link", "limit the link of a machine to 1 Mbit/s", Action::Slow),
];

impl Fault {
    /// Whether it is one of these.
    pub(crate) fn is_sickness(&self) -> bool {
        ALL.contains(self)
    }

    /// How much longer than a dead machine its victim may disturb the clients at other machines.
    pub(crate) fn detection(&self) -> Duration {
        match self.action {
            _ if !self.is_sickness() => Duration::ZERO,
            Action::Filter(Lost::Some(..=10)) => SLIGHT_LOSS_DETECTION,
            _ => DETECTION,
        }
    }

    /// Whether it hits the path between its two victims, which are healthy themselves.
    pub(crate) fn is_of_path(&self) -> bool {
        self.action == Action::Filter(Lost::LargeOnPath)
    }
}
