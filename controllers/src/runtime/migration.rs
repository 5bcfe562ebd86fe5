//! Carries out the [migrations](crate::migration) at the beginning of a term, and holds their controllers back meanwhile.
//!
//! The other controllers do not wait, because a webhook that must admit the migration's writes may need them in order to start.

use std::sync::Arc;
use std::time::Duration;

use client::{EventRecorder, Key};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, join_all};
use tokio::time::sleep;

use super::apply_plan::apply_plan;
use super::expectations::Expectations;
use super::{Acting, TICK};
use crate::framework::Item;
use crate::framework::caches::resources::NAMESPACES;
use crate::framework::plan::Plan;
use crate::migration::{self, Migration, Remaining};

/// How often the caches are checked for the writes of a round.
const RECHECK: Duration = Duration::from_millis(10);
/// The wait after a write has failed.
const RETRY: Duration = Duration::from_secs(2);

/// The migrations of one term. Each runs once, as part of the controllers that wait for it.
pub(super) struct Migrations(Vec<(&'static Migration, Shared<BoxFuture<'static, ()>>)>);

impl Migrations {
    pub(super) fn new(acting: &Arc<Acting>, recorder: &EventRecorder) -> Self {
        let prepare = |migration| (migration, run(migration, acting.clone(), recorder.clone()).boxed().shared());
        Self(migration::ALL.iter().map(prepare).collect())
    }

    /// Runs the controller with this name once its migrations are done.
    pub(super) fn before(&self, name: &str, controller: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let own = self.0.iter().filter(|(migration, _)| migration.controllers.contains(&name));
        join_all(own.map(|(_, done)| done.clone())).then(|_| controller).boxed()
    }
}

async fn run(migration: &'static Migration, acting: Arc<Acting>, recorder: EventRecorder) {
    while !advance(migration, &acting, &recorder).await {
        sleep(RETRY).await;
    }
}

/// Writes for as long as that makes progress. Returns whether the migration is done.
pub(super) async fn advance(migration: &'static Migration, acting: &Acting, recorder: &EventRecorder) -> bool {
    let caches = &acting.caches;
    while !caches.options().allows_kontiki_api() {
        sleep(TICK).await;
    }

    for resource in migration.resources {
        acting.await_first_state(resource).await;
    }

    let expectations = Expectations::default();
    let item = Item::new(NAMESPACES, Key::new("", migration.name));
    loop {
        let Remaining { copies, removals } = (migration.remaining)(caches);
        let is_last_round = copies.is_empty();
        let writes = if is_last_round { removals } else { copies };
        if writes.is_empty() {
            return true;
        }

        tracing::info!(data = migration.name, writes = writes.len(), "migrating the data of an earlier release");
        let applied = apply_plan(acting, recorder, Plan::of(writes), None).await;
        let has_progressed = !is_last_round && !applied.expected.is_empty();
        expectations.add(&item, applied.expected);
        while !expectations.met(&item, caches) {
            sleep(RECHECK).await;
        }

        match applied.failures.iter().next().cloned() {
            None if is_last_round => return true,
            Some(error) if !has_progressed => {
                let data = migration.name;
                let waiting = migration.controllers;
                tracing::warn!(data, ?waiting, %error, "a migration has failed, and is repeated");
                return false;
            }
            _ => sleep(RECHECK).await,
        }
    }
}
