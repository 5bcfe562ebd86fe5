//! Finds firewalls and Docker, and names the rules that Kontiki needs from them.

use std::fs;

use kontiki_api::node_network::DEFAULT_PORT;

use crate::{
    findings::{Finding, Level},
    host::Host,
    plan::Plan,
    ports::Port,
};

mod final_rule;

/// The default cluster CIDR, for a machine that does not know its cluster's.
const DEFAULT_PODS: &str = "10.244.0.0/16";

pub(crate) fn check(host: &Host, plan: &Plan, cluster_cidr: Option<&str>) -> Vec<Finding> {
    // The IPv4 range of the pods, on a machine that runs any.
    let known = cluster_cidr.and_then(|list| list.split(',').map(str::trim).find(|range| range.contains('.')));
    let pods = plan.pods.then_some(known.unwrap_or(DEFAULT_PODS));

    let processes = host.processes();
    // A program in a container does not filter this machine's packets.
    let namespace = |process: &str| fs::read_link(host.path(&format!("/proc/{process}/ns/net"))).ok();
    let is_here = |id: &u32| namespace(&id.to_string()).is_none_or(|other| Some(other) == namespace("self"));
    let runs = |program: &str| processes.iter().any(|(id, name)| name == program && is_here(id));
    let ports: Vec<Port> = plan.ports.iter().copied().filter(Port::is_remote).collect();
    let mut findings = vec![if runs("firewalld") {
        firewalld(host, &ports, pods)
    } else if host.read("/etc/ufw/ufw.conf").lines().any(|line| line.trim() == "ENABLED=yes") {
        ufw(host, &ports, pods)
    } else {
        policies(host, &ports, pods)
    }];
    let refusals = [final_rule::check(host, &ports, pods), final_rule::check_ipv6(host, &ports, plan)];
    for refusal in refusals.into_iter().flatten() {
        findings.retain(|finding| finding.status != Level::Ok);
        findings.push(refusal);
    }
    if plan.pods && runs("dockerd") {
        findings.push(Finding::ok("docker", "Docker runs; the agent exempts pods from its FORWARD policy"));
    }
    findings
}

/// A warning and not a failure, because a broader rule than those that are looked for may admit the traffic.
fn missing(firewall: &str, commands: &[String]) -> Finding {
    if commands.is_empty() {
        return Finding::ok("firewall", format!("{firewall} is active and has the rules that Kontiki needs"));
    }
    let message = format!("{firewall} is active and may block Kontiki's traffic");
    Finding::warning("firewall", message, format!("run `{}`", commands.join(" && ")))
}

/// WireGuard's ports. A cluster may never use them, so they are advice and no finding by themselves.
fn wireguard_ports() -> String {
    format!("{DEFAULT_PORT}-{}/udp", DEFAULT_PORT + 1)
}

/// The agent adds the rules for pods and for its UDP ports to iptables. They come too late if ufw rejects by default, which it does
/// with a final rule.
fn ufw(host: &Host, ports: &[Port], pods: Option<&str>) -> Finding {
    // After the prefix: action, protocol, destination ports, destination, source ports, source, direction.
    let file = host.read("/etc/ufw/user.rules");
    let rules = file.lines().filter_map(|line| line.strip_prefix("### tuple ### allow "));
    let rules: Vec<Vec<&str>> = rules.map(|rule| rule.split(' ').collect()).collect();
    let allows = |port: &Port| {
        rules.iter().any(|rule| {
            let mut numbers = rule.get(1).into_iter().flat_map(|list| list.split(','));
            ["any", port.protocol].contains(&rule[0]) && numbers.any(|it| it.parse() == Ok(port.number))
        })
    };
    let defaults = host.read("/etc/default/ufw");
    let rejects = |chain: &str| defaults.lines().any(|line| line == format!("DEFAULT_{chain}_POLICY=\"REJECT\""));
    let closed = ports.iter().filter(|port| (port.protocol == "tcp" || rejects("INPUT")) && !allows(port));
    let mut commands: Vec<String> = closed.map(|port| format!("ufw allow {port}")).collect();
    let Some(pods) = pods else { return missing("ufw", &commands) };
    for (chain, command, tuple) in [
        ("INPUT", "allow from", format!(" allow any any 0.0.0.0/0 any {pods} ")),
        ("FORWARD", "route allow from", format!(" route:allow any any 0.0.0.0/0 any {pods} ")),
        ("FORWARD", "route allow to", format!(" route:allow any any {pods} any 0.0.0.0/0 ")),
    ] {
        commands.extend((rejects(chain) && !file.contains(&tuple)).then(|| format!("ufw {command} {pods}")));
    }
    missing("ufw", &commands)
}

