//! Every cut between masters and the other masters, the nodes or the clients, in each direction.
//!
//! A cut of one master hits each master in turn, after all clients were made to prefer it, and users must not notice. Clients and
//! nodes exchange nothing here, so only `kontiki chaos` cuts those two.

mod oracles;
mod scenario;

use std::time::Duration;

use crate::{
    network::{Net, Place},
    seeds::{is_slow, run_all},
};
use oracles::{KUBECTL, NO_EVICTION, NODES_READY, SERVICE, TAKES_EFFECT};

/// The other side of a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    Clients,
    Nodes,
    Masters,
}

/// Which messages of the victim are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Both,
    /// It is heard, and hears nothing.
    In,
    /// It hears, and is not heard.
    Out,
}

pub(crate) const DIRECTIONS: [Direction; 3] = [Direction::Both, Direction::In, Direction::Out];
/// What one master can lose: first each group alone.
pub(crate) const GROUPS: [&[Group]; 7] = [
    &[Group::Masters],
    &[Group::Nodes],
    &[Group::Clients],
    &[Group::Masters, Group::Nodes],
    &[Group::Masters, Group::Clients],
    &[Group::Nodes, Group::Clients],
    &[Group::Masters, Group::Nodes, Group::Clients],
];

impl Direction {
    /// Cuts a victim from these places, and returns the links that it cut.
    pub(crate) fn cut(self, net: &Net, victim: Place, others: &[Place]) -> Vec<(Place, Place)> {
        let others = || others.iter().copied().filter(|other| *other != victim);
        let incoming = others().filter(|_| self != Self::Out).map(|other| (other, victim));
        let outgoing = others().filter(|_| self != Self::In).map(|other| (victim, other));
        let links: Vec<_> = incoming.chain(outgoing).collect();
        links.iter().for_each(|(from, to)| net.cut(*from, *to));
        links
    }
}

/// Who loses whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Each master in turn loses these groups.
    EachMaster(&'static [Group]),
    /// All masters lose this group at once.
    AllMasters(Group),
}

/// A bug on purpose. These are planted in the simulation's own wiring, so the product has no switch for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// `/readyz` succeeds on a master without a quorum.
    ReadyWithoutQuorum,
    /// The user's client uses no master but the victim.
    ClientSticks,
    /// So does one agent.
    AgentSticks,
    /// The user's client never connects again.
    ClientGivesUp,
    /// A controller evicts pods when all nodes are silent.
    EvictInFullDisruption,
    /// The cut is healed before it drops anything.
    CutIsNotMade,
}

/// Runs all directions of each scope, and prints how soon a write succeeded.
fn assert_users_are_served(scopes: &[Scope]) {
    let seeds = if is_slow() { 3 } else { 1 };
    let (reports, failure) = run_all(0..seeds * scopes.len() as u64, |seed| {
        let scope = scopes[usize::try_from(seed).unwrap_or_default() % scopes.len()];
        scenario::run(seed, scope, &DIRECTIONS, None).map(|waits| (scope, waits))
    });
    assert_eq!(failure, None);
    for (scope, waits) in reports {
        let waits: Vec<u128> = waits.iter().map(Duration::as_millis).collect();
        eprintln!("{scope:?}: the longest wait for a write at each cut, in ms: {waits:?}");
    }
}

#[test]
fn users_do_not_notice_a_cut_of_one_master() {
    let groups = if is_slow() { &GROUPS[..] } else { &GROUPS[..3] };
    assert_users_are_served(&groups.iter().map(|groups| Scope::EachMaster(groups)).collect::<Vec<_>>());
}

#[test]
fn a_group_that_loses_all_masters_loses_no_pod_and_is_served_soon_after_healing() {
    assert_users_are_served(&[Scope::AllMasters(Group::Nodes), Scope::AllMasters(Group::Clients)]);
}

#[test]
fn each_cut_exposes_a_planted_bug_to_the_oracles_that_must_catch_it() {
    let cases: [(Bug, Scope, &[&str]); 6] = [
        (Bug::ReadyWithoutQuorum, Scope::EachMaster(&[Group::Masters]), &[KUBECTL, NODES_READY, SERVICE]),
        (Bug::AgentSticks, Scope::EachMaster(&[Group::Nodes]), &[NODES_READY, NO_EVICTION, SERVICE]),
        (Bug::ClientSticks, Scope::EachMaster(&[Group::Clients]), &[KUBECTL, SERVICE]),
        (Bug::EvictInFullDisruption, Scope::AllMasters(Group::Nodes), &[NO_EVICTION]),
        (Bug::ClientGivesUp, Scope::AllMasters(Group::Clients), &[KUBECTL, SERVICE]),
        (Bug::CutIsNotMade, Scope::EachMaster(&[Group::Masters]), &[TAKES_EFFECT]),
    ];
    for (at, (bug, scope, oracles)) in cases.into_iter().enumerate() {
        let turn = (at + 1) % DIRECTIONS.len();
        for direction in if is_slow() { &DIRECTIONS[..] } else { &DIRECTIONS[turn..=turn] } {
            let violated = scenario::run(1, scope, &[*direction], Some(bug)).err().unwrap_or_default();
            // An agent whose master can still send to it goes on hearing of Services.
            let hears = bug == Bug::AgentSticks && *direction == Direction::In;
            for oracle in oracles.iter().filter(|oracle| !(hears && **oracle == SERVICE)) {
                let is_caught = violated.lines().any(|line| line.starts_with(oracle));
                assert!(is_caught, "{bug:?}, {direction:?}: {oracle:?} is not among:\n{violated}");
            }
        }
    }
}
