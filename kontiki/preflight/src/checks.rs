//! Which checks run for which purpose.

use std::net::TcpListener;

use anyhow::{Context as _, Result};

use crate::{
    clock, disk,
    findings::{Finding, Findings},
    firewalls,
    host::Host,
    kernel, modules,
    plan::Plan,
    ports, restic, system,
};

/// Checks whether this machine can do what `plan` says. The advice on firewalls names `cluster_cidr`, if that is known.
pub fn machine(plan: &Plan, cluster_cidr: Option<&str>) -> Findings {
    let host = Host::this();
    let mut findings = vec![kernel::root(&host)];
    if plan.pods {
        findings.extend(for_pods(&host));
        findings.push(ports::default_route(&host));
        findings.extend(restic::check(&host));
        findings.extend(system::selinux(&host));
    }
    findings.extend(system::openrc(&host, plan));
    findings.extend(plan.address.map(ports::address));
    findings.extend(ports::check(&host, &plan.ports));
    findings.push(clock::check(&host, apimachinery::clock::now()));
    for (index, dir) in plan.dirs.iter().enumerate() {
        findings.extend(disk::check(dir, plan.master && index == 0));
    }
    findings.extend(plan.dirs.last().filter(|_| plan.pods).map(|dir| disk::volumes(dir)));
    findings.extend(firewalls::check(&host, plan, cluster_cidr));
    Findings(findings)
}

/// Loads the kernel modules that pods need. Returns those that are not built in, which must be loaded at every boot.
pub fn load_modules() -> Result<Vec<&'static str>> {
    modules::load(&Host::this())
}

/// Checks what `kontiki up` needs; `pods` says whether the cluster is to run pods.
pub fn check(pods: bool) -> Result<()> {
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
        kernel::user_namespace(host).unwrap_or_else(|| kernel::namespaces(host, &kernel::NAMESPACES)),
        kernel::filesystems(host),
        kernel::cgroups(host),
        modules::check(host),
    ]
}

/// A free port of the loopback interface, kept for the proxy by nothing but its number.
pub fn free_port() -> Result<u16> {
    let listener =
        TcpListener::bind(("127.0.0.1", 0)).context("no port is free on 127.0.0.1: stop the programs that use them")?;
    Ok(listener.local_addr()?.port())
}
