//! The matrix of pod traffic. Each agent probes from a pod's network namespace to one on every node, and to cluster DNS.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kontiki_access::output::counted;
use kontiki_host::text::align;
use kontiki_preflight::{Finding, Level};
use kontiki_problems::{
    hosts::or_ok,
    list::listed,
    nodes::{failure, get, refusal},
};
use serde::{Deserialize, Serialize};

/// A wider table is not printed; the findings and the JSON output have its content.
const COLUMNS_MAX: usize = 24;

/// The response of an agent's `GET /network`.
#[derive(Deserialize, Serialize)]
struct Row {
    #[serde(default)]
    node: String,
    mtu: u32,
    local: Check,
    /// Absent without the DNS Service.
    dns: Option<Check>,
    peers: Vec<Peer>,
}

#[derive(Deserialize, Serialize)]
struct Check {
    ok: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

#[derive(Deserialize, Serialize)]
struct Peer {
    node: String,
    /// `direct`, `vxlan`, `wireguard` or `relayed`.
    path: String,
    /// The relay's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    via: Option<String>,
    /// Why a relay is needed where it should not be, and the fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
    #[serde(flatten)]
    check: Check,
}

impl Peer {
    fn cell(&self) -> String {
        let via = self.via.as_ref().map_or_default(|relay| format!(" via {relay}"));
        format!("{} ({}{via})", self.check.cell(), self.path)
    }
}

impl Check {
    fn failure(&self) -> Option<&str> {
        (!self.ok).then(|| self.problem.as_deref().unwrap_or("the probe failed"))
    }

    fn cell(&self) -> &'static str {
        if self.ok { "ok" } else { "FAILED" }
    }
}

/// One row for each node that could probe.
#[derive(Default, Serialize)]
pub(super) struct Matrix(Vec<Row>);

/// Probes from each of `from`. Only paths to the `ready` nodes count: those in `left_out` have failed another check already.
pub(super) async fn measure(
    kube: &kube::Client,
    from: &[String],
    ready: &BTreeSet<&str>,
    left_out: &[&str],
) -> (Matrix, Vec<Finding>) {
    let requests: Vec<_> =
        from.iter().map(|node| get::<Row>(kube, format!("/api/v1/nodes/{node}/proxy/network"))).collect();
    let (mut matrix, mut findings, mut foreign) = (Matrix::default(), Vec::new(), Vec::new());
    for (node, row) in from.iter().zip(join_all(requests).await) {
        match row {
            Ok(mut row) => {
                row.node.clone_from(node);
                row.peers.retain(|peer| ready.contains(peer.node.as_str()));
                matrix.0.push(row);
            }
            Err(error) if refusal(&error).0 == Some(501) => foreign.push(node.clone()),
            Err(error) => findings.push(Finding::failed(
                "traffic",
                format!("node {node} cannot probe the pod network: {}", refusal(&error).1),
                format!("run `sudo kontiki doctor --role agent` on {node}, and read its agent's log"),
            )),
        }
    }
    if !foreign.is_empty() {
        findings
            .push(Finding::skipped("traffic", format!("CNI plugins provide the pod network of {}", listed(&foreign))));
    }
    findings.extend(matrix.findings(left_out));
    (matrix, findings)
}

impl Matrix {
    fn findings(&self, left_out: &[&str]) -> Vec<Finding> {
        let Some(mtu) = self.0.iter().map(|row| row.mtu).min() else { return Vec::new() };
        let (mut lost, mut unresolved) = (BTreeMap::<&str, Vec<String>>::new(), BTreeMap::<&str, Vec<String>>::new());
        let mut paths = 0;
        for row in &self.0 {
            let peers = row.peers.iter().map(|peer| (&peer.node, &peer.check));
            for (to, check) in [(&row.node, &row.local)].into_iter().chain(peers) {
                paths += 1;
                if let Some(problem) = check.failure() {
                    lost.entry(problem).or_default().push(format!("{} -> {to}", row.node));
                }
            }
            let absent = "the Service kube-system/kube-dns is missing: with --disable coredns, install a DNS server; \
                          otherwise the leader's log says why it cannot be created";
            if let Some(problem) = row.dns.as_ref().map_or(Some(absent), Check::failure) {
                unresolved.entry(problem).or_default().push(row.node.clone());
            }
        }
        let lost =
            lost.iter().map(|(problem, paths)| failure("traffic", paths, "pod traffic fails", problem)).collect();
        let unresolved =
            unresolved.iter().map(|(problem, nodes)| failure("dns", nodes, "pods resolve no names", problem)).collect();

        let all = counted(paths, "path");
        let mut passes = format!("packets of up to {mtu} bytes pass on {paths} of {all} between pods");
        if !left_out.is_empty() {
            passes += &format!("; the paths to and from {} were not tested", listed(left_out));
        }

        let resolves = "pods resolve cluster names through the DNS Service".to_owned();
        [or_ok(lost, "traffic", passes), self.warnings(), or_ok(unresolved, "dns", resolves)].concat()
    }

