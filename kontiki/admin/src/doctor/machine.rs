//! Checks this machine as `kontiki install` does, and then runs a container on it.

use std::path::Path;

use anyhow::Result;
use kontiki_agent::AgentArgs;
use kontiki_config::{Config, Service};
use kontiki_host::networks;
use kontiki_master::ServerArgs;
use kontiki_pki::{
    identity::{Master, Node},
    overlaps::{Ranges, Severity},
};
use kontiki_preflight::{Finding, Findings, Plan};

use super::Role;

/// The flags that the services get from the configuration file.
fn configured() -> Result<(ServerArgs, AgentArgs)> {
    let path = kontiki_host::config_file::path();
    let config = Config::read(&path)?.map_or_default(|(_, config)| config);
    Ok((config.args_of(Service::Server)?, config.args_of(Service::Agent)?))
}

/// Whether a node was created in `dir`, or else in the configured directory.
pub(super) fn has_agent(dir: Option<&Path>) -> bool {
    let dir = dir.map(Path::to_owned).or_else(|| Some(configured().ok()?.1.dir));
    dir.is_some_and(|dir| matches!(Node::load(&dir), Ok(Some(_))))
}

/// `dir` is the master's directory, or with [`Role::Agent`] the agent's.
pub(super) async fn check(role: Role, dir: Option<&Path>) -> Findings {
    let (mut server, mut agent) = match configured() {
        Ok(both) => both,
        Err(error) => {
            let fix = "run this with `sudo`, or correct the file";
            return Findings(vec![Finding::failed("config", format!("{error:#}"), fix)]);
        }
    };
    if let Some(dir) = dir {
        dir.clone_into(if role == Role::Agent { &mut agent.dir } else { &mut server.dir });
    }
    let mut plan = Plan { master: role != Role::Agent, pods: role != Role::ServerOnly, ..Plan::default() };
    let has_pod_network = !agent.disabled().contains(client::built_in::Component::PodNetwork);
    let mut ranges = None;
    let mut of_ranges = Vec::new();
    if plan.master {
        let master = Master::load(&server.dir).ok().flatten();
        let flags = &server.master;
        match &master {
            Some(master) => ranges = Some(Ranges::of(&master.settings)),
            None => match kontiki_master::choose_ranges(&server).await {
                Ok(choice) => {
                    ranges = Some(choice.ranges);
                    of_ranges.extend(choice.notice.map(|notice| Finding::ok("ranges", notice)));
                }
                Err(error) => of_ranges.push(Finding::failed("ranges", format!("{error:#}"), "correct the setting")),
            },
        }
        let ports = master.as_ref().map_or_else(|| flags.ports(), |master| master.ports);
        let api = (!server.tie_breaker).then_some(ports.api);
        plan.ports = kontiki_preflight::master_ports(api, ports.client, ports.peer);
        plan.address = flags.advertise_address.or(master.map(|master| master.address));
        plan.dirs.push(server.dir);
    }
    if plan.pods {
        let node = Node::load(&agent.dir).ok().flatten();
        if let Some(node) = node.as_ref().filter(|_| !plan.master) {
            ranges = kontiki_agent::cluster_ranges(&agent.dir, node).await;
        }
        plan.ports.extend(kontiki_preflight::node_ports(has_pod_network));
        plan.address = plan.address.or(agent.node_address.first().copied()).or(node.map(|node| node.address));
        plan.dirs.push(agent.dir.clone());
    }
    let mut findings = kontiki_preflight::machine(&plan, ranges.as_ref().map(|ranges| ranges.pods.as_str()));
    if plan.pods {
        let finding = match findings.failed() {
            true => Finding::skipped("container", "a test container is run once the failures are fixed"),
            false => container(&agent.dir).await,
        };
        findings.0.push(finding);
    }
    findings.0.extend(of_ranges);
    if let Some(ranges) = &ranges {
        findings.0.extend(overlaps(ranges, has_pod_network).await);
    }
    findings
}

async fn overlaps(ranges: &Ranges, has_pod_network: bool) -> Vec<Finding> {
    let mut overlaps = match networks::read().await {
        Ok(networks) => ranges.overlaps(&networks),
        Err(error) => return vec![Finding::skipped("ranges", format!("{error:#}"))],
    };
    // Without the built-in network, a plugin's links are the cluster's own.
    overlaps.retain(|overlap| has_pod_network || overlap.severity != Severity::Plugin);
    if overlaps.is_empty() {
        let Ranges { pods, services } = ranges;
        return vec![Finding::ok("ranges", format!("no network of this machine overlaps {pods} or {services}"))];
    }

    let findings = overlaps.iter().map(|overlap| match overlap.severity {
        Severity::Harmful => Finding::failed("ranges", overlap.to_string(), overlap.fix()),
        Severity::Broad | Severity::Plugin => Finding::warning("ranges", overlap.to_string(), overlap.fix()),
    });
    findings.collect()
}

/// Runs the agent's self-test on the disk that holds `dir`, or would hold it.
async fn container(dir: &Path) -> Finding {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let name = format!("kontiki-doctor-{:08x}", rand::random::<u32>());
    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(&dir);
    match node_agent_runtime::self_test::test_runtime(&existing.join(&name), &name).await {
        Ok(()) => Finding::ok("container", "a test container ran"),
        Err(why) => {
            let fix = "fix the warnings above, and look in `dmesg` for the reason; a container must be privileged";
            Finding::failed("container", why, fix)
        }
    }
}
