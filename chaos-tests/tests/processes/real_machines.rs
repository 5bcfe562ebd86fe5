//! The commands of docs/how-to/real-machines.md, taken from the page, on machines with a router between them.

use std::{collections::BTreeSet, process::Command};

use chaos_tests::{cluster::TIMEOUT, command::run, offline::close_network};
use testing::eventually_blocking;

use crate::{hosts::Host, program};

mod networks;

const PAGE: &str = include_str!("../../../docs/how-to/real-machines.md");
const JOIN: &str = "--join https://10.0.0.1:6443";
/// Unmounts every cgroup hierarchy: those below the machine's /sys, its source, and the real /sys that it covers.
const HIDE_CGROUPS: &str = "umount --lazy /sys; umount --lazy /sys/fs/cgroup ${PATH%%/bin:*}/sys";

/// `m1` and `m2` share a network, `m3` and `w1` another, and the laptop has a third.
struct Site {
    hosts: Vec<Host>,
    /// The page's placeholders, with the tokens that the first master printed.
    tokens: Vec<(&'static str, String)>,
}

impl Site {
    fn host(&self, name: &str) -> &Host {
        self.hosts.iter().find(|host| host.name == name).unwrap_or_else(|| panic!("the page names a machine {name}"))
    }

    fn with_tokens(&self, line: &str) -> String {
        self.tokens.iter().fold(line.to_owned(), |line, (placeholder, token)| line.replace(placeholder, token))
    }

    /// Runs a section's commands, in one shell while the prompt stays the same, and returns their output.
    fn follow(&self, heading: &str) -> String {
        let commands = commands(heading);
        let shells = commands.chunk_by(|one, next| one.0 == next.0).map(|lines| {
            let script: Vec<String> = lines.iter().map(|(_, line)| self.with_tokens(line)).collect();
            self.host(lines[0].0).ok(&script.join("\n"))
        });
        shells.collect()
    }

    /// On the laptop.
    #[track_caller]
    fn kubectl(&self, arguments: &str) -> String {
        self.host("laptop").ok(&format!("kubectl --kubeconfig admin.yaml {arguments}"))
    }

    fn node_field(&self, node: &str, path: &str) -> String {
        self.kubectl(&format!("get node {node} -o 'jsonpath={{{path}}}'"))
    }
}

/// The machines and command lines below a heading of the page.
fn commands(heading: &str) -> Vec<(&'static str, &'static str)> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).expect("the page has the heading");
    let found: Vec<_> = section.lines().filter_map(|line| line.split_once("$ ")).collect();
    assert!(!found.is_empty(), "{heading}");
    found
}

#[test]
fn the_how_to_builds_a_cluster_across_a_router_and_removes_it() {
    close_network();
    let machines = [("m1", 0, 1), ("m2", 0, 2), ("m3", 1, 3), ("w1", 1, 11), ("laptop", 2, 1)];
    let hosts = machines.into_iter().map(|(name, network, number)| Host::boot(name, network, number)).collect();
    let mut site = Site { hosts, tokens: Vec::new() };
    let before: Vec<String> = site.hosts.iter().map(Host::state).collect();

    let printed = site.follow("Create the cluster");
    assert!(printed.contains("this is a quick build"), "{printed}");
    let tokens = printed.split_whitespace().filter(|word| word.starts_with("kontiki1.")).map(str::to_owned);
    site.tokens = ["MASTER_TOKEN", "NODE_TOKEN"].into_iter().zip(tokens).collect();
    for (_, line) in commands("Add machines").into_iter().filter(|(_, line)| line.contains(JOIN)) {
        assert!(printed.contains(&site.with_tokens(line)), "{line} is not in:\n{printed}");
    }
    mistakes_install_nothing(&site);
    site.host("w1").ok("mkdir /etc/kontiki; echo 'node-taint: [slow=yes:PreferNoSchedule]' > /etc/kontiki/config.yaml");
    let nodes = site.follow("Add machines");
    assert!(nodes.contains("control-plane"), "{nodes}");
    assert!(site.host("w1").state().contains("/sys/fs/cgroup/"), "a cgroup that is left behind would not be seen");
    for host in ["m2", "w1"].map(|name| site.host(name)) {
        let found =
            host.run("grep -rlas 'kontiki1[.][-_[:alnum:]]' /etc/kontiki /var/log /proc/[0-9]*/{cmdline,environ}");
        assert_eq!(found.out, "", "a token is left on {}", host.name);
    }

    site.follow("Use kubectl");
    site.host("laptop")
        .ok(&format!("umask 077; cat > admin.yaml <<'END'\n{}\nEND", site.host("m1").ok("cat admin.yaml")));
    assert!(site.follow("Run a Deployment").contains("pod: web-"));
    pods_answer_across_the_router(&site);
    kubectl_survives_each_master(&site);
    settings_change_and_pods_stay(&site);
    machines_are_removed(&site, &before);
}

