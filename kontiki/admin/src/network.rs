//! `kontiki network`: shows and changes which pod traffic between nodes is encrypted.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use http::Method;
use kontiki_access::{
    connection::{Connection, TargetArgs},
    objects::{self, Node},
    output::{OutputArgs, cell},
};
use kontiki_api::node_network::{CONFIG_MAP, DEFAULT_PORT, ENCRYPTION, Encryption, NAMESPACE, Setting};
use kontiki_host::{flags::long_duration, text::align};
use kontiki_problems::{
    encryption::{setting_in, setting_path},
    pod_traffic::{PodTraffic, first, ready, shown},
};
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, has_code};

const POLL: Duration = Duration::from_millis(500);
/// How long paths may stay down after all nodes have followed: handshakes and the choice of a relay take some seconds.
const PATHS_TIMEOUT: Duration = Duration::from_secs(20);

/// Flags of `kontiki network`.
#[derive(Args, Clone, Debug)]
#[command(mut_args = global)]
pub struct NetworkArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(subcommand)]
    command: NetworkCommand,
}

/// The flags that name the cluster may come before or after the subcommand.
fn global(flag: clap::Arg) -> clap::Arg {
    flag.global(true)
}

#[derive(Subcommand, Clone, Debug)]
enum NetworkCommand {
    /// Show the setting and each node's state, or change the setting and wait until the nodes have followed
    Encryption {
        /// always encrypts all pod traffic between nodes; auto only that which crosses NAT or has a public address at one end
        #[arg(value_name = "always|auto", conflicts_with = "output")]
        setting: Option<Encryption>,
        /// Choose always even if that cuts off nodes that cannot encrypt
        #[arg(long, requires = "setting")]
        force: bool,
        /// How long to wait for the nodes
        #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = long_duration)]
        timeout: Duration,
        #[command(flatten)]
        output: OutputArgs,
    },
}

/// Runs the command.
pub async fn run(args: NetworkArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let NetworkCommand::Encryption { setting, force, timeout, output } = args.command;
    let connection = Connection::find(&args.target)?;
    let cluster = Cluster::connect(&connection, "kontiki-network").await?;
    let Some(wanted) = setting else {
        let overview = Overview::of(read_setting(&cluster).await?, &read_nodes(&cluster).await?);
        say(&output.render(&overview, Overview::table)?);
        return Ok(());
    };
    if wanted == Encryption::Always && !force {
        ensure_capable(&read_nodes(&cluster).await?)?;
    }
    write_setting(&cluster, ENCRYPTION, wanted.as_str()).await?;
    say(&format!("Encryption is set to {}. Waiting for the nodes.", wanted.as_str()));
    let deadline = Instant::now() + timeout;
    // A node without a record never follows.
    let have_followed = |nodes: &[Node]| ready(nodes).all(|node| node.record.is_none() || follows(node, wanted));
    let mut nodes = wait_for(&cluster, deadline, have_followed).await?;
    if wanted == Encryption::Always && ready(&nodes).all(|node| follows(node, wanted)) {
        let deadline = deadline.min(Instant::now() + PATHS_TIMEOUT);
        nodes = wait_for(&cluster, deadline, |nodes| PodTraffic::of(nodes).down == 0).await?;
    }
    conclude(&nodes, wanted, say)
}

pub(crate) async fn read_setting(cluster: &Cluster) -> Result<Setting> {
    let map = cluster.get(&setting_path()).await.context("cannot read the setting")?.unwrap_or_default();
    setting_in(&map).map_err(|why| anyhow!("in the ConfigMap {NAMESPACE}/{CONFIG_MAP}, {why}"))
}

/// Sets one entry, and leaves the other as it is.
pub(crate) async fn write_setting(cluster: &Cluster, key: &str, value: &str) -> Result<()> {
    let map = json!({"metadata": {"name": CONFIG_MAP}, "data": {key: value}});
    let write = async {
        match cluster.send(Method::PATCH, &setting_path(), Some(&map)).await {
            Err(error) if has_code(&error, 404) => {}
            patched => return patched.map(drop),
        }
        if !cluster.create(&format!("/api/v1/namespaces/{NAMESPACE}/configmaps"), &map).await? {
            cluster.patch(&setting_path(), &map).await?;
        }
        Ok(())
    };
    write.await.with_context(|| format!("cannot change the ConfigMap {NAMESPACE}/{CONFIG_MAP}"))
}

