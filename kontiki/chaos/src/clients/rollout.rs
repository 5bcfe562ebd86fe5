//! A Deployment in the run's namespace, which is rolled out while a tenant overloads the masters.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use apimachinery::view::{View as _, apps::v1::Deployment};
use http::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{manifests, session::Session};

const NAME: &str = "rollout";
const REPLICAS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// Creates the Deployment unless it exists, and waits for its pods.
pub(crate) async fn prepare(session: &Session) -> Result<()> {
    session.create("deployments", &deployment(NAME, REPLICAS)).await?;
    finished(session, Instant::now()).await.map(drop)
}

/// Replaces its pods, and returns how long that took.
pub(crate) async fn restart(session: &Session) -> Result<Duration> {
    let began = Instant::now();
    let patch = crate::api::restart_patch();
    let (status, _) = session.ask(Method::PATCH, &session.path("deployments", NAME), patch.to_string()).await?;
    ensure!(status.is_success(), "its change was refused with {status}");
    finished(session, began).await
}

async fn finished(session: &Session, began: Instant) -> Result<Duration> {
    loop {
        let deployment = session.read(&session.path("deployments", NAME)).await?;
        let deployment = Deployment::of(&deployment);
        let status = deployment.status();
        let counts = [status.replicas(), status.updated_replicas(), status.available_replicas()];
        let is_current = status.observed_generation() == deployment.metadata().generation();
        if is_current && counts == [REPLICAS as i64; 3] {
            return Ok(began.elapsed());
        }
        let ([all, updated, available], seconds) = (counts, TIMEOUT.as_secs());
        let has_time = began.elapsed() < TIMEOUT;
        ensure!(has_time || is_current, "its controller has not seen it after {seconds} s");
        ensure!(has_time, "of its {all} pods, {updated} are updated and {available} available after {seconds} s");
        sleep(PAUSE).await;
    }
}

/// A Deployment of the demo image.
pub(super) fn deployment(name: &str, replicas: usize) -> Value {
    let pod = json!({
        "terminationGracePeriodSeconds": 0,
        "containers": [{ "name": "demo", "image": "kontiki.io/demo:1" }],
    });
    manifests::deployment(name, replicas, &pod)
}