fn mistakes_install_nothing(site: &Site) {
    let (host, before) = (site.host("w1"), site.host("w1").state());
    let agent = format!("kontiki install agent {JOIN} --token NODE_TOKEN");
    for (line, fix) in [
        (format!("{agent}x"), "kontiki token create"),
        (format!("kontiki install server {JOIN} --token NODE_TOKEN"), "is for a node"),
        (agent.replace("NODE_TOKEN", "kontiki1.other.cluster.token"), "that the token is from this cluster"),
        (agent.replace(":6443", ":2379"), "the port (6443 by default)"),
        (agent.replace("10.0.0.1", "10.0.0.2"), "check the address"),
        (agent.replace("https://", ""), "https://<master>:6443"),
        (format!("{agent} --node-address 10.0.9.9"), "ip address"),
        (format!("{agent} --node-label node-role.kubernetes.io/worker="), "kubectl label"),
        ("kontiki install server".to_owned(), "--init"),
        (format!("unshare --mount sh -c '{HIDE_CGROUPS}; {agent}'"), "cgroup"),
    ] {
        let said = host.run(&site.with_tokens(&line));
        assert!(!said.success && said.err.contains(fix), "{line}:\n{}", said.all());
        assert_eq!((host.files(), host.state()), (String::new(), before.clone()), "after {line}");
    }
    host.ok("mkdir /etc/kontiki; echo 'max-pod: 5' > /etc/kontiki/config.yaml");
    for line in [agent.as_str(), "kontiki agent"] {
        let said = host.run(&site.with_tokens(line));
        assert!(!said.success && said.err.contains("did you mean \"max-pods\"?"), "{line}:\n{}", said.all());
    }
    host.ok("rm -r /etc/kontiki; mkdir -p /var/lib/kontiki/server/data");
    let said = host.run("kontiki install server --init");
    assert!(!said.success && said.err.contains("mount it at /var/lib/kontiki/server itself"), "{}", said.all());
    host.ok("cd /var/lib; rmdir -p kontiki/server/data");
}

/// The node port of `m1` leads to every pod, and some are on the other network.
fn pods_answer_across_the_router(site: &Site) {
    let placed = site.kubectl("get pods -o 'jsonpath={range .items[*]}{.metadata.name} {.spec.nodeName} {end}'");
    assert!(placed.contains(" m3 ") || placed.contains(" w1 "), "{placed}");
    let node = placed.split_whitespace().nth(1).expect("a node");
    site.host(node)
        .ok("cat /var/log/containers/web-*_default_*.log; ls /var/lib/kubelet/pods/*/volumes/*projected/*/token");
    let mut silent: BTreeSet<&str> = placed.split_whitespace().step_by(2).collect();
    eventually_blocking(TIMEOUT, || {
        let said = site.host("laptop").run("curl --silent --max-time 2 http://10.0.0.1:30080");
        silent.retain(|pod| !said.out.contains(pod));
        if silent.is_empty() { Ok(()) } else { Err(format!("{silent:?} of {placed} do not respond")) }
    });
}

