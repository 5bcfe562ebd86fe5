//! `kontiki node`: lists and debugs the containers on this machine through the agent's socket, so it needs no master.

mod exec;
pub(crate) mod listing;

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use client::pod;
use futures_util::TryStreamExt as _;
use http::Request;
use http_body_util::BodyExt as _;
use k8s_openapi::api::core::v1::Pod;
use kontiki_access::{
    cluster::{Cluster, clusters},
    output::OutputArgs,
};
use kube::client::Body;
use tokio_util::io::StreamReader;

pub use self::exec::ProgramFailed;
use crate::local_service::{LocalService, text};

/// Flags of `kontiki node`.
#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// The directory of a local cluster or of an agent; by default that of $KUBECONFIG or .kontiki, then this machine's agent
    #[arg(long, global = true, env = "KONTIKI_DIR", value_parser = clusters::dir_parser())]
    dir: Option<PathBuf>,
    /// The node, if a local cluster has several
    #[arg(long, global = true, value_name = "NAME")]
    node: Option<String>,
    /// Only the pods of this namespace [default: all]
    #[arg(short, long, global = true)]
    namespace: Option<String>,
    #[command(subcommand)]
    command: NodeCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum NodeCommand {
    /// List the pods and their containers
    Pods(OutputArgs),
    /// Print a container's log
    Logs {
        #[command(flatten)]
        container: ContainerArgs,
        /// Go on until the container exits
        #[arg(short, long)]
        follow: bool,
        /// The log of the container's previous run
        #[arg(short, long)]
        previous: bool,
        /// Only the last lines
        #[arg(long, value_name = "LINES")]
        tail: Option<u64>,
    },
    /// Run a program in a container, and exit with its exit code
    Exec {
        #[command(flatten)]
        container: ContainerArgs,
        #[command(flatten)]
        program: exec::ProgramArgs,
    },
    /// Stop a container, without its preStop hook; the pod's restartPolicy decides whether it starts again
    Stop {
        #[command(flatten)]
        container: ContainerArgs,
        /// Kill it after this time [default: the pod's grace period]
        #[arg(long, value_name = "SECONDS")]
        grace_period: Option<u32>,
    },
}

#[derive(Args, Clone, Debug)]
struct ContainerArgs {
    /// The pod's name, or a beginning that no other has
    pod: String,
    /// The container, if the pod has several
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
}

/// Runs the subcommand.
pub async fn run(args: &NodeArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "only root may reach the agent: run this with `sudo`");
    let agent = find_agent(args)?;
    let mut pods = listing::decode(&agent.get("/pods").await?)?;
    pods.retain(|it| args.namespace.as_deref().is_none_or(|namespace| namespace == pod::namespace(it)));

    match &args.command {
        NodeCommand::Pods(output) => say(&output.render(&listing::rows(&pods), listing::table)?),
        NodeCommand::Logs { container, follow, previous, tail } => {
            let tail = tail.map_or_default(|lines| format!("&tailLines={lines}"));
            let path = format!("/containerLogs/{}?follow={follow}&previous={previous}{tail}", container.find(&pods)?);
            let log = agent.send(Request::get(path).body(Body::empty())?).await?.into_body().into_data_stream();
            match exec::print(StreamReader::new(log.map_err(io::Error::other))).await {
                // The reader has seen enough, as `head` has.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
                result => result.context("the log broke off")?,
            }
        }
        NodeCommand::Exec { container, program } => exec::run(agent, &container.find(&pods)?, program).await?,
        NodeCommand::Stop { container, grace_period } => {
            let container = container.find(&pods)?;
            let query = grace_period.map_or_default(|seconds| format!("?grace={seconds}"));
            let response = agent.send(Request::post(format!("/stop/{container}{query}")).body(Body::empty())?).await?;
            say(&format!("{container} has exited with code {}", text(response).await?));
        }
    }
    Ok(())
}

