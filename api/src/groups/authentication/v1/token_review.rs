//! `TokenReview`: authenticates a token.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    group: "authentication.k8s.io",
    plural: "tokenreviews",
    singular: "tokenreview",
    kind: "TokenReview",
    ty: &types::AUTHENTICATION_V1_TOKEN_REVIEW,
    ..Kind::QUESTION
};