fn firewalld(host: &Host, ports: &[Port], pods: Option<&str>) -> Finding {
    let has = |arguments: &[&str]| (host.run)("firewall-cmd", arguments).is_ok();
    let closed = ports.iter().filter(|port| !has(&[&format!("--query-port={port}")]));
    let options: Vec<String> = closed.map(|port| format!("--add-port={port}")).collect();
    let mut commands = Vec::new();
    if !options.is_empty() {
        commands.push(format!("firewall-cmd --permanent {}", options.join(" ")));
    }
    if let Some(pods) = pods
        && !has(&["--zone=trusted", &format!("--query-source={pods}")])
    {
        commands.push(format!("firewall-cmd --permanent --zone=trusted --add-source={pods}"));
    }
    if !commands.is_empty() {
        commands.push("firewall-cmd --reload".to_owned());
    }
    let (mut finding, wireguard) = (missing("firewalld", &commands), wireguard_ports());
    if pods.is_some() && !has(&[&format!("--query-port={wireguard}")]) {
        let advice = format!("; for encryption or nodes behind NAT, also add the ports {wireguard}");
        finding.fix.as_mut().unwrap_or(&mut finding.message).push_str(&advice);
    }
    finding
}

/// iptables-legacy would load its modules and create the table if it were asked without one.
fn iptables_programs(host: &Host) -> Vec<&'static str> {
    let legacy = host.read("/proc/net/ip_tables_names").contains("filter").then_some("iptables-legacy");
    std::iter::once("iptables-nft").chain(legacy).collect()
}

