//! `LocalSubjectAccessReview`: checks whether a user may perform an action in a namespace.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "localsubjectaccessreviews",
    scope: crate::strategy::Scope::Namespaced,
    check: super::attributes::check_local,
    ..Kind::QUESTION.for_type(&types::AUTHORIZATION_V1_LOCAL_SUBJECT_ACCESS_REVIEW)
};
