//! PodTopologySpread: spreads pods over zones, hosts or other topology domains.
//!
//! `DoNotSchedule` refuses nodes that would make the difference too large; `ScheduleAnyway` ranks them. A pod without
//! constraints gets the profile's defaults, among the pods of its Services and its controller.

use crate::plugin::{Refusal, SCORE_MAX};
use crate::rejection::Rejection;
use crate::snapshot::{Counts, NodeRef, Symbol};
use crate::spread::{Counted, Delta, Hard, Spread};

pub(crate) const HOST: &str = "kubernetes.io/hostname";
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";
/// Weights are in this fraction of one.
const UNIT: i64 = 1 << 16;
/// The raw score of a node that lacks a label.
const IGNORED: i64 = -1;

impl Spread {
    pub(crate) fn filter(&self, node: NodeRef<'_>, delta: &Delta) -> Option<Refusal> {
        for (index, Hard { counted, counts_itself, lowest: (first, second) }) in self.hard.iter().enumerate() {
            let Some(before) = counted.tally.at(node) else {
                return Some(Refusal::lasting(Rejection::TopologyLabel));
            };
            let here = before + delta.0.get(index).copied().unwrap_or_default();
            let elsewhere = if before == *first { *second } else { *first };
            if here + i64::from(*counts_itself) - here.min(elsewhere) > counted.max_skew {
                return Some(Refusal::resolvable(Rejection::TopologySpread));
            }
        }
        None
    }

    /// The scores of the nodes; `None` without soft constraints.
    pub(crate) fn score(&self, nodes: &[NodeRef<'_>]) -> Option<Vec<i64>> {
        if self.soft.is_empty() {
            return None;
        }
        let weights = self.weights(nodes);
        let mut scores: Vec<i64> = nodes.iter().map(|node| self.crowding(*node, &weights)).collect();
        normalize(&mut scores);
        Some(scores)
    }

    fn ranks(&self, node: NodeRef<'_>) -> bool {
        self.built_in || self.soft.iter().all(|counted| node.domain(counted.tally.key).is_some())
    }

    /// A constraint with more domains counts more.
    fn weights(&self, nodes: &[NodeRef<'_>]) -> Vec<i64> {
        let ranked = || nodes.iter().filter(|node| self.ranks(**node));
        let domains = |counted: &Counted| {
            if *counted.query.scope.key == *HOST {
                return ranked().count();
            }
            let mut seen = Counts::default();
            ranked().for_each(|node| seen.add(node.domain(counted.tally.key).unwrap_or(Symbol::MAX), 1));
            seen.domains()
        };
        self.soft.iter().map(|counted| logarithm(domains(counted) + 2)).collect()
    }

    /// The weighted number of matching pods in the node's domains.
    fn crowding(&self, node: NodeRef<'_>, weights: &[i64]) -> i64 {
        if !self.ranks(node) {
            return IGNORED;
        }
        let parts = self.soft.iter().zip(weights);
        let parts = parts
            .filter_map(|(counted, weight)| Some(counted.tally.at(node)? * weight + (counted.max_skew - 1) * UNIT));
        (parts.sum::<i64>() + UNIT / 2) / UNIT
    }
}

/// The least crowded node gets 100.
fn normalize(scores: &mut [i64]) {
    let ranked = scores.iter().copied().filter(|score| *score != IGNORED);
    let (least, most) = (ranked.clone().min().unwrap_or_default(), ranked.max().unwrap_or_default());
    for score in scores {
        *score = match *score {
            IGNORED => 0,
            _ if most == 0 => SCORE_MAX,
            crowding => SCORE_MAX * (most + least - crowding) / most,
        };
    }
}

/// The natural logarithm in [`UNIT`]s, in integers, so that it is the same on every machine.
fn logarithm(number: usize) -> i64 {
    let number = u64::try_from(number).unwrap_or(u64::MAX).max(1);
    // ln n = log2 n * ln 2; each squaring gives one fractional bit of log2 n.
    let mut log2 = i64::from(number.ilog2()) * UNIT;
    let mut rest = (u128::from(number) << 32) >> number.ilog2();
    for bit in (0..UNIT.ilog2()).rev() {
        rest = (rest * rest) >> 32;
        if rest >= 2 << 32 {
            rest >>= 1;
            log2 += 1 << bit;
        }
    }
    log2 * 693_147 / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::{UNIT, logarithm};

    #[test]
    fn the_logarithm_is_right_to_a_thousandth() {
        for (number, expect) in [(1, 0), (2, 693), (3, 1098), (4, 1386), (10, 2302), (1000, 6907)] {
            assert_eq!(logarithm(number) * 1000 / UNIT, expect, "{number}");
        }
    }
}
