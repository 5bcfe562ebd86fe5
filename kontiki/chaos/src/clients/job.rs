//! A check that is a Job. The cluster ends it at its limit and removes it later, also after a killed run.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apimachinery::view::{UnstructuredList, View as _, batch::v1::Job, core::v1::PodSpec};
use http::Request;
use kontiki_access::cluster::Cluster;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::session::Session;

const PAUSE: Duration = Duration::from_millis(200);

/// Creates a Job for a pod of this spec, and returns its name.
pub(crate) async fn create(
    kube: &kube::Client,
    namespace: &str,
    mut pod: Value,
    limit: Duration,
    query: &str,
) -> Result<String> {
    if PodSpec::of(&pod).restart_policy().is_empty() {
        PodSpec::edit(&mut pod).restart_policy().set("Never");
    }
    let name = format!("check-{:08x}", rand::random::<u32>());
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {
        "backoffLimit": 0, "activeDeadlineSeconds": limit.as_secs() + 1, "ttlSecondsAfterFinished": 30, "template": {"spec": pod},
    }});
    let create = Request::post(format!("/apis/batch/v1/namespaces/{namespace}/jobs?fieldValidation=Strict&{query}"));
    match kube.request_text(create.header("content-type", "application/json").body(job.to_string().into())?).await {
        Err(kube::Error::Api(status)) => anyhow::bail!("job: {}", status.message),
        created => Ok(created.map(|_| name)?),
    }
}

/// Runs a pod of this spec once. A failure quotes the last line of its log.
pub(super) async fn run(cluster: &Cluster, namespace: &str, pod: Value, limit: Duration) -> Result<()> {
    let session = Session::open(cluster, 0).await?;
    let get = async |path: &str| anyhow::Ok(session.kube.request_text(Request::get(path).body(Vec::new())?).await?);
    let (jobs, pods) =
        (format!("/apis/batch/v1/namespaces/{namespace}/jobs"), format!("/api/v1/namespaces/{namespace}/pods"));
    let work = async {
        let name = create(&session.kube, namespace, pod, limit, "").await?;
        loop {
            sleep(PAUSE).await;
            // A master that fails meanwhile is not the application's fault.
            let Ok(job) = get(&format!("{jobs}/{name}")).await else { continue };
            let job: Value = serde_json::from_str(&job)?;
            let status = Job::of(&job).status();
            if status.succeeded() + status.failed() > 0 {
                let found: Value =
                    serde_json::from_str(&get(&format!("{pods}?labelSelector=job-name%3D{name}")).await?)?;
                let pod = UnstructuredList::of(&found).items().first().unwrap_or_default().metadata().name();
                let log = get(&format!("{pods}/{pod}/log?tailLines=1")).await;
                ensure!(status.succeeded() > 0, "the Job {name} failed: {}", log.unwrap_or_default().trim());
                return Ok(());
            }
        }
    };
    timeout(limit, work).await.with_context(|| format!("the Job was not done within {limit:?}"))?
}
