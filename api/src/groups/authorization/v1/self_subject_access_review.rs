//! `SelfSubjectAccessReview`: checks whether the caller may perform an action.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "selfsubjectaccessreviews",
    check: super::attributes::check,
    ..Kind::QUESTION.for_type(&types::AUTHORIZATION_V1_SELF_SUBJECT_ACCESS_REVIEW)
};
