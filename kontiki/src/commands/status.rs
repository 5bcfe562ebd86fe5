//! `kontiki status`: masters, nodes and pods in one table.

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail};
use client::Kubeconfig;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{commands::proxy, etcd, objects, pki::authority_ends, up::cluster::Cluster};

/// Prints the masters and the nodes. Without a quorum it prints what is known, and then fails with what to do.
pub(crate) async fn show(dir: &Path, say: &mut dyn FnMut(&str)) -> Result<()> {
    let missing = || format!("there is no cluster in {}: start one with `kontiki up`", dir.display());
    let cluster = Cluster::load(dir)?.with_context(missing)?;
    let access = etcd::Access::load(&cluster.dir.join("etcd")).with_context(missing)?;
    let mut rows = vec![["MASTER", "ROLE", "TERM", "APPLIED", "LAG", "ADDRESS"].map(str::to_owned).to_vec()];
    let statuses = futures_util::future::join_all(cluster.masters().map(|host| {
        let (access, url) = (access.clone(), format!("https://{}:2379", host.address));
        async move { (host, access.status(&url).await) }
    }))
    .await;
    let newest = statuses.iter().filter_map(|(_, s)| Some(s.as_ref().ok()?.raft_index)).max().unwrap_or(0);
    for (host, status) in &statuses {
        let address = host.address.to_string();
        rows.push(match status {
            Ok(s) => {
                let leads = s.header.as_ref().is_some_and(|header| header.member_id == s.leader);
                let role = match (leads, s.is_learner, s.leader) {
                    (true, _, _) => "leader",
                    (_, true, _) => "learner",
                    (_, _, 0) => "no leader",
                    _ => "follower",
                };
                let lag = newest.saturating_sub(s.raft_applied_index);
                let numbers = [s.raft_term, s.raft_applied_index, lag].map(|n| n.to_string());
                [vec![host.name.clone(), role.to_owned()], numbers.to_vec(), vec![address]].concat()
            }
            Err(_) => vec![host.name.clone(), "silent".into(), "-".into(), "-".into(), "-".into(), address],
        });
    }
    let mut text = align(&rows);
    if let Some(ends) = authority_ends(&access.authority, api::clock::now()) {
        text.push_str(&format!("\n{ends}\n"));
    }
    say(&text);
    if cluster.workers().next().is_none() {
        return Ok(());
    }
    let silent: Vec<&str> = statuses.iter().filter(|(_, it)| it.is_err()).map(|(host, _)| host.name.as_str()).collect();
    if silent.len() == statuses.len() {
        bail!("no master responds: `kontiki up` starts them again");
    }
    let stop = CancellationToken::new();
    let _stop_probing = stop.clone().drop_guard();
    let kubeconfig = Kubeconfig::read(&cluster.dir.join("kubeconfig"))?;
    let balancer = client::Balancer::new(proxy::masters(&kubeconfig, stop)?);
    let kube = client::kube_client::over_balancer(balancer, "kontiki-status");
    // Silent masters may have left the cluster, so only a read tells whether there is a quorum.
    let patience = Duration::from_secs(if silent.len() * 2 < statuses.len() { 30 } else { 2 });
    let current = async { tokio::try_join!(objects::nodes(&kube), objects::pods(&kube)) };
    let error = match timeout(patience, current).await.context("the masters do not respond").flatten() {
        Ok((nodes, pods)) => {
            say(&node_table(nodes, pods));
            return Ok(());
        }
        Err(error) => error,
    };
    if let Ok(Ok((nodes, pods))) = timeout(Duration::from_secs(5), objects::last_known(&kube)).await {
        say(&format!("As last known:\n{}", node_table(nodes, pods)));
    }
    if silent.is_empty() {
        return Err(error);
    }
    bail!(
        "the current state is not known: a majority of the masters is needed, and these are silent: {}. \
         `kontiki up` starts them again; if they are lost for good, see `kontiki recover --help`",
        silent.join(", ")
    )
}

fn node_table(nodes: Vec<objects::Node>, all_pods: Vec<objects::Pod>) -> String {
    let mut pods: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for pod in all_pods {
        let (running, all) = pods.entry(pod.node).or_default();
        *running += usize::from(pod.running);
        *all += 1;
    }
    let mut rows = vec![["NODE", "STATUS", "PODS", "POD RANGE", "ADDRESS"].map(str::to_owned).to_vec()];
    for node in nodes {
        let (running, all) = pods.get(&node.name).copied().unwrap_or_default();
        let status = if node.ready { "Ready" } else { "NotReady" };
        rows.push(vec![node.name, status.into(), format!("{running}/{all}"), node.pod_cidr, node.address]);
    }
    if let Some((_, waiting)) = pods.get("") {
        rows.push(vec!["(none)".into(), "-".into(), format!("0/{waiting}"), String::new(), String::new()]);
    }
    align(&rows)
}

/// Text with its control characters escaped, so that it can neither steer a terminal nor begin a line.
fn printable(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { it.escape_default().to_string() } else { it.to_string() }).collect()
}

/// Columns padded to their widest cell.
pub(crate) fn align(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| Some(row.get(column)?.len())).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for row in &rows {
        let padded: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        text.push_str(padded.join("   ").trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_stays_text() {
        assert_eq!(align(&[vec!["\x1b[31m\nw9".to_owned()]]), "\\u{1b}[31m\\nw9\n");
    }

    #[test]
    fn columns_line_up_and_lines_end_without_blanks() {
        let rows = [vec!["A".to_owned(), "LONG".to_owned()], vec!["bb".to_owned(), "x".to_owned()]];
        assert_eq!(align(&rows), "A    LONG\nbb   x\n");
    }
}
