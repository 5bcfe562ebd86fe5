//! The seeded faults of the control plane: those of the store, and those of nodes, caches and clocks.

use std::time::Duration;

use super::{
    FIRST_WATCHER, USERS, WATCHED,
    cuts::{DIRECTIONS, GROUPS, Group},
    master::Masters,
    node::Nodes,
    workload::FIRST_USER,
};
use crate::{cluster::Cluster, faults as store_faults, rng::Rng};

/// The kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// Anything that is done to a store, or to the process around it.
    Store(store_faults::Fault),
    NodeDies,
    /// A node reaches no master.
    NodeIsCutOff,
    /// What controllers and scheduler of a master see is late.
    CachesLag,
    /// A master's clock is wrong.
    ClockJumps,
    /// A master loses clients, nodes or the other masters, in one direction or both.
    MasterIsCut,
}

/// Faults that are not a store's.
pub(crate) const ABOVE: [Fault; 5] =
    [Fault::NodeDies, Fault::NodeIsCutOff, Fault::CachesLag, Fault::ClockJumps, Fault::MasterIsCut];

/// The faults of a run, in their order.
pub(crate) type Schedule = store_faults::Schedule<Fault>;

/// How often each was injected.
pub(crate) type Injected = store_faults::Injected<Fault>;

/// Draws the faults for a time.
pub(crate) fn draw(rng: &Rng, during: Duration) -> Schedule {
    store_faults::draw_from(rng, during, |rng| {
        let above = rng.one_in(3);
        if above { *rng.pick(&ABOVE) } else { Fault::Store(*rng.pick(store_faults::ALL)) }
    })
}

/// All that can be hurt.
#[derive(Clone)]
pub(crate) struct Victims {
    pub(crate) cluster: Cluster,
    pub(crate) masters: Masters,
    pub(crate) nodes: Nodes,
}

/// Does harm as scheduled for a time; then everything is whole again.
pub(crate) async fn torment(victims: &Victims, schedule: Schedule, during: Duration) -> Injected {
    let inject = async |rng: &Rng, fault| inject(victims, rng, fault).await;
    let injected = store_faults::go_through(&victims.cluster, schedule, during, inject).await;
    victims.masters.heal();
    store_faults::heal(&victims.cluster).await;
    for node in victims.nodes.places() {
        victims.cluster.net.let_back(node);
        victims.nodes.start(node);
    }
    injected
}

async fn inject(victims: &Victims, rng: &Rng, fault: Fault) {
    let Victims { cluster, masters, nodes } = victims;
    let places = cluster.places();
    let (master, node) = (*rng.pick(&places), *rng.pick(&nodes.places()));
    match fault {
        Fault::Store(fault) => store_faults::inject(cluster, rng, fault).await,
        Fault::NodeDies => {
            nodes.kill(node);
            let (nodes, time) = (nodes.clone(), rng.millis(200..25_000));
            tokio::spawn(async move {
                tokio::time::sleep(time).await;
                nodes.start(node);
            });
        }
        Fault::NodeIsCutOff => {
            // For longer than the masters' timeouts, often.
            cluster.net.sever(node);
            let (net, time) = (cluster.net.clone(), rng.millis(200..30_000));
            tokio::spawn(async move {
                tokio::time::sleep(time).await;
                net.let_back(node);
            });
        }
        Fault::CachesLag => {
            // It matters most where somebody acts.
            let master = cluster.leader().filter(|_| rng.one_in(2)).unwrap_or(master);
            masters.lag(master, rng.millis(20..3000));
            let (masters, time) = (masters.clone(), rng.millis(500..8000));
            tokio::spawn(async move {
                tokio::time::sleep(time).await;
                masters.lag(master, Duration::ZERO);
            });
        }
        Fault::MasterIsCut => {
            let direction = rng.pick(&DIRECTIONS);
            for group in *rng.pick(&GROUPS) {
                let others: Vec<_> = match group {
                    Group::Clients => {
                        (FIRST_USER..FIRST_USER + USERS).chain((FIRST_WATCHER..).take(WATCHED.len())).collect()
                    }
                    Group::Nodes => nodes.places(),
                    Group::Masters => places.clone(),
                };
                direction.cut(&cluster.net, master, &others);
            }
        }
        Fault::ClockJumps => {
            let millis = i64::try_from(rng.below(7_200_000)).unwrap_or_default() - 3_600_000;
            masters.set_clock(master, millis);
        }
    }
}
