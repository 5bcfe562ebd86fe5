//! Root's way to the agent, which needs no master and no certificate: a Unix socket in the state directory.
//!
//! It has the kubelet API's handlers for pods, logs and exec, and one more that stops a container.

use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path as Names, Query, State};
use axum::http::StatusCode;
use axum::routing::post;
use futures_util::FutureExt as _;
use node_agent_runtime::runtime::Runtime;
use serde::Deserialize;
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{Api, Refusal, pod_routes, requests};
use crate::base::socket;
use crate::pod::table::PodTable;
use crate::pod::{grace_seconds, runs, uid};

const SOCKET: &str = "agent.sock";
const RETRY: Duration = Duration::from_secs(5);

/// Connects to the agent with this state directory.
pub fn connect_locally(state_dir: &Path) -> io::Result<UnixStream> {
    let stream = socket::connect(state_dir, SOCKET)?;
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

/// Runs until it is dropped. `further` are routes beside its own.
pub(crate) async fn serve(api: Api, runtime: Runtime, further: Router<Api>) {
    let state_dir = api.config.dir.clone();
    let stop = post(stop).with_state((api.pods.clone(), runtime));
    let router = pod_routes().route("/stop/{namespace}/{pod}/{container}", stop).merge(further).with_state(api);

    loop {
        let Err(error) = serve_until_failure(&state_dir, &router).await;
        tracing::warn!(%error, "cannot serve {SOCKET}; retrying");
        tokio::time::sleep(RETRY).await;
    }
}

async fn serve_until_failure(state_dir: &Path, router: &Router) -> io::Result<Infallible> {
    let listener = socket::listen(state_dir, SOCKET)?;
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await?;
        while connections.try_join_next().is_some() {}

        // Another user may have connected before the socket got its mode.
        if stream.peer_cred().is_ok_and(|peer| peer.uid() == 0) {
            connections.spawn(requests(stream, router.clone(), CancellationToken::new()).boxed());
        }
    }
}

#[derive(Deserialize)]
struct StopOptions {
    /// In seconds. It replaces the pod's own.
    grace: Option<u32>,
}

/// Responds with the exit code. The pod's worker treats this exit like any other.
async fn stop(
    State((pods, runtime)): State<(PodTable, Runtime)>,
    Names((namespace, pod, container)): Names<(String, String, String)>,
    Query(options): Query<StopOptions>,
) -> Result<String, Refusal> {
    let not_running = || Refusal::bad_request(format!("container {container} of pod {pod} does not run"));
    let entry = pods.by_name(&namespace, &pod).ok_or_else(not_running)?;
    let sandbox = runtime.pod(uid(&entry.pod));
    let record = runs::last(sandbox.as_ref(), &container).filter(|it| it.is_running()).ok_or_else(not_running)?;
    let seconds = options.grace.unwrap_or_else(|| u32::try_from(grace_seconds(&entry.pod)).unwrap_or(u32::MAX));

    tracing::info!(namespace, pod, container, "stopping a container at root's request");
    match runtime.stop_container(uid(&entry.pod), &record.id, Duration::from_secs(seconds.into())).await {
        Ok(exit) => Ok(exit.code.to_string()),
        Err(error) => Err(Refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())),
    }
}
