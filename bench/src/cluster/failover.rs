//! Kills the leader, and times a new Deployment until its pod is bound.
//!
//! The connection and the watches are open before the leader dies, so the only delay of this client is [`RETRY`].

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result};
use http::{Request, StatusCode, header};
use nix::sys::signal::Signal;
use tokio::time::{sleep, timeout};

use super::{
    observers::PodCount,
    workload::{self, Placement},
};
use crate::{
    api::{Connection, Endpoint, JSON},
    masters::Masters,
    server::{Members as _, leader},
    table::{seconds, time_of_day},
};

const NAMESPACE: &str = "failover";
/// After a refused write, whatever its `Retry-After` says.
const RETRY: Duration = Duration::from_millis(5);
/// For the watches to open.
const OPENING: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Measures through `usual`, or through another master if that one leads. Returns whether `usual` survived.
pub(super) async fn measure(
    masters: &mut Masters,
    usual: &Endpoint,
    report: &mut dyn FnMut(&str, String),
) -> Result<bool> {
    let lost = leader(&*masters).await?;
    let all = masters.endpoints();
    let survives = all[lost].address != usual.address;
    let endpoint = if survives { usual.clone() } else { all[(lost + 1) % all.len()].clone() };
    let mut connection = endpoint.connect().await?;
    workload::create_namespace(&mut connection, NAMESPACE).await?;
    let [mut created, mut bound] =
        ["", PodCount::BOUND].map(|fields| PodCount::watch(&endpoint, Some(NAMESPACE), fields));
    sleep(OPENING).await;
    let leads = leader(&*masters).await?;
    anyhow::ensure!(leads == lost, "the leader changed just before it was to be killed");

    let (killed, start) = (SystemTime::now(), Instant::now());
    masters.end(lost, Signal::SIGKILL)?;
    timeout(WRITE_TIMEOUT, create_deployment(&mut connection)).await.context("no write succeeds")??;
    let until_written = start.elapsed();
    created.reach(1).await?;
    let until_created = start.elapsed();
    bound.reach(1).await?;
    let until_bound = start.elapsed();

    let remark = if survives { "" } else { "; it served the simulated nodes, so their load ended" };
    report("leader killed", format!("m{} at {}{remark}", lost + 1, time_of_day(killed)));
    report("leader killed, until a new Deployment is written", seconds(until_written));
    report("leader killed, until that Deployment has a pod", seconds(until_created));
    report("leader killed, until that pod is bound", seconds(until_bound));
    Ok(survives)
}

async fn create_deployment(connection: &mut Connection) -> Result<()> {
    loop {
        let request = Request::post(workload::deployments(NAMESPACE)).header(header::CONTENT_TYPE, JSON);
        let body = workload::deployment("after", 1, Placement::Plain).to_string();
        let (status, _) = connection.send(request, body.into()).await?;
        if status.is_success() || status == StatusCode::CONFLICT {
            return Ok(());
        }
        sleep(RETRY).await;
    }
}
