//! A pod's `/etc/resolv.conf`, from its DNS policy, its `dnsConfig` and the node's own file.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;

use super::ClusterDns;
use crate::pod::{is_host_network, spec_of};

/// The limits of the C library's resolver.
const NAME_SERVERS_MAX: usize = 3;
const SEARCH_DOMAINS_MAX: usize = 32;
const SEARCH_LINE_MAX: usize = 2048;
const DOMAIN_MAX: usize = 253;

/// The node's resolver configuration.
#[derive(Debug, Default)]
pub(crate) struct NodeFiles {
    /// What the node itself uses.
    pub(crate) own: String,
    /// The servers behind systemd-resolved's stub, in the same format; may be empty.
    pub(crate) behind_stub: String,
}

/// The content of a `resolv.conf`.
#[derive(Debug, Default)]
pub(crate) struct Resolver {
    servers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
    /// The pod asks for cluster DNS, and gets the node's servers instead.
    pub(crate) lacks_cluster_dns: bool,
}

impl Resolver {
    /// The pod's configuration, which may exceed the limits.
    pub(crate) fn of(pod: &Pod, cluster: &ClusterDns, node: &NodeFiles) -> Self {
        let spec = spec_of(pod);
        let host_network = is_host_network(pod);
        let cluster_servers = cluster.servers.iter().map(ToString::to_string).collect();
        let mut resolver = match spec.dns_policy.as_deref().unwrap_or("ClusterFirst") {
            "None" => Self::default(),
            "Default" | "ClusterFirst" if host_network => Self::parse(&node.own),
            "Default" => Self::inherited(node, cluster_servers),
            // A cluster without a DNS service yet: the node's resolver is better than none.
            _ if cluster.servers.is_empty() && host_network => {
                Self { lacks_cluster_dns: true, ..Self::parse(&node.own) }
            }
            _ if cluster.servers.is_empty() => Self { lacks_cluster_dns: true, ..Self::inherited(node, Vec::new()) },
            _ => {
                let namespace = client::pod::namespace(pod);
                let domain = &cluster.domain;
                let mut searches = vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.clone()];
                searches.extend(Self::parse(&node.own).searches);
                Self {
                    servers: cluster_servers,
                    searches,
                    options: vec!["ndots:5".to_owned()],
                    lacks_cluster_dns: false,
                }
            }
        };
        if let Some(own) = spec.dns_config.as_ref() {
            resolver.servers.extend(own.nameservers.iter().flatten().cloned());
            resolver.searches.extend(own.searches.iter().flatten().cloned());
            for option in own.options.iter().flatten() {
                let Some(name) = &option.name else { continue };
                resolver.set_option(match option.value.as_deref().filter(|value| !value.is_empty()) {
                    Some(value) => format!("{name}:{value}"),
                    None => name.clone(),
                });
            }
        }
        dedup(&mut resolver.servers);
        dedup(&mut resolver.searches);
        resolver
    }

    /// The node's configuration for a pod that cannot reach the node's loopback interface. In place of a stub there come
    /// the servers behind it, or else the cluster's, which forward to the stub.
    fn inherited(node: &NodeFiles, cluster_servers: Vec<String>) -> Self {
        let reachable = |servers: Vec<String>| -> Vec<String> {
            let is_local =
                |server: &String| server.parse::<IpAddr>().is_ok_and(|at| at.is_loopback() || at.is_unspecified());
            // A scope names one of the node's links.
            servers.into_iter().filter(|server| !is_local(server) && !server.contains('%')).collect()
        };
        let mut resolver = Self::parse(&node.own);
        if !resolver.servers.is_empty() {
            let choices =
                [reachable(resolver.servers), reachable(Self::parse(&node.behind_stub).servers), cluster_servers];
            resolver.servers = choices.into_iter().find(|servers| !servers.is_empty()).unwrap_or_default();
        }
        resolver
    }

    fn parse(file: &str) -> Self {
        let mut resolver = Self::default();
        for line in file.lines() {
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
            match words.next().unwrap_or_default() {
                "nameserver" => resolver.servers.extend(words.next().map(str::to_owned)),
                "search" | "domain" => {
                    let domains = words.map(|domain| domain.trim_end_matches('.')).filter(|domain| !domain.is_empty());
                    resolver.searches = domains.map(str::to_owned).collect();
                }
                "options" => words.for_each(|option| resolver.set_option(option.to_owned())),
                _ => {}
            }
        }
        resolver
    }

    /// A later option replaces an earlier one of its name.
    fn set_option(&mut self, option: String) {
        self.options.retain(|known| known.split(':').next() != option.split(':').next());
        self.options.push(option);
    }

    /// Drops what exceeds the limits, and says so in the words of Kubernetes' `DNSConfigForming` events.
    pub(crate) fn fit(&mut self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.servers.len() > NAME_SERVERS_MAX {
            self.servers.truncate(NAME_SERVERS_MAX);
            let applied = self.servers.join(" ");
            warnings.push(format!(
                "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {applied}"
            ));
        }
        let asked = self.searches.len();
        self.searches.truncate(SEARCH_DOMAINS_MAX);
        self.searches.retain(|domain| domain.len() <= DOMAIN_MAX);
        while self.searches.join(" ").len() > SEARCH_LINE_MAX {
            self.searches.pop();
        }
        if self.searches.len() < asked {
            let applied = self.searches.join(" ");
            warnings.push(format!(
                "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {applied}"
            ));
        }
        warnings
    }

    pub(crate) fn render(&self) -> String {
        let list =
            |keyword: &str, words: &[String]| (!words.is_empty()).then(|| format!("{keyword} {}\n", words.join(" ")));
        let servers = self.servers.iter().map(|server| format!("nameserver {server}\n"));
        list("search", &self.searches).into_iter().chain(servers).chain(list("options", &self.options)).collect()
    }
}

