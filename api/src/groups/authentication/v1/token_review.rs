//! `TokenReview`: authenticates a token.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind =
    Kind { plural: "tokenreviews", ..Kind::QUESTION.for_type(&types::AUTHENTICATION_V1_TOKEN_REVIEW) };
