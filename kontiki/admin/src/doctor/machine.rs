//! Checks this machine as `kontiki install` does, and then runs a container on it.

use std::path::{Path, PathBuf};

use anyhow::Result;
use kontiki_agent::AgentArgs;
use kontiki_config::{Config, Service};
use kontiki_host::flags;
use kontiki_master::ServerArgs;
use kontiki_pki::identity::{Master, Node};
use kontiki_preflight::{Finding, Findings, Plan};

use super::Role;

/// The flags that the services get from the configuration file.
fn configured() -> Result<(ServerArgs, AgentArgs)> {
    let path = std::env::var_os(flags::CONFIG_VARIABLE).map_or_else(|| kontiki_config::PATH.into(), PathBuf::from);
    let config = Config::read(&path)?.map(|(_, config)| config).unwrap_or_default();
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
    if plan.master {
        let (master, flags) = (Master::load(&server.dir).ok().flatten(), &server.master);
        plan.ports = match &master {
            Some(Master { ports, .. }) => kontiki_preflight::master_ports(ports.api, ports.client, ports.peer),
            None => kontiki_preflight::master_ports(flags.api_port, flags.client_port, flags.peer_port),
        };
        plan.address = flags.advertise_address.or(master.map(|master| master.address));
        plan.dirs.push(server.dir);
    }
    if plan.pods {
        let node = Node::load(&agent.dir).ok().flatten();
        let has_pod_network = !agent.disabled().contains(client::built_in::Component::PodNetwork);
        plan.ports.extend(kontiki_preflight::node_ports_with(has_pod_network));
        plan.address = plan.address.or(agent.node_address.first().copied()).or(node.map(|node| node.address));
        plan.dirs.push(agent.dir.clone());
    }
    let mut findings = kontiki_preflight::machine(&plan);
    if plan.pods {
        let finding = match findings.failed() {
            true => Finding::skipped("container", "a test container is run once the failures are fixed"),
            false => container(&agent.dir).await,
        };
        findings.0.push(finding);
    }
    findings
}

/// Runs the agent's self-test on the disk that holds `dir`, or would hold it.
async fn container(dir: &Path) -> Finding {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let name = format!("kontiki-doctor-{:08x}", rand::random::<u32>());
    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(&dir);
    match node_agent::test_runtime(&existing.join(&name), &name).await {
        Ok(()) => Finding::ok("container", "a test container ran"),
        Err(why) => {
            let fix = "fix the warnings above, and look in `dmesg` for the reason; a container must be privileged";
            Finding::failed("container", why, fix)
        }
    }
}
