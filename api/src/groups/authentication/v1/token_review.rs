//! `TokenReview`: authenticates a token.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    group: "authentication.k8s.io",
    plural: "tokenreviews",
    ..Kind::QUESTION.for_type(&types::AUTHENTICATION_V1_TOKEN_REVIEW)
};
