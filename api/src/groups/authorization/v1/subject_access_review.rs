//! `SubjectAccessReview`: checks whether a user may perform an action.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "subjectaccessreviews",
    check: super::attributes::check_with_subject,
    ..Kind::QUESTION.for_type(&types::AUTHORIZATION_V1_SUBJECT_ACCESS_REVIEW)
};