/// Looks for base chains that drop by default. The agent itself adds the rules for pods and VXLAN to iptables' chains.
fn policies(host: &Host, ports: &[Port], pods: Option<&str>) -> Finding {
    if !host.is_root {
        return Finding::skipped("firewall", "only root can read the packet filter's rules");
    }
    let chains = (host.run)("nft", &["list", "chains"]).unwrap_or_default();
    let (mut chain, mut input, mut forward) = ("", false, false);
    for line in chains.lines().map(str::trim) {
        chain = line.strip_prefix("chain ").unwrap_or(chain);
        input |= line.contains("hook input") && line.contains("policy drop") && !chain.starts_with("INPUT");
        forward |= line.contains("hook forward") && line.contains("policy drop") && !chain.starts_with("FORWARD");
    }
    let drops = |program| (host.run)(program, &["-S", "INPUT"]).is_ok_and(|it| it.contains("-P INPUT DROP"));
    let iptables = iptables_programs(host).into_iter().any(drops);
    let mut needs = Vec::new();
    if input || iptables {
        let ports: Vec<String> = ports.iter().filter(|it| input || it.protocol == "tcp").map(Port::to_string).collect();
        needs.push(format!("the input chain accepts {} from the cluster's machines", ports.join(", ")));
        if input && let Some(pods) = pods {
            needs.push(format!("it accepts {} too, for encryption or nodes behind NAT", wireguard_ports()));
            needs.push(format!("the input chain accepts packets from {pods}"));
        }
    }
    needs.extend(pods.filter(|_| forward).map(|pods| format!("the forward chain accepts packets from and to {pods}")));
    if needs.is_empty() {
        return Finding::ok("firewall", "found no firewall that drops Kontiki's traffic by default");
    }
    Finding::warning("firewall", "the packet filter drops by default", format!("make sure that {}", needs.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        host::fake,
        ports::{master_ports, node_ports},
    };

    fn plan() -> Plan {
        Plan { pods: true, ports: [master_ports(Some(6443), 2379, 2380), node_ports(true)].concat(), ..Plan::default() }
    }

    #[test]
    fn ufw_is_told_only_the_missing_rules() {
        let of = |enabled: &str, rules: &str| {
            let (host, _dir) = fake(&[("/etc/ufw/ufw.conf", enabled), ("/etc/ufw/user.rules", rules)]);
            check(&host, &plan(), None).remove(0)
        };
        let some = "### tuple ### allow tcp 2379,2380 0.0.0.0/0 any 0.0.0.0/0 in\n";
        of("ENABLED=no\n", "").assert(Level::Ok, &["no firewall"]);
        of("ENABLED=yes\n", some).assert(Level::Warning, &["`ufw allow 6443/tcp && ufw allow 10250/tcp`"]);
        let rest = "### tuple ### allow any 6443,10250 0.0.0.0/0 any 10.0.0.0/24 in\n";
        of("ENABLED=yes\n", &[some, rest].concat()).assert(Level::Ok, &["ufw"]);
    }

    #[test]
    fn ufw_needs_rules_for_pods_if_it_rejects_by_default() {
        let defaults = ("/etc/default/ufw", "DEFAULT_INPUT_POLICY=\"REJECT\"\nDEFAULT_FORWARD_POLICY=\"REJECT\"\n");
        let rules = ("/etc/ufw/user.rules", "### tuple ### route:allow any any 0.0.0.0/0 any 10.244.0.0/16 in\n");
        let (host, _dir) = fake(&[("/etc/ufw/ufw.conf", "ENABLED=yes\n"), defaults, rules]);
        let end = "ufw allow 8472/udp && ufw allow from 10.244.0.0/16 && ufw route allow to 10.244.0.0/16`";
        check(&host, &plan(), None)[0].assert(Level::Warning, &[end]);
    }

    #[test]
    fn the_advice_names_the_clusters_own_range() {
        let (mut host, _dir) = fake(&[("/proc/9/comm", "firewalld\n")]);
        host.run = |_, arguments| if arguments[0] == "-S" { Ok("-A INPUT -j DROP".into()) } else { Err("no".into()) };
        let findings = check(&host, &plan(), Some("fd42::/56, 10.208.0.0/16"));
        findings[0].assert(Level::Warning, &["--add-source=10.208.0.0/16 "]);
        findings[1].assert(Level::Warning, &["-s 10.208.0.0/16 "]);
    }

    #[test]
    fn firewalld_is_asked_for_each_rule() {
        let (mut host, _dir) = fake(&[("/proc/9/comm", "firewalld\n"), ("/proc/10/comm", "dockerd\n")]);
        host.run = |_, arguments| if arguments[0].ends_with("/tcp") { Ok("yes".into()) } else { Err("no".into()) };
        let findings = check(&host, &plan(), None);
        findings[0].assert(Level::Warning, &["--permanent --add-port=8472/udp &&", "--add-source=", "--reload"]);
        findings[0].assert(Level::Warning, &["also add the ports 51830-51831/udp"]);
        findings[1].assert(Level::Ok, &["Docker"]);
        host.run = |_, arguments| if arguments[0].contains("51830") { Err("no".into()) } else { Ok("yes".into()) };
        check(&host, &plan(), None)[0].assert(Level::Ok, &["51830-51831/udp"]);
        host.run = |_, _| Ok("yes".into());
        check(&host, &plan(), None)[0].assert(Level::Ok, &["firewalld"]);
    }

    #[test]
    fn a_firewall_in_another_network_namespace_does_not_count() {
        let (host, _dir) = fake(&[("/proc/9/comm", "firewalld\n"), ("/proc/9/ns/pid", "")]);
        std::os::unix::fs::symlink("net:[7]", host.path("/proc/9/ns/net")).unwrap();
        check(&host, &plan(), None)[0].assert(Level::Ok, &["no firewall"]);
    }

    #[test]
    fn a_dropping_policy_is_found_unless_the_agent_handles_it() {
        let (mut host, _dir) = fake(&[]);
        host.run = |_, _| Ok("chain FORWARD {\ntype filter hook forward priority filter; policy drop;\n".into());
        check(&host, &plan(), None)[0].assert(Level::Ok, &[]);
        host.run = |_, _| Ok("chain forward {\ntype filter hook forward priority filter; policy drop;\n".into());
        check(&host, &plan(), None)[0].assert(Level::Warning, &["forward chain accepts"]);
        host.run = |_, _| Ok("chain input {\ntype filter hook input priority filter; policy drop;\n".into());
        check(&host, &plan(), None)[0].assert(Level::Warning, &["8472/udp", "51830-51831/udp"]);
        host.run = |_, _| Ok("-P INPUT DROP\n".into());
        check(&host, &plan(), None)[0].assert(Level::Warning, &["input chain accepts 6443/tcp"]);
    }
}
