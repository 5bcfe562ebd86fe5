//! A pod's `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`.

mod resolver;

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;

use super::spec_of;

pub(crate) use resolver::{NodeFiles, Resolver};

/// The longest host name that the kernel takes.
const KERNEL_HOSTNAME_MAX: usize = 64;

/// How the cluster answers DNS.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterDns {
    pub(crate) domain: String,
    pub(crate) servers: Vec<IpAddr>,
}

fn hostname_override(pod: &Pod) -> Option<&str> {
    spec_of(pod).hostname_override.as_deref()
}

/// The pod's host name: `hostnameOverride`, `hostname` or its name, cut to 63 characters.
pub(crate) fn hostname(pod: &Pod) -> String {
    let given = spec_of(pod).hostname.as_deref().filter(|name| !name.is_empty());
    let name = hostname_override(pod).or(given).or(pod.metadata.name.as_deref()).unwrap_or_default();
    let cut: String = name.chars().take(63).collect();
    cut.trim_end_matches(['-', '.']).to_owned()
}

/// The pod's fully qualified name, if it has a subdomain and no `hostnameOverride`.
pub(crate) fn fully_qualified(pod: &Pod, domain: &str) -> Option<String> {
    let subdomain = spec_of(pod).subdomain.as_deref().filter(|name| !name.is_empty())?;
    let namespace = pod.metadata.namespace.as_deref()?;
    hostname_override(pod).is_none().then(|| format!("{}.{subdomain}.{namespace}.svc.{domain}", hostname(pod)))
}

/// What `hostname` prints in the pod: fully qualified when the pod asks for that.
pub(crate) fn kernel_hostname(pod: &Pod, domain: &str) -> String {
    let wants_full = spec_of(pod).set_hostname_as_fqdn.unwrap_or(false);
    fully_qualified(pod, domain).filter(|_| wants_full).unwrap_or_else(|| hostname(pod))
}

/// Why the pod cannot have the host name that it asks for.
pub(crate) fn check_hostname(pod: &Pod, domain: &str) -> Result<(), String> {
    let is_label = |label: &str| {
        let allowed = label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
        allowed && !label.is_empty() && label.trim_matches('-') == label
    };
    if let Some(name) = hostname_override(pod).filter(|name| !name.split('.').all(is_label)) {
        return Err(format!(
            "hostnameOverride {name:?} is not a DNS subdomain: use lowercase letters, digits, '-' and '.'"
        ));
    }
    let name = kernel_hostname(pod, domain);
    if name.len() > KERNEL_HOSTNAME_MAX {
        return Err(format!(
            "FQDN {name} is too long ({KERNEL_HOSTNAME_MAX} characters is the max, {} characters requested): shorten \
             hostname or subdomain, or remove setHostnameAsFQDN",
            name.len()
        ));
    }
    Ok(())
}

/// The content of `/etc/hosts`. On the host's network the node's own file comes first.
pub(crate) fn hosts(pod: &Pod, addresses: &[IpAddr], node_file: Option<&str>, domain: &str) -> String {
    let mut file = match node_file {
        Some(content) => format!("# Kubernetes-managed hosts file (host network).\n{content}"),
        None => own_hosts(pod, addresses, domain),
    };
    let aliases = spec_of(pod).host_aliases.as_deref().unwrap_or_default();
    if !aliases.is_empty() {
        file.push_str("\n# Entries added by HostAliases.\n");
    }
    for alias in aliases {
        let names = alias.hostnames.as_deref().unwrap_or_default().join("\t");
        file.push_str(&format!("{}\t{names}\n", alias.ip));
    }
    file
}

fn own_hosts(pod: &Pod, addresses: &[IpAddr], domain: &str) -> String {
    let mut file = String::from(
        "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n",
    );
    let name = hostname(pod);
    for address in addresses {
        match fully_qualified(pod, domain) {
            Some(full) => file.push_str(&format!("{address}\t{full}\t{name}\n")),
            None => file.push_str(&format!("{address}\t{name}\n")),
        }
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    pub(super) fn pod(spec: serde_json::Value) -> Pod {
        let mut object = json!({ "metadata": { "name": "web-0", "namespace": "shop" }, "spec": { "containers": [] } });
        for (key, value) in spec.as_object().unwrap() {
            object["spec"][key] = value.clone();
        }
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn hosts_name_the_pod_and_its_aliases() {
        let pod = pod(json!({ "subdomain": "web", "hostAliases": [{ "ip": "1.2.3.4", "hostnames": ["a", "b"] }] }));
        let file = hosts(&pod, &["10.244.0.9".parse().unwrap()], None, "cluster.local");
        assert!(file.contains("10.244.0.9\tweb-0.web.shop.svc.cluster.local\tweb-0\n"), "{file}");
        assert!(file.ends_with("1.2.3.4\ta\tb\n"), "{file}");
    }

    #[test]
    fn aliases_follow_the_nodes_own_file() {
        let pod = pod(json!({ "hostAliases": [{ "ip": "192.0.2.4", "hostnames": ["a"] }] }));
        let file = hosts(&pod, &[], Some("127.0.0.1 node"), "cluster.local");
        assert!(file.ends_with("127.0.0.1 node\n# Entries added by HostAliases.\n192.0.2.4\ta\n"), "{file}");
    }

    #[test]
    fn an_override_replaces_hostname_and_subdomain() {
        let named = pod(json!({ "hostnameOverride": "other.example", "hostname": "own", "subdomain": "web" }));
        assert_eq!(kernel_hostname(&named, "cluster.local"), "other.example");
        assert_eq!(check_hostname(&named, "cluster.local"), Ok(()));
        let file = hosts(&named, &["10.244.0.9".parse().unwrap()], None, "cluster.local");
        assert!(file.ends_with("10.244.0.9\tother.example\n"), "{file}");
        for bad in ["", "a\n192.0.2.1 b", "-a", "a..b", "A"] {
            assert!(check_hostname(&pod(json!({ "hostnameOverride": bad })), "cluster.local").is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_fully_qualified_host_name_has_at_most_64_characters() {
        let check = |length: usize, full: bool| {
            check_hostname(&pod(json!({ "subdomain": "s".repeat(length), "setHostnameAsFQDN": full })), "cluster.local")
        };
        assert_eq!((check(35, true), check(36, false)), (Ok(()), Ok(())));
        assert!(check(36, true).unwrap_err().contains("65 characters requested"));
    }

    #[test]
    fn hostnames_are_cut() {
        let long: Pod =
            serde_json::from_value(json!({ "metadata": { "name": format!("{}-x", "a".repeat(62)) } })).unwrap();
        assert_eq!(hostname(&long), "a".repeat(62));
    }
}
