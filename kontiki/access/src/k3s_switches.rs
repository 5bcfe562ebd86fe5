//! The flags by which k3s turns off parts of its network. Masters and agents take them as further names after `--disable`.

use clap::Args;
use client::built_in::{Component, Disabled};

/// See the module's documentation.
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
