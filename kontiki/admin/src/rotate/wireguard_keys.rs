//! `kontiki rotate wireguard-keys`: raises the key generation, upon which each node replaces its own key.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use kontiki_access::{
    connection::{Connection, TargetArgs},
    objects::Node,
};
use kontiki_api::node_network::KEY_GENERATION;
use kontiki_host::flags::long_duration;
use kontiki_problems::pod_traffic::{first, ready, shown};
use tokio::time::Instant;

use crate::{cluster::Cluster, network};

/// Flags of `kontiki rotate wireguard-keys`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Flags {
    /// Reach the cluster through this kubeconfig
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context [default: the current one]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// How long to wait for the nodes
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = long_duration)]
    timeout: Duration,
}

/// `dir` is the `--dir` of `kontiki rotate`.
pub(super) async fn rotate(dir: Option<PathBuf>, flags: Flags, say: &mut dyn FnMut(&str)) -> Result<()> {
    let Flags { kubeconfig, context, timeout } = flags;
    // A directory from the environment gives way to a kubeconfig, as it does for `kontiki status`.
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from);
    let is_named = kubeconfig.is_some() || context.is_some();
    let dir = dir.filter(|dir| !is_named || Some(dir) != variable("KONTIKI_SERVER_DIR").as_ref());
    let target = TargetArgs { dir: dir.or_else(|| variable("KONTIKI_DIR")), kubeconfig, context };
    let cluster = Cluster::connect(&Connection::find(&target)?, "kontiki-rotate").await?;

    let mut generation = network::read_setting(&cluster).await?.key_generation;
    // A node has only two ports, so a further generation would need that of a key in use.
    if have_finished(&network::read_nodes(&cluster).await?, generation) {
        generation = generation.checked_add(1).context("the key generation cannot grow: set it to 0")?;
        network::write_setting(&cluster, KEY_GENERATION, &generation.to_string()).await?;
        say(&format!("The key generation is now {generation}. Waiting for the nodes."));
    } else {
        say(&format!(
            "The rotation to key generation {generation} is not finished. Waiting for it, and starting no other."
        ));
    }
    let is_done = |nodes: &[Node]| have_finished(nodes, generation);
    let nodes = network::wait_for(&cluster, Instant::now() + timeout, is_done).await?;
    say(&conclusion(&nodes, generation)?);
    if let Some(line) = network::absent(&nodes) {
        say(&line);
    }
    Ok(())
}

fn has_finished(node: &Node, generation: u64) -> bool {
    node.record.iter().flat_map(|record| &record.keys).all(|key| key.generation == generation)
}

fn have_finished(nodes: &[Node], generation: u64) -> bool {
    ready(nodes).all(|node| has_finished(node, generation))
}

fn conclusion(nodes: &[Node], generation: u64) -> Result<String> {
    let stalled = ready(nodes).filter(|node| !has_finished(node, generation)).filter_map(|node| {
        let port = node.record.as_ref()?.port + u16::from(!generation.is_multiple_of(2));
        let problem = node.report.problem.as_deref().map_or_default(|text| format!("; {}", shown(text)));
        Some(format!("{}: UDP port {port}{problem}", node.name))
    });
    let stalled = first(stalled, "\n  ");
    ensure!(
        stalled.is_empty(),
        "the rotation has stalled, and these nodes go on with their old keys. Open the port of each new key to the other \
         nodes, and repeat this command:\n  {stalled}"
    );
    let has_key = |node: &&Node| node.record.as_ref().is_some_and(|record| !record.keys.is_empty());
    Ok(match ready(nodes).filter(has_key).count() {
        0 => "No Ready node uses WireGuard, so none had a key to replace.".to_owned(),
        count => format!("The old keys are gone. Nodes with a key of generation {generation}: {count}."),
    })
}

#[cfg(test)]
mod tests {
    use kontiki_api::node_network::PublicKey;
    use serde_json::{Value, json};

    use super::*;
    use kontiki_problems::pod_traffic::sample;

    fn node(name: &str, generations: &[u64]) -> Node {
        let keys: Vec<Value> =
            generations.iter().map(|it| json!({"generation": it, "public": PublicKey([1; 32])})).collect();
        sample(name, &json!({"port": 51830, "keys": keys}), &Value::Null)
    }

    #[test]
    fn a_rotation_ends_when_no_ready_node_has_an_old_key() {
        let nodes = [node("a", &[3]), node("b", &[]), Node { ready: false, ..node("c", &[2]) }];
        assert!(have_finished(&nodes, 3) && conclusion(&nodes, 3).unwrap().ends_with("generation 3: 1."));
        let nodes = [node("a", &[3]), node("b", &[2, 3]), node("c", &[2])];
        assert!(!have_finished(&nodes, 3));
        let error = conclusion(&nodes, 3).unwrap_err().to_string();
        assert!(error.ends_with("command:\n  b: UDP port 51831\n  c: UDP port 51831"), "{error}");
    }
}
