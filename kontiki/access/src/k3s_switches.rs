//! The flags of k3s. Masters and agents take those that turn off parts of its network as further names after `--disable`. For the
//! others, one table says what to use instead, on the command line and in the configuration file.

use clap::Args;
use client::built_in::{Component, Disabled};

/// The flags of k3s that a command lacks, and what to do instead. A name that ends in `-` stands for all that begin with it.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("cluster-init", "use --init"),
    ("server", "use --join"),
    ("token-file", "use --token @FILE, or `kontiki install` with --secret @FILE"),
    ("agent-token agent-token-file", "use `kontiki install` with --agent-secret, or `kontiki token create`"),
    ("data-dir", "use --dir; its keys are server-dir and agent-dir"),
    ("node-name with-node-id", "use --name"),
    ("node-ip flannel-iface", "use --node-address, and --advertise-address on a master"),
    ("node-external-ip flannel-external-ip", "use --node-external-address, or --external-address on a master"),
    ("https-listen-port advertise-port apiserver-port supervisor-port", "use --api-port"),
    (
        "bind-address apiserver-bind-address",
        "a master listens on all addresses; choose one for others with --advertise-address",
    ),
    ("write-kubeconfig write-kubeconfig-", "root has /etc/kontiki/kubeconfig; write another with `kontiki kubeconfig`"),
    ("kubelet-arg", "give each as a flag or key of its own, such as `cloud-provider: external` or `max-pods: 50`"),
    (
        "kube-apiserver-arg kube-controller-manager-arg kube-controller-arg etcd-arg",
        "give each as a flag or key of its own, as `kontiki server --help` lists them",
    ),
    ("kube-scheduler-arg", "use --scheduler-config"),
    ("kube-proxy-arg", "the built-in proxy has --node-port-cidrs; to run your own, use --disable service-proxy"),
    (
        "disable-cloud-controller kube-cloud-controller-",
        "none is built in, so leave it out; to run your own, write `cloud-provider: external` and `disable: [servicelb]`",
    ),
    ("disable-helm-controller", "use --disable helm"),
    (
        "disable-apiserver disable-controller-manager disable-scheduler disable-etcd",
        "a master runs every part; one that only votes has --tie-breaker",
    ),
    ("datastore-", "the store is built in; use three masters for high availability"),
    ("etcd-snapshot- etcd-disable-snapshots", "use --backup-every, --backup-keep and --backup-to"),
    ("etcd-s3 etcd-s3-", "use --backup-to s3://BUCKET/PREFIX?endpoint=URL and --backup-credentials"),
    ("cluster-reset cluster-reset-restore-path", "use `kontiki recover`, or `kontiki install server --restore`"),
    ("secrets-encryption secrets-encryption-provider", "Secrets are always encrypted, so leave it out"),
    ("embedded-registry", "nodes share images by default, so leave it out"),
    ("etcd-expose-metrics supervisor-metrics", "metrics are always served, so leave it out; see `kontiki monitoring`"),
    ("tls-san-security", "the API's certificate gets further names only from --tls-san, so leave it out"),
    ("egress-selector-mode", "nodes open tunnels where masters cannot reach them, so leave it out"),
    (
        "flannel-conf flannel-cni-conf flannel-ipv6-masq",
        "use --pod-routing, --pod-mtu, --non-masquerade-cidrs or --cni",
    ),
    (
        "vpn-auth vpn-auth-file",
        "set the VPN up first and use --node-address, or run `kontiki network encryption always`",
    ),
    (
        "default-local-storage-path",
        "volumes are in state/local-volumes below the agent's directory; mount a disk there",
    ),
    ("system-default-registry airgap-extra-registry", "list mirrors in the file of --private-registry"),
    (
        "docker container-runtime-endpoint image-service-endpoint snapshotter pause-image default-runtime",
        "the container runtime is built in; add others with --oci-runtime",
    ),
    ("rootless selinux", "it is not supported, so leave it out"),
    ("debug v vmodule log alsologtostderr", "logs go to the standard error; set their level with RUST_LOG"),
    (
        "node-label node-taint cluster-dns resolv-conf private-registry protect-kernel-defaults disable-agent",
        "`kontiki server` runs no pods; use `kontiki install server`, which takes the agent's flags too",
    ),
];

/// The refusal of an unknown flag or key, if k3s has it. The name has no leading dashes.
pub fn refusal(name: &str) -> Option<String> {
    let is_meant = |listed: &str| listed == name || (listed.ends_with('-') && name.starts_with(listed));
    let (_, advice) = REPLACEMENTS.iter().find(|(names, _)| names.split(' ').any(is_meant))?;
    Some(format!("it is a flag of k3s: {advice}"))
}

/// The flags of k3s that turn components off.
#[derive(Args, Clone, Debug)]
pub struct K3sSwitches {
    /// As in k3s: `none` is --disable=pod-network
    #[arg(long, value_name = "none", value_parser = flannel_backend)]
    flannel_backend: Option<Component>,
    /// As in k3s: --disable=service-proxy
    #[arg(long)]
    disable_kube_proxy: bool,
    /// As in k3s: --disable=network-policy
    #[arg(long)]
    disable_network_policy: bool,
}

impl K3sSwitches {
    /// Their names, without the dashes.
    pub const KEYS: [&str; 3] = ["flannel-backend", "disable-kube-proxy", "disable-network-policy"];

    /// What they and the values of `--disable` turn off.
    pub fn with(&self, disable: &[Disabled]) -> Disabled {
        let named = [
            self.flannel_backend,
            self.disable_kube_proxy.then_some(Component::ServiceProxy),
            self.disable_network_policy.then_some(Component::NetworkPolicy),
        ];
        let all: Vec<Disabled> = named.into_iter().flatten().map(Disabled::from).chain(disable.to_vec()).collect();
        Disabled::union(&all)
    }
}

fn flannel_backend(text: &str) -> Result<Component, &'static str> {
    match text {
        "none" => Ok(Component::PodNetwork),
        "vxlan" => Err("leave it out, or use --pod-routing=vxlan"),
        "host-gw" => Err("leave it out, or use --pod-routing=direct"),
        "wireguard-native" => Err("leave it out, and run `kontiki network encryption always`"),
        _ => Err("its only value is none, which leaves the pod network to CNI plugins"),
    }
}
