//! Label selectors as objects: `matchLabels` and `matchExpressions`.

use super::{LabelSelector, Operator, Requirement};
use crate::meta;
use crate::names;
use crate::validation::{Errors, Path};
use crate::value::{Map, Node};
use crate::view::{
    View as _,
    meta::v1::{self, LabelSelectorRequirement},
};

impl LabelSelector {
    /// The selector of a `metav1.LabelSelector` or of a plain map of labels; nothing if it is malformed. An empty one
    /// selects everything.
    pub fn from_object(node: &Node) -> Option<Self> {
        if let Node::Map(labels) = node {
            return Some(Self::from_labels(labels));
        }
        let selector = v1::LabelSelector::like(node);
        let labels = selector.match_labels().as_map();
        let equal = labels.into_iter().flat_map(Map::iter).map(|(key, value)| {
            let value = value.as_str()?.to_owned();
            Some(Requirement { key: key.to_owned(), operator: Operator::In(vec![value]) })
        });
        let expressions = selector.match_expressions().iter().map(requirement);
        equal.chain(expressions).collect()
    }

    /// The selector of a plain map of labels, as Services have.
    pub fn from_labels(labels: &Map) -> Self {
        let equal = |(key, value): (&str, &Node)| Requirement {
            key: key.to_owned(),
            operator: Operator::In(vec![value.as_str().unwrap_or("").to_owned()]),
        };
        labels.iter().map(equal).collect()
    }

    /// What a selector means that is not there: no object is selected.
    pub fn nothing() -> Self {
        Self::from_iter([Requirement { key: String::new(), operator: Operator::In(Vec::new()) }])
    }

    /// Whether these labels are selected.
    pub fn matches_labels(&self, labels: &Map) -> bool {
        self.matches(|key| labels.get(key).and_then(Node::as_str))
    }
}

impl Operator {
    /// The operator of an entry of `matchExpressions`; `None` if label selectors have none of this name.
    pub fn named(name: &str, values: Vec<String>) -> Option<Self> {
        match name {
            "In" => Some(Self::In(values)),
            "NotIn" => Some(Self::NotIn(values)),
            "Exists" => Some(Self::Exists),
            "DoesNotExist" => Some(Self::DoesNotExist),
            _ => None,
        }
    }
}

fn requirement(expression: LabelSelectorRequirement<'_>) -> Option<Requirement> {
    let mut values = expression.values().to_strings();
    values.sort();
    let operator = Operator::named(expression.operator(), values)?;
    Some(Requirement { key: expression.key().to_owned(), operator })
}

/// Checks that a requirement has values where its operator compares with some, and only there.
pub fn check_values(requirement: &Node, path: &Path<'_>, errors: &mut Errors) {
    check_values_of(LabelSelectorRequirement::like(requirement), path, errors);
}

fn check_values_of(requirement: LabelSelectorRequirement<'_>, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("values");
    match (requirement.operator(), requirement.values().is_empty()) {
        ("In" | "NotIn", true) => errors.required(&path, "must be specified when `operator` is 'In' or 'NotIn'"),
        ("Exists" | "DoesNotExist", false) => {
            errors.forbidden(&path, "may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
        }
        _ => {}
    }
}

/// Everything wrong with a `metav1.LabelSelector`.
pub fn check_object(selector: Option<&Node>, path: &Path<'_>, errors: &mut Errors) {
    let selector = v1::LabelSelector::like(selector);
    meta::check_labels(selector.match_labels().as_map(), &path.field("matchLabels"), errors);
    for (index, expression) in selector.match_expressions().iter().enumerate() {
        let path = path.field("matchExpressions");
        let path = path.index(index);
        check_values_of(expression, &path, errors);
        match expression.operator() {
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            operator => errors.invalid(&path.field("operator"), operator, "not a valid selector operator"),
        }
        let key = expression.key();
        errors.check(&path.field("key"), key, names::qualified_name);
        errors.check_each(&path.field("values"), expression.values().iter(), names::label_value);
    }
}
