//! Selectors of pods, in a form that can be matched, compared and indexed.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use apimachinery::selector::{LabelSelector, Operator, Requirement};
use client::matching::label_selector;
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;

use crate::placed::Placed;

/// The labels of an object.
pub(crate) type Labels = [(Box<str>, Box<str>)];

/// The labels of each namespace.
pub(crate) type Namespaces = BTreeMap<Box<str>, Box<Labels>>;

/// A value that is compared by a text that describes it completely.
#[derive(Clone, Debug)]
pub(crate) struct Described<T> {
    pub(crate) text: Arc<str>,
    pub(crate) value: Arc<T>,
}

impl<T> PartialEq for Described<T> {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl<T> Eq for Described<T> {}

impl<T> PartialOrd for Described<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Described<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.text, &other.text) { Ordering::Equal } else { self.text.cmp(&other.text) }
    }
}

/// A label selector that can be a key of a map.
pub(crate) type Selector = Described<LabelSelector>;

impl Selector {
    pub(crate) fn new(requirements: impl IntoIterator<Item = Requirement>) -> Self {
        Self::of(requirements.into_iter().collect())
    }

    fn of(selector: LabelSelector) -> Self {
        Self { text: selector.to_string().into(), value: Arc::new(selector) }
    }

    /// `None` if the selector is not valid.
    pub(crate) fn parse(selector: &meta::LabelSelector) -> Option<Self> {
        label_selector(selector).map(Self::of)
    }

    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.value.matches(|key| label(labels, key))
    }
}

pub(crate) fn equals(key: &str, value: &str) -> Requirement {
    Requirement { key: key.to_owned(), operator: Operator::In(vec![value.to_owned()]) }
}

pub(crate) fn label<'a>(labels: &'a Labels, key: &str) -> Option<&'a str> {
    // The labels of stored objects are sorted; those that a caller of this crate makes need not be.
    let sorted = labels.binary_search_by(|(known, _)| (**known).cmp(key)).ok();
    sorted.or_else(|| labels.iter().position(|(known, _)| **known == *key)).map(|index| &*labels[index].1)
}

/// Selects pods by namespace, labels and controller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PodSelector {
    pub(crate) namespaces: Arc<[Box<str>]>,
    /// Selects further namespaces.
    pub(crate) namespace_selector: Option<Selector>,
    /// `None` selects no pod.
    pub(crate) labels: Option<Selector>,
    /// The uid of the controller that the pod must have.
    pub(crate) owner: Option<Box<str>>,
}

impl PodSelector {
    pub(crate) fn in_namespace(namespace: &str, labels: Option<Selector>) -> Self {
        Self { namespaces: Arc::new([namespace.into()]), namespace_selector: None, labels, owner: None }
    }

    pub(crate) fn matches(&self, pod: &Placed, namespaces: &Namespaces) -> bool {
        let selected =
            |selector: &Selector| selector.matches(namespaces.get(&pod.namespace).map_or(&[], |labels| labels));
        self.may_match(pod)
            && (self.namespaces.contains(&pod.namespace) || self.namespace_selector.as_ref().is_some_and(selected))
    }

    /// Whether the pod matches if the namespace selector, where there is one, selects its namespace.
    pub(crate) fn may_match(&self, pod: &Placed) -> bool {
        (self.namespace_selector.is_some() || self.namespaces.contains(&pod.namespace))
            && (self.owner.is_none() || self.owner == pod.facts.owner)
            && self.labels.as_ref().is_some_and(|selector| selector.matches(&pod.labels))
    }

    /// The size of its texts.
    pub(crate) fn bytes(&self) -> usize {
        let selectors = self.labels.iter().chain(&self.namespace_selector).map(|selector| selector.text.len());
        size_of::<Self>() + selectors.chain(self.namespaces.iter().map(|name| name.len())).sum::<usize>()
    }

    /// Sets of anchors. Every pod that matches has an anchor from each of the sets.
    pub(crate) fn anchor_sets(&self) -> Vec<Vec<Anchor>> {
        let Some(labels) = &self.labels else { return vec![Vec::new()] };
        let namespace = match (&*self.namespaces, &self.namespace_selector) {
            ([only], None) => only,
            _ => ANY_NAMESPACE,
        };
        if let Some(owner) = &self.owner {
            return vec![vec![anchor(ANY_NAMESPACE, NO_LABEL, owner)]];
        }
        let sets = labels.value.requirements().iter().filter_map(|requirement| match &requirement.operator {
            Operator::In(values) => {
                Some(values.iter().map(|value| anchor(namespace, &requirement.key, value)).collect())
            }
            _ => None,
        });
        let sets: Vec<_> = sets.collect();
        if sets.is_empty() { vec![vec![anchor(namespace, NO_LABEL, "")]] } else { sets }
    }
}

/// The hash of a property of a pod, such as one label in one namespace. Pods and selectors are indexed by anchors, so
/// that each finds the few of the other that may match. A collision only adds a candidate.
pub(crate) type Anchor = u64;

const ANY_NAMESPACE: &str = "";
const NO_LABEL: &str = "";

/// All anchors of a pod.
pub(crate) fn anchors(pod: &Placed) -> Vec<Anchor> {
    let mut anchors = Vec::with_capacity(2 * pod.labels.len() + 3);
    for namespace in [&*pod.namespace, ANY_NAMESPACE] {
        anchors.push(anchor(namespace, NO_LABEL, ""));
        anchors.extend(pod.labels.iter().map(|(key, value)| anchor(namespace, key, value)));
    }
    anchors.extend(pod.facts.owner.iter().map(|owner| anchor(ANY_NAMESPACE, NO_LABEL, owner)));
    anchors
}

fn anchor(namespace: &str, key: &str, value: &str) -> Anchor {
    stable_hash(&(namespace, key, value))
}

/// A hash that is the same in every run.
pub(crate) fn stable_hash(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}
