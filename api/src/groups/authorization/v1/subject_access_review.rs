//! `SubjectAccessReview`: checks whether a user may perform an action.

use apimachinery::schema::types;

use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    group: "authorization.k8s.io",
    plural: "subjectaccessreviews",
    singular: "subjectaccessreview",
    kind: "SubjectAccessReview",
    ty: &types::AUTHORIZATION_V1_SUBJECT_ACCESS_REVIEW,
    check: super::attributes::check_with_subject,
    ..Kind::QUESTION
};
