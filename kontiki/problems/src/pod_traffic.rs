//! Sums up what the nodes report of the paths between them. A path leads from one Ready node to another, so a pair has two.

use std::{collections::BTreeSet, net::IpAddr};

use apimachinery::text::printable;
use kontiki_access::objects::Node;
use kontiki_api::node_network::PathKind;
use serde::Serialize;

/// How many paths or nodes a line names.
const NAMED_MAX: usize = 8;
/// How many relayed paths, and how many that are down, the JSON form has.
const PATHS_MAX: usize = 256;
/// How much of a node's own text is shown.
const CHARACTERS_MAX: usize = 500;

/// Its JSON form is `podTraffic` in the output of `kontiki status`.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodTraffic {
    paths: usize,
    /// With the relayed ones.
    encrypted: usize,
    relayed: usize,
    clear: usize,
    /// How many paths pass no traffic.
    pub down: usize,
    relayed_paths: Vec<Path>,
    down_paths: Vec<Path>,
    behind_nat: Vec<BehindNat>,
}

#[derive(Debug, Serialize)]
struct Path {
    from: String,
    /// `None` stands for the nodes that the report does not name.
    to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    via: Option<String>,
}

#[derive(Debug, Serialize)]
struct BehindNat {
    node: String,
    /// Where the masters see it.
    address: IpAddr,
}

/// The nodes whose reports count: those of the others are outdated, or there are none.
pub fn ready(nodes: &[Node]) -> impl Iterator<Item = &Node> {
    nodes.iter().filter(|node| node.ready && !node.simulated)
}

/// A node's own text, safe to print.
pub fn shown(text: &str) -> String {
    printable(&text.chars().take(CHARACTERS_MAX).collect::<String>())
}

/// The first items, and whether there are more.
pub fn first(items: impl IntoIterator<Item = String>, separator: &str) -> String {
    let mut items = items.into_iter();
    let mut named: Vec<String> = items.by_ref().take(NAMED_MAX).collect();
    named.extend(items.next().map(|_| "and more".to_owned()));
    named.join(separator)
}

fn named(paths: &[Path]) -> String {
    let text = |path: &Path| {
        let via = path.via.as_ref().map_or_default(|relay| format!(" via {relay}"));
        format!("{} -> {}{via}", path.from, path.to.as_deref().unwrap_or("other nodes"))
    };
    first(paths.iter().map(text), ", ")
}

impl PodTraffic {
    /// Sums up the reports of these nodes.
    pub fn of(nodes: &[Node]) -> Self {
        let names: BTreeSet<&str> = ready(nodes).map(|node| node.name.as_str()).collect();
        let not_ready = nodes.iter().filter(|node| !node.ready && !node.simulated).count();
        let mut traffic = Self::default();
        for node in ready(nodes) {
            traffic.add_report(node, &names, not_ready);
            let address = node.record.as_ref().and_then(|record| record.nat);
            traffic.behind_nat.extend(address.map(|address| BehindNat { node: node.name.clone(), address }));
        }
        traffic
    }

    /// Counts exactly one path from the node to each other Ready one, whatever its report claims.
    fn add_report(&mut self, node: &Node, ready: &BTreeSet<&str>, mut not_ready: usize) {
        let (mut left, mut seen) = (ready.len() - 1, BTreeSet::from([node.name.as_str()]));
        for group in &node.report.paths {
            for to in group.nodes.iter().filter(|to| seen.insert(to.as_str())) {
                if ready.contains(to.as_str()) {
                    left -= 1;
                    self.add(group.kind, 1, node, Some(to.as_str()), group.via.as_deref());
                } else {
                    not_ready = not_ready.saturating_sub(1);
                }
            }
        }
        for group in &node.report.paths {
            let excused = if group.kind == PathKind::Down { not_ready } else { 0 };
            let unnamed = group.count.saturating_sub(group.nodes.len() + excused).min(left);
            left -= unnamed;
            self.add(group.kind, unnamed, node, None, group.via.as_deref());
        }
        self.add(if node.report.enforced { PathKind::Down } else { PathKind::Clear }, left, node, None, None);
    }

    fn add(&mut self, kind: PathKind, count: usize, from: &Node, to: Option<&str>, via: Option<&str>) {
        self.paths += count;
        let list = match kind {
            PathKind::Clear => {
                self.clear += count;
                return;
            }
            PathKind::Encrypted => {
                self.encrypted += count;
                return;
            }
            PathKind::Relayed => {
                self.encrypted += count;
                self.relayed += count;
                &mut self.relayed_paths
            }
            PathKind::Down => {
                self.down += count;
                &mut self.down_paths
            }
        };
        if count > 0 && list.len() < PATHS_MAX {
            list.push(Path { from: from.name.clone(), to: to.map(str::to_owned), via: via.map(shown) });
        }
    }

