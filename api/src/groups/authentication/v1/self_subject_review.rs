//! `SelfSubjectReview`: returns the caller's user information.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind =
    Kind { plural: "selfsubjectreviews", ..Kind::QUESTION.for_type(&types::AUTHENTICATION_V1_SELF_SUBJECT_REVIEW) };
