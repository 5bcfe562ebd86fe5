//! Dynamic admission: admission policies and webhooks, which users configure through the API.
//!
//! Every master compiles the configurations of its replica into a [`Hooks`] snapshot. A request loads the snapshot and
//! compares its resource with the rules. Only if a rule may match does it become a [`Request`], which runs the steps in
//! upstream's order: mutating policies, mutating webhooks, validating policies, validating webhooks.

use std::{sync::Arc, time::Duration};

use api::status::Status;
use apimachinery::Object;
use arc_swap::ArcSwapOption;
use tokio::{sync::watch, time::timeout};

use super::Change;
use crate::{error::Result, registry::storage::Storage};

pub(crate) mod evaluation;
pub(crate) mod hooks;
pub(crate) mod matcher;
mod mutating_policy;
mod policy;
pub(crate) mod policy_metrics;
mod reinvocation;
pub(crate) mod request;
mod validating_policy;
mod webhooks;

use hooks::{GROUP, Hooks, RESOURCES};
use reinvocation::Reinvocation;
use request::Request;

/// How long a write waits for a starting master to load the configurations.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the response to a changed configuration waits for the change to take effect.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The revision up to which each of [`RESOURCES`] is in the snapshot.
pub(crate) type Revisions = [i64; RESOURCES.len()];

/// The policies and webhooks that are in force on this master.
#[derive(Default)]
pub(crate) struct Dynamic {
    /// `None` until the configurations have been loaded.
    hooks: ArcSwapOption<Hooks>,
    revisions: watch::Sender<Revisions>,
}

impl Dynamic {
    /// Puts a snapshot in force.
    pub(crate) fn publish(&self, hooks: Hooks, revisions: Revisions) {
        self.hooks.store(Some(Arc::new(hooks)));
        self.revisions.send_replace(revisions);
    }

    /// Changes whenever a configuration does.
    pub(crate) fn changes(&self) -> watch::Receiver<Revisions> {
        self.revisions.subscribe()
    }

    /// The snapshot, if any of its rules may match the change.
    pub(crate) async fn select(&self, change: &Change<'_>) -> Result<Option<Arc<Hooks>>> {
        loop {
            if let Some(hooks) = &*self.hooks.load() {
                hooks.check_complete(change)?;
                return Ok(hooks.may_match(change).then(|| hooks.clone()));
            }
            Box::pin(self.wait_until_loaded(change.storage)).await?;
        }
    }

    async fn wait_until_loaded(&self, storage: &Storage) -> Result<()> {
        // Without a quorum, this is the more useful error.
        storage.barrier().await?;
        let mut revisions = self.revisions.subscribe();
        if timeout(LOAD_TIMEOUT, revisions.wait_for(|_| self.hooks.load().is_some())).await.is_err() {
            let message = "this master has not loaded the admission policies and webhooks yet; try again";
            return Err(Status::unavailable(message).into());
        }
        Ok(())
    }

    /// Waits briefly until a written configuration is in force here, so that the client's next request meets it.
    pub(crate) async fn wait_for_effect(&self, group: &str, plural: &str, revision: i64) {
        if group != GROUP {
            return;
        }
        let Some(index) = RESOURCES.iter().position(|resource| *resource == plural) else { return };
        let mut revisions = self.revisions.subscribe();
        let in_force = revisions.wait_for(|revisions| revisions[index] >= revision);
        if Box::pin(timeout(EFFECT_TIMEOUT, in_force)).await.is_err() {
            tracing::debug!(plural, revision, "an admission configuration is not in force yet");
        }
    }
}

impl Request<'_> {
    /// Runs mutating policies and webhooks, and once more those that ask for it if the object has changed since. With
    /// `built_in`, the built-in mutating plugins also run again then, so that an injected container gets its defaults.
    pub(crate) async fn mutate(&self, mut object: Option<&mut Object>, built_in: bool) -> Result<()> {
        let (mut policies, mut webhooks) = (Reinvocation::default(), Reinvocation::default());
        let mut changed = mutating_policy::mutate(self, object.as_deref_mut(), &mut policies).await?;
        changed |= webhooks::mutate(self, object.as_deref_mut(), &mut webhooks).await?;
        if !changed {
            return Ok(());
        }
        if built_in && let Some(object) = object.as_deref_mut() {
            super::mutate(&self.change, object).await?;
        }
        mutating_policy::mutate(self, object.as_deref_mut(), &mut policies).await?;
        webhooks::mutate(self, object, &mut webhooks).await.map(drop)
    }

    /// Runs validating policies and webhooks.
    pub(crate) async fn validate(&self, object: Option<&Object>) -> Result<()> {
        validating_policy::validate(self, object).await?;
        webhooks::validate(self, object).await
    }

    /// Both steps, for a request that has no validation of its own between them.
    pub(crate) async fn admit(&self, mut object: Option<&mut Object>) -> Result<()> {
        self.mutate(object.as_deref_mut(), false).await?;
        self.validate(object.as_deref()).await
    }
}
