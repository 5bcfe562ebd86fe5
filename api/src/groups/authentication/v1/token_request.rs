//! `TokenRequest`: requests a service account token. It is posted to the subresource `serviceaccounts/<name>/token`,
//! and is not a resource itself.

use apimachinery::{
    schema::types,
    validation::{Errors, Path},
    view::{View as _, authentication::v1::TokenRequest},
};

use crate::strategy::Kind;

/// A token lives at least this long.
const SECONDS_MIN: i64 = 600;
/// And for no more than this.
const SECONDS_MAX: i64 = 1 << 32;
const SECONDS_DEFAULT: i64 = 3600;

/// The body of `serviceaccounts/token`.
pub static KIND: Kind = Kind {
    plural: "tokenrequests",
    scope: crate::strategy::Scope::Namespaced,
    defaults: |request| {
        TokenRequest::edit(request).spec().expiration_seconds().set_default(SECONDS_DEFAULT);
    },
    check,
    ..Kind::QUESTION.for_type(&types::AUTHENTICATION_V1_TOKEN_REQUEST)
};

fn check(request: &apimachinery::Object, errors: &mut Errors) {
    let path = Path::SPEC.field("expirationSeconds");
    let seconds = TokenRequest::of(request).spec().expiration_seconds().unwrap_or(SECONDS_DEFAULT);
    check_lifetime(seconds, &path, errors);
}

/// Checks the lifetime of a token, wherever one is requested.
pub(crate) fn check_lifetime(seconds: i64, path: &Path<'_>, errors: &mut Errors) {
    if seconds < SECONDS_MIN {
        errors.invalid(path, seconds, "may not specify a duration less than 10 minutes");
    } else if seconds > SECONDS_MAX {
        errors.invalid(path, seconds, "may not specify a duration larger than 2^32 seconds");
    }
}
