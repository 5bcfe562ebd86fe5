//! `Eviction`: a pod deletion that respects disruption budgets. Posted to `pods/<name>/eviction`, and never stored.

use apimachinery::schema::types;

use crate::strategy::{Kind, Scope};

/// The body of `pods/eviction`.
pub static KIND: Kind =
    Kind { plural: "evictions", scope: Scope::Namespaced, ..Kind::QUESTION.for_type(&types::POLICY_V1_EVICTION) };
