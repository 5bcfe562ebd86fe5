//! Label selectors, made ready to match.

use apimachinery::selector::{LabelSelector, Operator, Requirement};
use client::matching::operator;
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;

/// A typed selector; one that is not valid selects nothing.
pub(crate) fn of_labels(selector: &meta::LabelSelector) -> Option<LabelSelector> {
    let mut requirements = Vec::new();
    for (key, value) in selector.match_labels.iter().flatten() {
        requirements.push(Requirement::new(key, Operator::In(vec![value.clone()])).ok()?);
    }
    for expression in selector.match_expressions.iter().flatten() {
        let operator = operator(&expression.operator, expression.values.clone().unwrap_or_default())?;
        requirements.push(Requirement::new(&expression.key, operator).ok()?);
    }
    Some(requirements.into_iter().collect())
}
