//! `SelfSubjectRulesReview`: lists the caller's permissions in a namespace.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "selfsubjectrulesreviews",
    ..Kind::QUESTION.for_type(&types::AUTHORIZATION_V1_SELF_SUBJECT_RULES_REVIEW)
};
