//! Joins through a master of release 0.1.0, which refuses a request that names a feature level.

use kontiki_pki::join::client::Refused;

/// Whether this is that refusal. It comes before the token is spent, so the request can be repeated without the level.
pub(crate) fn refuses_feature_level(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Refused>().is_some_and(|refused| refused.reason.contains("unknown field `feature_level`"))
}
