//! Signs the token of a service account token Secret, when the token controller writes it.
//!
//! That controller chooses the Secrets, but has no signing key. Any other writer would find the token in its response,
//! without the right to read Secrets.

use api::status::Status;
use apimachinery::{
    Object,
    view::{View as _, core::v1::Secret},
};
use base64::{Engine, engine::general_purpose::STANDARD};

use super::Change;
use crate::{
    access::authentication::service_account::{Reference, StoredClaims},
    error::Result,
};

/// The user of the controllers.
const CONTROLLER_MANAGER: &str = "system:kube-controller-manager";

pub(super) async fn admit(change: &Change<'_>, secret: &mut Object) -> Result<()> {
    let is_from_controller = change.is("", "secrets") && change.user.name == CONTROLLER_MANAGER;
    if !is_from_controller || Secret::of(&*secret).type_() != "kubernetes.io/service-account-token" {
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
