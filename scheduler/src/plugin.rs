//! What the plugins work with. A plugin filters nodes, scores them, or both.

use std::fmt;

use k8s_openapi::api::core::v1::PodSpec;

use crate::rejection::Rejection;
use crate::snapshot::{NodeFacts, NodeInfo, NodeRef, Placed};

/// The best a node can score.
pub const SCORE_MAX: i64 = 100;

/// Why a node is refused: the exact text users see in Events, which is that of a [`Rejection`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason(pub String);

impl From<Rejection<'_>> for Reason {
    fn from(rejection: Rejection<'_>) -> Self {
        Self(rejection.sentence().into_owned())
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Why one plugin refuses one node.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) reasons: Vec<Reason>,
    /// Removing pods from the node may help.
    pub(crate) resolvable: bool,
}

impl Refusal {
    pub(crate) fn resolvable(rejection: Rejection<'_>) -> Self {
        Self { reasons: vec![rejection.into()], resolvable: true }
    }

    pub(crate) fn lasting(rejection: Rejection<'_>) -> Self {
        Self { reasons: vec![rejection.into()], resolvable: false }
    }
}

/// A pod looking for a node.
pub struct Candidate<'a> {
    /// Its identity.
    pub uid: &'a str,
    /// Namespace, labels and what it asks for.
    pub placed: Placed,
    /// Everything it says.
    pub spec: &'a PodSpec,
}

/// A node under consideration.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// What it is.
    pub facts: &'a NodeFacts,
    /// What is on it.
    pub info: &'a NodeInfo,
}

impl<'a> Target<'a> {
    pub(crate) fn of(node: NodeRef<'a>) -> Self {
        Self { facts: node.facts, info: &node.node.info }
    }
}

/// The largest becomes 100, or 0 when fewer is better.
pub(crate) fn normalize(scores: &mut [i64], fewer_is_better: bool) {
    let max = scores.iter().copied().max().unwrap_or_default();
    for score in scores {
        let share = if max == 0 { 0 } else { *score * SCORE_MAX / max };
        *score = if fewer_is_better { SCORE_MAX - share } else { share };
    }
}