pub(crate) async fn read_nodes(cluster: &Cluster) -> Result<Vec<Node>> {
    let real = format!("/api/v1/nodes?labelSelector=%21{}", client::simulated::LABEL);
    Ok(cluster.list(&real).await.context("cannot list the nodes")?.iter().map(objects::node).collect())
}

/// The nodes once `is_done` holds, or as they are at the deadline.
pub(crate) async fn wait_for(
    cluster: &Cluster,
    deadline: Instant,
    is_done: impl Fn(&[Node]) -> bool,
) -> Result<Vec<Node>> {
    loop {
        let nodes = read_nodes(cluster).await?;
        if is_done(&nodes) || Instant::now() >= deadline {
            return Ok(nodes);
        }
        sleep(POLL).await;
    }
}

/// A line about the nodes that are not Ready, if there are any.
pub(crate) fn absent(nodes: &[Node]) -> Option<String> {
    let names = first(nodes.iter().filter(|node| !node.ready).map(|node| node.name.clone()), ", ");
    (!names.is_empty()).then(|| format!("These nodes are not Ready, and follow when they are back: {names}"))
}

fn ensure_capable(nodes: &[Node]) -> Result<()> {
    let keyless = first(ready(nodes).filter(|node| node.record.is_none()).map(|node| node.name.clone()), ", ");
    ensure!(
        keyless.is_empty(),
        "nothing was changed, because these nodes have no WireGuard key, and their pods would be cut off: {keyless}. \
         Read their agents' logs, or add --force"
    );
    Ok(())
}

fn follows(node: &Node, wanted: Encryption) -> bool {
    match wanted {
        Encryption::Always => node.report.enforced && node.report.problem.is_none(),
        Encryption::Auto => !node.report.enforced,
    }
}

/// What keeps a node from following, as far as it is known.
fn problem(node: &Node) -> Option<String> {
    let keyless = node.record.is_none().then(|| "it has no WireGuard key: read its agent's log".to_owned());
    node.report.problem.as_deref().map(shown).or(keyless)
}

/// Says what is done, and fails with what is not.
fn conclude(nodes: &[Node], wanted: Encryption, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (followed, behind): (Vec<&Node>, Vec<&Node>) = ready(nodes).partition(|node| follows(node, wanted));
    let what = match wanted {
        Encryption::Always => "send and accept only encrypted pod traffic",
        Encryption::Auto => "encrypt pod traffic only across NAT and at public addresses",
    };
    say(&format!("{} of {} Ready nodes {what}.", followed.len(), followed.len() + behind.len()));
    if let Some(line) = absent(nodes) {
        say(&line);
    }
    if !behind.is_empty() {
        let describe = |node: &Node| {
            format!("{}: {}", node.name, problem(node).as_deref().unwrap_or("no report yet: read its agent's log"))
        };
        bail!(
            "the setting is changed, but these nodes have not followed:\n  {}",
            first(behind.into_iter().map(describe), "\n  ")
        );
    }
    if wanted == Encryption::Auto {
        return Ok(());
    }
    let traffic = PodTraffic::of(nodes);
    ensure!(
        traffic.down == 0,
        "the setting is changed, but these paths are down: {}. Allow UDP ports {DEFAULT_PORT} and {} (or those of \
         --wireguard-port) between the nodes; `kontiki doctor` tests each path. To go back, run \
         `kontiki network encryption auto`",
        traffic.named_down(),
        DEFAULT_PORT + 1
    );
    say(&traffic.text());
    Ok(())
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Overview {
    encryption: &'static str,
    key_generation: u64,
    items: Vec<NodeRow>,
    pod_traffic: PodTraffic,
}

/// Of a node that is not Ready, the state is the last one that it has reported.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeRow {
    name: String,
    ready: bool,
    enforced: bool,
    wireguard: Option<String>,
    key_generations: Vec<u64>,
    problem: Option<String>,
}

impl Overview {
    fn of(setting: Setting, nodes: &[Node]) -> Self {
        let row = |node: &Node| NodeRow {
            name: node.name.clone(),
            ready: node.ready,
            enforced: node.report.enforced,
            wireguard: node.report.wireguard.as_deref().map(shown),
            key_generations: node.record.iter().flat_map(|record| &record.keys).map(|key| key.generation).collect(),
            problem: problem(node),
        };
        Self {
            encryption: setting.encryption.as_str(),
            key_generation: setting.key_generation,
            items: nodes.iter().map(row).collect(),
            pod_traffic: PodTraffic::of(nodes),
        }
    }

