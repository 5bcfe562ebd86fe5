//! The faults of `--faults applications`: every master is killed, and then something on a worker fails as well.

use client::built_in::Component;
use kontiki_access::cluster::Cluster;
use kontiki_local_cluster::up::Settings;

use super::{Action, Fault, Target, fault, traffic::NO_POOL};

/// The name that selects all of them.
pub(crate) const GROUP: &str = "applications";

/// What fails on a worker while no master runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Second {
    /// The containers of the web server and the database get SIGKILL.
    Container,
    /// The Ingress proxy gets SIGKILL.
    Proxy,
    /// The node's DNS server gets SIGKILL.
    Dns,
    /// The agent gets SIGKILL, and is started again.
    AgentKill,
    /// The agent gets SIGSTOP, then SIGCONT.
    AgentPause,
    /// The worker loses power, and boots.
    Reboot,
    /// The same, but it loses power first, and a StatefulSet's pod is replaced elsewhere before the masters are killed.
    Replaced,
}

impl Second {
    pub(crate) fn cuts_power(self) -> bool {
        matches!(self, Self::Reboot | Self::Replaced)
    }
}

const fn pair(name: &'static str, about: &'static str, second: Second, lasts_ms: u64) -> Fault {
    fault(name, about, Target::Masters, Action::NoQuorum(second), lasts_ms)
}

#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    pair("no-quorum-agent-kill", "without masters, kill -9 the agent that holds the LoadBalancer's address, and restart it", Second::AgentKill, 2000),
    pair("no-quorum-agent-pause", "without masters, pause the agent that holds the Ingress' address (SIGSTOP)", Second::AgentPause, 2000),
    pair("no-quorum-container", "without masters, kill -9 two containers that have variables from a Secret and a ConfigMap", Second::Container, 1000),
    pair("no-quorum-dns", "without masters, kill -9 the DNS server of a worker", Second::Dns, 1000),
    pair("no-quorum-proxy", "without masters, kill -9 the Ingress proxy on the worker that holds its address", Second::Proxy, 1000),
    pair("no-quorum-reboot", "without masters, reboot the worker that holds the Ingress' address", Second::Reboot, 2000),
    pair("no-quorum-replaced", "without masters, boot a worker whose StatefulSet pod was replaced while it was off", Second::Replaced, 2000),
];

impl Fault {
    /// What it does beside killing the masters, if it is one of these.
    pub(crate) fn second(&self) -> Option<Second> {
        if let Action::NoQuorum(second) = self.action { Some(second) } else { None }
    }
}

/// What the settings of `kontiki up` have turned off that the applications need.
pub(super) fn lacks(cluster: &Cluster) -> Option<String> {
    let settings = Settings::load(&cluster.dir).ok()?;
    if settings.disables(Component::LoadBalancer) || settings.load_balancer_pool.as_deref() == Some("") {
        return Some(NO_POOL.to_owned());
    }
    let needed = [(Component::Ingress, "ingress"), (Component::LocalStorage, "local-storage")];
    let (_, name) = needed.into_iter().find(|(component, _)| settings.disables(*component))?;
    Some(format!("the cluster has --disable={name}"))
}
