//! Limits a policy's rules times the pods that they select: each such pair is an element of a set, on every node.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::chains::{Chain, Content, Set};
use super::peer::Member;
use super::policy::Policy;

/// The pods in all sets of one policy.
const SELECTED_MAX: usize = 100_000;
/// A policy with so few sets grows only with the cluster, and is not counted.
const FEW_SETS: usize = 4;

/// How many pods the sets of one policy hold.
#[derive(Debug)]
pub(super) struct Breadth {
    sets: Vec<Arc<Set>>,
    selected: usize,
}

impl Breadth {
    pub(super) fn of(chains: &[Option<Arc<Chain>>; 2], members: &HashMap<String, Member>) -> Self {
        let sets = chains.iter().flatten().flat_map(|chain| &chain.sets);
        let of_pods = sets.filter(|set| matches!(set.content, Content::Pods(_)));
        let distinct = BTreeMap::from_iter(of_pods.map(|set| (&set.name, set.clone())));
        let sets = if distinct.len() > FEW_SETS { distinct.into_values().collect() } else { Vec::new() };
        Self { selected: count(&sets, members.values()), sets }
    }

    pub(super) fn update(&mut self, left: &[Member], came: &[Member]) {
        self.selected = (self.selected + count(&self.sets, came.iter())).saturating_sub(count(&self.sets, left.iter()));
    }

    pub(super) fn is_excessive(&self) -> bool {
        self.selected > SELECTED_MAX
    }
}

/// What stands for a policy over the limit in its Event.
pub(super) fn refusal(policy: &Policy) -> Policy {
    let problem = format!(
        "its rules select more than {SELECTED_MAX} pods, counted for each rule: merge rules, or narrow their peers"
    );
    Policy { problem: Some(problem), ..Policy::closed(&policy.namespace, &policy.name, &policy.uid, policy.revision) }
}

fn count<'a>(sets: &[Arc<Set>], members: impl Iterator<Item = &'a Member> + Clone) -> usize {
    sets.iter().map(|set| members.clone().filter(|member| !set.elements(member).is_empty()).count()).sum()
}