fn kubectl_survives_each_master(site: &Site) {
    eventually_blocking(TIMEOUT, || {
        let members = site.host("m1").ok("kontiki store status");
        if members.matches("follower").count() == 2 { Ok(()) } else { Err(members) }
    });
    for name in ["m1", "m2", "m3"] {
        let host = site.host(name);
        let agent = host.pid("agent");
        host.ok(&format!("kill -KILL {}", host.pid("server")));
        // The first request may still reach the dying process.
        let create = format!("kubectl --kubeconfig admin.yaml create configmap without-{name}");
        eventually_blocking(TIMEOUT, || {
            let said = site.host("laptop").run(&create);
            if said.success || said.err.contains("already exists") { Ok(()) } else { Err(said.all()) }
        });
        // The line that created the cluster is harmless too.
        host.ok(if name == "m1" { "kontiki install server --init" } else { "kontiki install server" });
        assert_eq!(host.pid("agent"), agent, "the agent of {name} was restarted");
    }
    assert_eq!(site.kubectl("get configmaps -o name").matches("without-").count(), 3);
}

fn settings_change_and_pods_stay(site: &Site) {
    let containers = || site.kubectl("get pods -o 'jsonpath={.items[*].status.containerStatuses[*].containerID}'");
    let before = containers();
    site.follow("Change settings");
    site.host("m2").ok("kubectl --tls-server-name api.example.com get --raw /readyz");
    eventually_blocking(TIMEOUT, || {
        let found = [site.node_field("m2", ".metadata.labels.disk"), site.node_field("w1", ".status.capacity.pods")];
        if found == ["ssd", "50"] { Ok(()) } else { Err(found.join(", ")) }
    });
    assert!(site.node_field("w1", ".spec.taints").contains("slow"));
    assert_eq!(containers(), before);
}

fn machines_are_removed(site: &Site, before: &[String]) {
    // So `m3` leaves through the others, and `m2` by itself.
    site.host("m3").ok("kontiki uninstall");
    site.follow("Remove a machine");
    let w1 = site.host("w1");
    assert!(w1.files().contains("/var/lib/kontiki/agent") && w1.files().contains("config.yaml"));
    w1.ok("kontiki uninstall --purge");
    assert!(!site.host("m1").ok("kontiki store status").contains(" m3 "));
    assert_eq!(site.kubectl("get nodes -o name"), "node/m1\nnode/m2\nnode/w1\n");
    for name in ["m2", "m1", "m1"] {
        let said = site.host(name).ok("kontiki uninstall --purge");
        assert!(!said.contains("warning"), "{said}");
        assert_eq!(said.contains("has left its cluster"), name == "m2", "{said}");
        assert_eq!(
            site.host(name).var_lib().join("kontiki-keys").exists(),
            name == "m1",
            "the last master keeps the keys"
        );
    }
    for (host, before) in site.hosts.iter().zip(before).filter(|(host, _)| host.name != "laptop") {
        assert_eq!((host.files(), &host.state()), (String::new(), before), "{}", host.name);
    }
}

#[test]
fn a_failed_up_keeps_its_logs() {
    close_network();
    let parent = tempfile::tempdir().expect("a directory");
    let mut up = Command::new(program());
    up.args(["up", "--single", "--offline", "--agent-arg=--eviction-hard=nonsense", "--dir"]);
    let said = run(up.arg(parent.path().join("cluster")));
    let kept = said.err.lines().find_map(|line| line.strip_prefix("The logs are kept in "));
    let kept = kept.unwrap_or_else(|| panic!("{}", said.all()));
    let log = std::fs::read_to_string(format!("{kept}/m1-agent.log")).expect("the agent's log");
    assert!(!said.success && log.contains("nonsense") && !parent.path().join("cluster").exists(), "{log}");
}
