//! The built-in components that `--disable` turns off. Masters and agents share the names.

use std::fmt;
use std::str::FromStr;

/// A built-in component that users may replace with their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// Addresses for Services of type LoadBalancer.
    LoadBalancer,
    /// The default IngressClass and its proxy.
    Ingress,
    /// The Gateway API implementation.
    Gateway,
    /// Enforcement of NetworkPolicies.
    NetworkPolicy,
    /// The StorageClasses for volumes on the nodes' disks.
    LocalStorage,
    /// The controller of HelmCharts, and the creation of their CRDs.
    Helm,
    /// Cluster DNS.
    Dns,
    /// The links, addresses and routes of pods. CNI plugins then provide them.
    PodNetwork,
    /// The service proxy.
    ServiceProxy,
}

impl Component {
    const ALL: [Self; 9] = [
        Self::LoadBalancer,
        Self::Ingress,
        Self::Gateway,
        Self::NetworkPolicy,
        Self::LocalStorage,
        Self::Helm,
        Self::Dns,
        Self::PodNetwork,
        Self::ServiceProxy,
    ];

    /// Its name after `--disable`.
    pub fn name(self) -> &'static str {
        match self {
            Self::LoadBalancer => "load-balancer",
            Self::Ingress => "ingress",
            Self::Gateway => "gateway",
            Self::NetworkPolicy => "network-policy",
            Self::LocalStorage => "local-storage",
            Self::Helm => "helm",
            Self::Dns => "coredns",
            Self::PodNetwork => "pod-network",
            Self::ServiceProxy => "service-proxy",
        }
    }

    fn bit(self) -> u16 {
        1 << (self as u8)
    }
}

impl FromStr for Component {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            // The names in k3s.
            "servicelb" => Ok(Self::LoadBalancer),
            "traefik" => Ok(Self::Ingress),
            "kube-proxy" => Ok(Self::ServiceProxy),
            _ => Self::ALL.into_iter().find(|component| component.name() == text).ok_or_else(|| {
                format!("{text:?} cannot be disabled; the names are {}", Self::ALL.map(Self::name).join(", "))
            }),
        }
    }
}

/// A set of disabled components, written as names with commas between them. The default is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disabled(u16);

impl Disabled {
    /// Whether `component` is disabled.
    pub fn contains(self, component: Component) -> bool {
        self.0 & component.bit() != 0
    }

    /// The union of several sets, such as those of a repeated flag.
    pub fn union(sets: &[Self]) -> Self {
        Self(sets.iter().fold(0, |bits, set| bits | set.0))
    }
}

impl From<Component> for Disabled {
    fn from(component: Component) -> Self {
        Self(component.bit())
    }
}

impl FromStr for Disabled {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut bits = 0;
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            bits |= name.parse::<Component>()?.bit();
        }
        Ok(Self(bits))
    }
}

impl fmt::Display for Disabled {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> =
            Component::ALL.into_iter().filter(|it| self.contains(*it)).map(Component::name).collect();
        formatter.write_str(&names.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_aliases_are_parsed_and_others_are_refused() {
        let disabled: Disabled = "traefik, servicelb,local-storage".parse().unwrap();
        assert_eq!(disabled.to_string(), "load-balancer,ingress,local-storage");
        assert!(disabled.contains(Component::Ingress) && !disabled.contains(Component::Gateway));
        assert_eq!("".parse(), Ok(Disabled::default()));
        assert!(Disabled::union(&[disabled, Component::Gateway.into()]).contains(Component::Gateway));
        let error = "ingress,scheduler".parse::<Disabled>().unwrap_err();
        assert!(error.contains("\"scheduler\"") && error.contains("gateway, network-policy"), "{error}");
    }
}