    fn warnings(&self) -> Vec<Finding> {
        let mut warned = BTreeMap::<&str, Vec<String>>::new();
        for row in &self.0 {
            for peer in &row.peers {
                if let Some(warning) = &peer.warning {
                    warned.entry(warning).or_default().push(format!("{} -> {}", row.node, peer.node));
                }
            }
        }
        warned
            .iter()
            .map(|(text, paths)| Finding {
                status: Level::Warning,
                ..failure("traffic", paths, "pod traffic is relayed", text)
            })
            .collect()
    }

    /// The table; empty if nothing was measured or it would be too wide.
    pub(super) fn text(&self) -> String {
        let peers = self.0.iter().flat_map(|row| &row.peers).map(|peer| &peer.node);
        let columns: BTreeSet<&String> = self.0.iter().map(|row| &row.node).chain(peers).collect();
        if columns.is_empty() || columns.len() > COLUMNS_MAX {
            return String::new();
        }
        let names = columns.iter().map(|name| (*name).clone());
        let mut rows: Vec<Vec<String>> = vec![["FROM \\ TO".to_owned()].into_iter().chain(names).collect()];
        rows[0].extend(["DNS".to_owned(), "MTU".to_owned()]);
        for row in &self.0 {
            let mut cells = vec![row.node.clone()];
            cells.extend(columns.iter().map(|to| match row.peers.iter().find(|peer| peer.node == **to) {
                _ if **to == row.node => row.local.cell().to_owned(),
                Some(peer) => peer.cell(),
                None => "-".to_owned(),
            }));
            cells.extend([row.dns.as_ref().map_or("FAILED", Check::cell).to_owned(), row.mtu.to_string()]);
            rows.push(cells);
        }
        align(&rows)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Two nodes; `a` reports these problems with `b` and with DNS.
    fn matrix(to_b: Option<&str>, dns: Option<&str>) -> Matrix {
        let row = |node: &str, peer: &str, lost: Option<&str>, dns: Option<&str>| -> Value {
            let peer = json!({"node": peer, "path": "vxlan", "ok": lost.is_none(), "problem": lost});
            let dns = json!({"ok": dns.is_none(), "problem": dns});
            json!({"node": node, "mtu": 1450, "local": {"ok": true}, "dns": dns, "peers": [peer]})
        };
        Matrix(serde_json::from_value(json!([row("a", "b", to_b, dns), row("b", "a", None, None)])).unwrap())
    }

    #[test]
    fn a_failure_names_its_path_and_the_agents_fix() {
        matrix(None, None).findings(&[])[0].assert(Level::Ok, &["1450 bytes", "4 of 4"]);
        matrix(None, None).findings(&["c"])[0].assert(Level::Ok, &["4 of 4", "to and from c were not tested"]);
        let broken = matrix(Some("no response; allow UDP port 8472: now"), Some("queries are lost: open the firewall"));
        broken.findings(&[])[0]
            .assert(Level::Failed, &["a -> b: pod traffic fails\n", "fix: no response; allow UDP port 8472: now"]);
        broken.findings(&[])[1].assert(Level::Failed, &["a: pods resolve no names\n", "lost: open the firewall"]);
        let lines: Vec<String> =
            broken.text().lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(lines, ["FROM \\ TO a b DNS MTU", "a ok FAILED (vxlan) FAILED 1450", "b ok (vxlan) ok ok 1450"]);
    }

    #[test]
    fn a_relayed_path_names_its_relay_and_may_warn() {
        let mut matrix = matrix(None, None);
        let peer =
            json!({"node": "b", "path": "relayed", "via": "c", "warning": "no direct path: allow UDP", "ok": true});
        matrix.0[0].peers[0] = serde_json::from_value(peer).unwrap();
        matrix.findings(&[])[0].assert(Level::Ok, &["4 of 4"]);
        matrix.findings(&[])[1].assert(Level::Warning, &["a -> b: pod traffic is relayed\n", "path: allow UDP"]);
        assert!(matrix.text().contains("ok (relayed via c)"), "{}", matrix.text());
    }

    #[test]
    fn a_missing_dns_service_fails() {
        let mut matrix = matrix(None, None);
        matrix.0[1].dns = None;
        matrix.findings(&[])[1].assert(Level::Failed, &["b: pods resolve no names", "kube-dns is missing"]);
    }
}
