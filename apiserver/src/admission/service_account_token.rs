//! Signs the token of a service account token Secret, in the write that annotates it with the account's UID.
//!
//! The token controller chooses the Secrets, but has no signing key.

use api::{
    Object,
    status::Status,
    view::{View as _, core::v1::Secret},
};
use base64::{Engine, engine::general_purpose::STANDARD};

use super::Change;
use crate::{
    access::authentication::service_account::{Reference, StoredClaims},
    error::Result,
};

pub(super) async fn admit(change: &Change<'_>, secret: &mut Object) -> Result<()> {
    if !change.is("", "secrets") || Secret::of(&*secret).type_() != "kubernetes.io/service-account-token" {
        return Ok(());
    }
    let annotation = |of: &str| secret.annotation(&format!("kubernetes.io/service-account.{of}")).map(str::to_owned);
    let token = Secret::of(&*secret).data().get("token").unwrap_or_default();
    let (Some(name), Some(uid), "") = (annotation("name"), annotation("uid"), token) else {
        return Ok(());
    };
    let account = change.find("", "serviceaccounts", change.namespace, &name).await?;
    if account.is_none_or(|account| *account.header().uid != *uid) {
        return Ok(());
    }
    let claims = StoredClaims::new(change.namespace, change.name, Reference { name, uid });
    let token = change.keys.sign(&claims).map_err(Status::internal)?;
    Secret::edit(secret).data().insert("token", STANDARD.encode(token));
    Ok(())
}