    /// How many paths are encrypted.
    pub fn summary(&self) -> String {
        let Self { paths, encrypted, clear, .. } = *self;
        match () {
            () if paths == 0 => "no paths between nodes".to_owned(),
            () if clear == paths => "not encrypted".to_owned(),
            () if encrypted == paths => format!("encrypted on all {paths} paths"),
            () if clear == 0 => format!("encrypted on {encrypted} of {paths} paths"),
            () => format!("encrypted on {encrypted} of {paths} paths, clear on {clear}"),
        }
    }

    /// The paths that are down, by name.
    pub fn named_down(&self) -> String {
        named(&self.down_paths)
    }

    /// One line, and another if a node is behind NAT.
    pub fn text(&self) -> String {
        let mut text = format!("Pod traffic: {}", self.summary());
        if self.relayed > 0 {
            text += &format!("; {} relayed: {}", self.relayed, named(&self.relayed_paths));
        }
        if self.down > 0 {
            text += &format!("; {} down: {}; see `kontiki doctor`", self.down, self.named_down());
        }
        if !self.behind_nat.is_empty() {
            let nodes = self.behind_nat.iter().map(|it| format!("{} (seen at {})", it.node, it.address));
            text += &format!("\nBehind NAT: {}", first(nodes, ", "));
        }
        text
    }
}

/// A Ready node with this record and report; null leaves one out.
#[cfg(any(test, feature = "test-util"))]
pub fn sample(name: &str, record: &serde_json::Value, report: &serde_json::Value) -> Node {
    use kontiki_api::node_network::{RECORD, REPORT};
    kontiki_access::objects::node(&serde_json::json!({
        "metadata": {"name": name, "annotations": {RECORD: record.to_string(), REPORT: report.to_string()}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(name: &str, kind: &str, count: u64, peers: &[&str]) -> Node {
        let via = (kind == "relayed").then_some("c\x1b");
        let paths = json!([{"kind": kind, "via": via, "count": count, "nodes": peers}]);
        sample(name, &json!({"port": 51830}), &json!({"paths": paths}))
    }

    fn text(nodes: &[Node]) -> String {
        PodTraffic::of(nodes).text()
    }

    #[test]
    fn the_line_counts_paths_and_names_the_unusual_ones() {
        let old = |name: &str| sample(name, &Value::Null, &Value::Null);
        assert_eq!(text(&[old("a")]), "Pod traffic: no paths between nodes");
        assert_eq!(text(&[old("a"), old("b")]), "Pod traffic: not encrypted");
        let (a, b) = (|| node("a", "encrypted", 1, &["b"]), |kind: &str| node("b", kind, 1, &["a"]));
        assert_eq!(text(&[a(), b("encrypted")]), "Pod traffic: encrypted on all 2 paths");
        assert_eq!(text(&[a(), b("encrypted"), old("c")]), "Pod traffic: encrypted on 2 of 6 paths, clear on 4");
        assert_eq!(text(&[a(), b("relayed")]), "Pod traffic: encrypted on all 2 paths; 1 relayed: b -> a via c\\u{1b}");
        assert!(text(&[a(), b("down")]).starts_with("Pod traffic: encrypted on 1 of 2 paths; 1 down: b -> a; see"));
        let hidden = sample("b", &json!({"port": 51830, "nat": "192.0.2.7"}), &json!({"enforced": true}));
        let text = text(&[a(), hidden]);
        assert!(text.contains("1 down: b -> other nodes") && text.ends_with("\nBehind NAT: b (seen at 192.0.2.7)"));
    }

    #[test]
    fn only_paths_between_ready_real_nodes_count() {
        let gone = |name: &str| Node { ready: false, ..node(name, "down", 2, &["a", "b"]) };
        let simulated = Node { simulated: true, ..node("s", "down", 0, &[]) };
        let boastful = node("b", "encrypted", u64::MAX, &["a", "a", "b", "unknown"]);
        // One of the two that are down is not named.
        let traffic = PodTraffic::of(&[node("a", "down", 2, &["x"]), boastful, gone("x"), gone("y"), simulated]);
        assert_eq!((traffic.paths, traffic.encrypted, traffic.clear, traffic.down), (2, 1, 1, 0));
    }

    #[test]
    fn a_large_cluster_gets_a_short_line() {
        let nodes: Vec<Node> = (0..300).map(|index| node(&format!("w{index}"), "down", 299, &["w0"])).collect();
        let traffic = PodTraffic::of(&nodes);
        assert_eq!((traffic.paths, traffic.down_paths.len()), (300 * 299, PATHS_MAX));
        assert!(traffic.text().len() < 300 && traffic.text().contains("and more"), "{}", traffic.text());
    }
}