fn dedup(list: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    list.retain(|item| seen.insert(item.clone()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::host_files::tests::pod;
    use serde_json::{Value, json};

    const NODE: &str =
        "# node\nsearch corp.example. .\nnameserver 127.0.0.53\nnameserver 192.0.2.1 # ours\noptions edns0\n";

    fn resolver(spec: Value, own: &str, behind_stub: &str) -> Resolver {
        let cluster = ClusterDns { domain: "cluster.local".into(), servers: vec!["10.96.0.10".parse().unwrap()] };
        Resolver::of(&pod(spec), &cluster, &NodeFiles { own: own.into(), behind_stub: behind_stub.into() })
    }

    #[test]
    fn resolver_follows_the_policy() {
        let options = json!([{ "name": "ndots", "value": "2" }, { "name": "rotate", "value": "" }]);
        let own = json!({ "nameservers": ["192.0.2.9"], "options": options });
        let from_cluster = "search shop.svc.cluster.local svc.cluster.local cluster.local corp.example\n\
                            nameserver 10.96.0.10\noptions ndots:5\n";
        let from_node = "search corp.example\nnameserver 192.0.2.1\noptions edns0\n";
        let on_node = "search corp.example\nnameserver 127.0.0.53\nnameserver 192.0.2.1\noptions edns0\n";
        let merged = from_cluster.replace("options ndots:5", "nameserver 192.0.2.9\noptions ndots:2 rotate");
        for (spec, expected) in [
            (json!({}), from_cluster),
            (json!({ "dnsConfig": own }), &merged),
            (json!({ "dnsPolicy": "Default" }), from_node),
            (json!({ "hostNetwork": true }), on_node),
            (json!({ "dnsPolicy": "ClusterFirstWithHostNet", "hostNetwork": true }), from_cluster),
            (json!({ "dnsPolicy": "None", "dnsConfig": own }), "nameserver 192.0.2.9\noptions ndots:2 rotate\n"),
        ] {
            assert_eq!(resolver(spec.clone(), NODE, "").render(), expected, "{spec}");
        }
        let node = NodeFiles { own: NODE.into(), ..NodeFiles::default() };
        for (policy, is_reported) in [("ClusterFirst", true), ("Default", false)] {
            let resolver = Resolver::of(&pod(json!({ "dnsPolicy": policy })), &ClusterDns::default(), &node);
            assert_eq!((resolver.render().as_str(), resolver.lacks_cluster_dns), (from_node, is_reported));
        }
    }

    #[test]
    fn a_stub_on_the_nodes_loopback_is_replaced() {
        let inherited = |own, behind| resolver(json!({ "dnsPolicy": "Default" }), own, behind).render();
        assert_eq!(inherited("nameserver 127.0.0.53", "nameserver 192.0.2.1"), "nameserver 192.0.2.1\n");
        assert_eq!(inherited("nameserver fe80::1%eth0", ""), "nameserver 10.96.0.10\n");
        assert_eq!(inherited("nameserver ::1", ""), "nameserver 10.96.0.10\n");
        assert_eq!(inherited("", "nameserver 192.0.2.1"), "");
    }

    #[test]
    fn what_exceeds_the_limits_is_dropped_with_a_warning() {
        let fit = |config: Value| {
            let mut resolver = resolver(json!({ "dnsConfig": config }), "", "");
            (resolver.fit().len(), resolver.servers.len(), resolver.searches.len())
        };
        let domains =
            |count: usize, length: usize| -> Vec<String> { (0..count).map(|n| format!("{n:a>length$}")).collect() };
        assert_eq!(fit(json!({ "nameservers": ["10.96.0.10", "192.0.2.1", "192.0.2.2"] })), (0, 3, 3));
        assert_eq!(fit(json!({ "nameservers": ["192.0.2.1", "192.0.2.2", "192.0.2.3"] })), (1, 3, 3));
        assert_eq!(fit(json!({ "searches": domains(32, 5) })), (1, 1, 32));
        assert_eq!(fit(json!({ "searches": domains(8, 250) })), (1, 1, 10));
        assert_eq!(fit(json!({ "searches": domains(1, 254) })), (1, 1, 3));
    }
}