    fn table(&self) -> String {
        let mut rows = vec![["NODE", "STATUS", "ENFORCED", "WIREGUARD", "KEYS", "PROBLEM"].map(str::to_owned).to_vec()];
        for node in &self.items {
            if !node.ready {
                rows.push(vec![node.name.clone(), "NotReady".to_owned()]);
                continue;
            }
            let keys = Vec::from_iter(node.key_generations.iter().map(ToString::to_string)).join(",");
            rows.push(vec![
                node.name.clone(),
                "Ready".to_owned(),
                if node.enforced { "yes" } else { "no" }.to_owned(),
                cell(node.wireguard.as_ref()),
                cell(Some(keys).filter(|keys| !keys.is_empty())),
                node.problem.clone().unwrap_or_default(),
            ]);
        }
        let Self { encryption, key_generation, pod_traffic, .. } = self;
        format!(
            "Encryption: {encryption}\nKey generation: {key_generation}\n\n{}\n{}",
            align(&rows),
            pod_traffic.text()
        )
    }
}

#[cfg(test)]
mod tests {
    use clap::Command;
    use kontiki_problems::pod_traffic::sample;
    use serde_json::Value;

    use super::*;

    fn node(name: &str, report: &Value) -> Node {
        sample(name, &json!({"port": 51830}), report)
    }

    fn enforcing(name: &str, kind: &str, peer: &str) -> Node {
        node(
            name,
            &json!({"enforced": true, "wireguard": "kernel", "paths": [{"kind": kind, "count": 1, "nodes": [peer]}]}),
        )
    }

    /// All that is printed, with the error.
    fn outcome(nodes: &[Node], wanted: Encryption) -> String {
        let mut lines = Vec::new();
        let result = conclude(nodes, wanted, &mut |line| lines.push(line.to_owned()));
        lines.extend(result.err().map(|error| format!("error: {error}")));
        lines.join("\n")
    }

    #[test]
    fn the_cluster_is_named_before_or_after_the_subcommand() {
        for line in ["network --dir d encryption always", "network encryption always --dir d"] {
            let matches = NetworkArgs::augment_args(Command::new("network")).try_get_matches_from(line.split(' '));
            let args = <NetworkArgs as clap::FromArgMatches>::from_arg_matches(&matches.unwrap()).unwrap();
            assert_eq!(args.target.dir, Some("d".into()));
            assert!(matches!(args.command, NetworkCommand::Encryption { setting: Some(Encryption::Always), .. }));
        }
    }

    #[test]
    fn always_is_refused_while_a_ready_node_cannot_encrypt() {
        let old = |ready: bool| Node { ready, ..sample("old", &Value::Null, &Value::Null) };
        ensure_capable(&[old(false), node("a", &Value::Null)]).unwrap();
        assert!(ensure_capable(&[old(true)]).unwrap_err().to_string().contains("cut off: old. Read"));
        assert!(outcome(&[old(true)], Encryption::Always).contains("old: it has no WireGuard key"));
        assert!(!outcome(&[old(true)], Encryption::Auto).contains("error"));
    }

    #[test]
    fn a_change_ends_with_what_is_done_and_what_is_not() {
        let a = || enforcing("a", "encrypted", "b");
        let gone = Node { ready: false, ..node("c", &Value::Null) };
        let done = outcome(&[a(), enforcing("b", "encrypted", "a"), gone], Encryption::Always);
        assert!(done.starts_with("2 of 2 Ready") && done.ends_with("back: c\nPod traffic: encrypted on all 2 paths"));
        let broken = outcome(&[a(), node("b", &json!({"enforced": true, "problem": "no TUN\n"}))], Encryption::Always);
        assert!(broken.starts_with("1 of 2") && broken.ends_with("not followed:\n  b: no TUN\\n"), "{broken}");
        let down = outcome(&[a(), enforcing("b", "down", "a")], Encryption::Always);
        assert!(down.contains("are down: b -> a. Allow UDP ports 51830 and 51831"), "{down}");
        assert!(outcome(&[a()], Encryption::Auto).contains("a: no report yet"));
    }

    #[test]
    fn the_overview_has_a_row_for_each_node() {
        let text =
            Overview::of(Setting::default(), &[enforcing("a", "encrypted", "b"), node("b", &Value::Null)]).table();
        let lines: Vec<String> = text.lines().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(lines[0], "Encryption: auto");
        assert_eq!(lines[4..6], ["a Ready yes kernel -", "b Ready no - -"]);
    }
}