fn find_agent(args: &NodeArgs) -> Result<LocalService> {
    let given = args.dir.as_deref();
    let mut agents = match Cluster::open(&given.map_or_else(clusters::current, Path::to_owned))? {
        Some(cluster) => LocalService::of_cluster(&cluster),
        None => LocalService::installed(given),
    };
    agents.retain(|service| service.role == "agent");
    ensure!(!agents.is_empty(), "no agent was found: run this on a node, or name its directory with --dir");

    let names = agents.iter().map(|agent| (agent.name.clone(), agent));
    choose(names, args.node.as_deref(), "node", "--node").cloned()
}

impl ContainerArgs {
    /// The container as `NAMESPACE/POD/CONTAINER`, which is its form in the agent's paths.
    fn find(&self, pods: &[Pod]) -> Result<String> {
        let names = pods.iter().map(|it| (format!("{}/{}", pod::namespace(it), pod::name(it)), it));
        let found = choose(names, Some(self.pod.as_str()), "pod", "its full name and -n")?;

        // Init and ephemeral containers are only meant when they are named.
        let mut names = Vec::from_iter(pod::containers(found).iter().map(|it| &it.name));
        if self.container.is_some() {
            names.extend(listing::statuses(found).map(|it| &it.name));
        }
        let names = names.into_iter().map(|name| (name.clone(), name));
        let container = choose(names, self.container.as_deref(), "container", "-c")?;
        Ok(format!("{}/{}/{container}", pod::namespace(found), pod::name(found)))
    }
}

/// The one item that has the wanted name, or else whose name begins with it. A label is `NAME` or `NAMESPACE/NAME`.
fn choose<T>(labelled: impl Iterator<Item = (String, T)>, wanted: Option<&str>, noun: &str, flag: &str) -> Result<T> {
    ensure!(wanted != Some(""), "the name of the {noun} is empty");
    let wanted = wanted.unwrap_or_default();
    let name = |label: &str| label.rsplit('/').next().unwrap_or_default().to_owned();
    let mut found = BTreeMap::from_iter(labelled.filter(|(label, _)| name(label).starts_with(wanted)));
    if found.keys().any(|label| name(label) == wanted) {
        found.retain(|label, _| name(label) == wanted);
    }

    if found.len() > 1 {
        bail!("choose one {noun} with {flag}: {}", Vec::from_iter(found.into_keys()).join(", "));
    }
    found.into_values().next().with_context(|| format!("no {noun} here is named {wanted:?}: see `kontiki node pods`"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn find(pod: &str, container: Option<&str>) -> Result<String, String> {
        let pods = [("a", "web", "x"), ("a", "web-1", "app proxy"), ("a", "db", "x"), ("b", "db", "x")];
        let pods = pods.map(|(namespace, name, containers)| {
            let containers = Vec::from_iter(containers.split(' ').map(|name| json!({ "name": name })));
            let metadata = json!({ "namespace": namespace, "name": name });
            let status = json!({ "initContainerStatuses": [{ "name": "setup" }] });
            json!({ "metadata": metadata, "spec": { "containers": containers }, "status": status })
        });
        let pods = listing::decode(&json!({ "items": pods }).to_string()).unwrap();

        let args = ContainerArgs { pod: pod.to_owned(), container: container.map(str::to_owned) };
        args.find(&pods).map_err(|error| error.to_string())
    }

    #[test]
    fn a_name_may_be_abbreviated_only_if_that_is_unambiguous() {
        assert_eq!(find("web", None).unwrap(), "a/web/x");
        assert_eq!(find("web-", Some("pr")).unwrap(), "a/web-1/proxy");
        assert_eq!(find("web", Some("setup")).unwrap(), "a/web/setup");

        assert!(find("we", None).unwrap_err().ends_with("a/web, a/web-1"));
        assert!(find("db", None).unwrap_err().ends_with("-n: a/db, b/db"));
        assert!(find("web-1", None).unwrap_err().ends_with("-c: app, proxy"));
        assert!(find("web", Some("y")).unwrap_err().starts_with("no container"));
        assert!(find("", None).unwrap_err().ends_with("is empty"));
    }
}
