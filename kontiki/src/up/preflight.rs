//! Checks of the machine, shared by `up`, `install` and `doctor`. They change nothing, and every problem names its fix.

mod clock;
mod disk;
mod findings;
mod firewalls;
mod host;
mod kernel;
mod modules;
mod ports;

use std::{
    net::{IpAddr, TcpListener},
    path::PathBuf,
};

use anyhow::{Context as _, Result};

pub(crate) use findings::{Finding, Findings, Level};
use host::Host;
pub(crate) use ports::{Port, master_ports, node_ports};

/// What is to run on this machine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) master: bool,
    pub(crate) pods: bool,
    /// The data directories, the master's first. They need not exist.
    pub(crate) dirs: Vec<PathBuf>,
    pub(crate) ports: Vec<Port>,
    /// An address that must belong to this machine.
    pub(crate) address: Option<IpAddr>,
}

/// Checks whether this machine can do what `plan` says.
pub(crate) fn machine(plan: &Plan) -> Findings {
    let host = Host::this();
    let mut findings = vec![kernel::root(&host)];
    if plan.pods {
        findings.extend(for_pods(&host));
        findings.push(ports::default_route(&host));
    }
    findings.extend(plan.address.map(ports::address));
    findings.extend(ports::check(&host, &plan.ports));
    findings.push(clock::check(&host, api::clock::now()));
    for (index, dir) in plan.dirs.iter().enumerate() {
        findings.extend(disk::check(dir, plan.master && index == 0));
    }
    findings.extend(firewalls::check(&host, plan));
    Findings(findings)
}

/// Loads the kernel modules that pods need. Returns those that are not built in, which must be loaded at every boot.
pub(crate) fn load_modules() -> Result<Vec<&'static str>> {
    modules::load(&Host::this())
}

/// Checks what `kontiki up` needs; `pods` says whether the cluster is to run pods.
pub(crate) fn check(pods: bool) -> Result<()> {
    let host = Host::this();
    Findings(vec![kernel::root(&host), kernel::namespaces(&host, &kernel::NAMESPACES[..1])]).into_result()?;
    if pods {
        Findings(for_pods(&host)).into_result().context("this machine cannot run pods (--workers 0 needs none)")?;
    }
    Ok(())
}

fn for_pods(host: &Host) -> Vec<Finding> {
    vec![
        kernel::version(host),
        kernel::namespaces(host, &kernel::NAMESPACES),
        kernel::filesystems(host),
        kernel::cgroups(host),
        modules::check(host),
    ]
}

/// A free port of the loopback interface, kept for the proxy by nothing but its number.
pub(crate) fn free_port() -> Result<u16> {
    let listener =
        TcpListener::bind(("127.0.0.1", 0)).context("no port is free on 127.0.0.1: stop the programs that use them")?;
    Ok(listener.local_addr()?.port())
}
