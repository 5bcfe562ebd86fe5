//! Services of type LoadBalancer, reached from this machine: the example of the docs, failover, and the nodes' own addresses.

use std::{
    collections::BTreeSet,
    io::{self, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    process::Command,
    time::Duration,
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::{run, succeed},
};
use nix::sys::signal::Signal;
use testing::eventually_blocking;

use crate::program;

const PAGE: &str = include_str!("../../../docs/how-to/load-balancer.md");
const INGRESS_PAGE: &str = include_str!("../../../docs/how-to/ingress.md");
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);

#[test]
fn a_load_balancer_is_reached_from_outside_and_moves_without_the_masters() {
    let not_ready = "--server-arg=--default-not-ready-toleration-seconds=40";
    let unreachable = "--server-arg=--default-unreachable-toleration-seconds=50";
    let cluster = Cluster::up(program(), &["--masters", "1", "--dual-stack", not_ready, unreachable]);
    let kubectl = cluster.kubectl("kubectl");
    follow(&cluster, PAGE, "pod: web-");
    assert_eq!(kubectl.read("get pods -o jsonpath={.items[0].spec.tolerations[*].tolerationSeconds}"), "40 50");
    let web = addresses(&kubectl, "web")[0];
    an_ingress_starts_the_proxy(&cluster, &kubectl);
    shares_its_address(&kubectl, web);
    takes_a_requested_address_and_keeps_the_clients(&kubectl, web);
    survives_its_holder(&cluster, &kubectl, web);
    shows(&kubectl, "get deployments -n kube-system -l kontiki.io/proxy -o jsonpath=({.items[*].kind})", "()");
    uses_the_nodes_addresses_without_a_pool(&cluster, &kubectl);

    cluster.kontiki("up", &["--disable=servicelb"]);
    shows(&kubectl, "get service web -o jsonpath=({.status.loadBalancer.ingress}{.status.conditions})", "()");
}

/// Runs the commands of a page's first transcript. Those from `ADDRESS=` on are repeated until they print `expected`.
fn follow(cluster: &Cluster, page: &str, expected: &str) {
    let block = page.split("```").find_map(|block| block.strip_prefix("console\n")).expect("the page has an example");
    let commands = Vec::from_iter(block.lines().filter_map(|line| line.strip_prefix("$ "))).join("\n");
    let (setup, request) = commands.split_at(commands.find("ADDRESS=").expect("the example looks up an address"));
    let shell = |script: &str| {
        let mut command = Command::new("timeout");
        command.args(["60", "sh", "-ec", script]).env("no_proxy", "*");
        command.env("KUBECONFIG", cluster.dir().join("kubeconfig")).env("HOME", cluster.dir().join("home"));
        command
    };
    succeed(&mut shell(setup));
    eventually_blocking(TIMEOUT, || {
        let said = run(&mut shell(request));
        if said.out.contains(expected) { Ok(()) } else { Err(said.all()) }
    });
}

/// The proxy goes some seconds after the Ingress, while the test goes on.
fn an_ingress_starts_the_proxy(cluster: &Cluster, kubectl: &Kubectl) {
    follow(cluster, INGRESS_PAGE, "pod: hello-");
    let nodes = "get pods -n kube-system -l kontiki.io/proxy -o jsonpath={.items[*].spec.nodeName}";
    shows(kubectl, nodes, "w1");
    shows(kubectl, nodes, "w2");
    kubectl.ok("delete ingress,service,deployment hello");
}

fn shares_its_address(kubectl: &Kubectl, web: IpAddr) {
    kubectl.ok(&format!(
        "expose deployment web --name=more --type=LoadBalancer --port=81 --target-port=8080 --load-balancer-ip={web}"
    ));
    kubectl.ok("annotate service web more metallb.io/allow-shared-ip=web");
    serves(web, 81, "pod: web-");
    kubectl.ok("delete service more");
    fails(web, 81, io::ErrorKind::ConnectionRefused);
    serves(web, 80, "pod: web-");
}

fn get(address: IpAddr, port: u16) -> io::Result<String> {
    let mut connection = TcpStream::connect_timeout(&SocketAddr::new(address, port), REQUEST_TIMEOUT)?;
    connection.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    connection.write_all(b"GET / HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response)
}

/// Waits until many responses in a row contain `expected`.
#[track_caller]
fn serves(address: IpAddr, port: u16, expected: &str) {
    eventually_blocking(TIMEOUT, || {
        (0..20).try_for_each(|_| match get(address, port) {
            Ok(response) if response.contains(expected) => Ok(()),
            other => Err(format!("{address} port {port}: {other:?}")),
        })
    });
}

#[track_caller]
fn fails(address: IpAddr, port: u16, kind: io::ErrorKind) {
    eventually_blocking(TIMEOUT, || match get(address, port) {
        Err(error) if error.kind() == kind => Ok(()),
        other => Err(format!("{address} port {port}: {other:?}")),
    });
}

#[track_caller]
fn shows(kubectl: &Kubectl, command: &str, expected: &str) {
    eventually_blocking(TIMEOUT, || {
        let shown = kubectl.read(command);
        if shown.contains(expected) { Ok(()) } else { Err(shown) }
    });
}

fn addresses(kubectl: &Kubectl, service: &str) -> Vec<IpAddr> {
    let listed = kubectl.read(&format!("get service {service} -o jsonpath={{.status.loadBalancer.ingress[*].ip}}"));
    listed.split_whitespace().map(|address| address.parse().expect("an address")).collect()
}

/// Another address of the hosts' network.
fn beside(address: IpAddr, last: u8) -> IpAddr {
    let IpAddr::V4(address) = address else { panic!("the first address is IPv4") };
    let [a, b, c, _] = address.octets();
    IpAddr::from([a, b, c, last])
}

fn takes_a_requested_address_and_keeps_the_clients(kubectl: &Kubectl, web: IpAddr) {
    let (fixed, machine) = (beside(web, 240), beside(web, 1));
    let local = r#"--overrides={"spec":{"externalTrafficPolicy":"Local"}}"#;
    kubectl.ok(&format!(
        "expose deployment web --name=fixed --type=LoadBalancer --port=80 --target-port=8080 --load-balancer-ip={fixed} {local}"
    ));
    serves(fixed, 80, &format!("{machine}\n"));
    // The node's own ports are not reachable at the address.
    fails(fixed, 10250, io::ErrorKind::ConnectionRefused);
    let port = kubectl.read("get service fixed -o jsonpath={.spec.healthCheckNodePort}");
    serves(beside(web, 101), port.parse().expect("a port"), "localEndpoints");

    let allow = |range: &str| {
        kubectl.ok(&format!(r#"patch service fixed -p {{"spec":{{"loadBalancerSourceRanges":["{range}"]}}}}"#));
    };
    allow("192.0.2.0/24");
    fails(fixed, 80, io::ErrorKind::TimedOut);
    allow(&format!("{machine}/32"));
    serves(fixed, 80, "pod: web-");
    kubectl.ok("delete service fixed");
}

/// With the master paused, the API calls the cut node's pods ready for good.
fn survives_its_holder(cluster: &Cluster, kubectl: &Kubectl, web: IpAddr) {
    let nodes = kubectl.read("get pods -l app=web -o jsonpath={.items[*].spec.nodeName}");
    assert_eq!(nodes.split_whitespace().collect::<BTreeSet<_>>().len(), 2, "{nodes}");
    let events = "get events --field-selector=involvedObject.name=web,reason=Announced -o jsonpath={.items[*].message}";
    shows(kubectl, events, &format!("announces {web} on eth0"));
    kubectl.ok(r#"patch service web -p {"spec":{"ipFamilyPolicy":"RequireDualStack"}}"#);
    shows(kubectl, events, "announces fd00:");
    let all = addresses(kubectl, "web");
    assert!(matches!(all[..], [IpAddr::V4(_), IpAddr::V6(_)]), "{all:?}");
    all.iter().for_each(|address| serves(*address, 80, "pod: web-"));
    let first = holder(cluster, web);
    cluster.signal("m1", "server", Signal::SIGSTOP);
    cluster.cut(first);
    all.iter().for_each(|address| serves(*address, 80, "pod: web-"));
    assert!(all.iter().all(|address| holder(cluster, *address) != first));
    cluster.mend(first);
    cluster.signal("m1", "server", Signal::SIGCONT);
}

/// The worker at which this machine's neighbour table has `address`.
fn holder(cluster: &Cluster, address: IpAddr) -> &'static str {
    let ip = |words: String| succeed(Command::new("ip").args(words.split(' ')));
    let entry = ip(format!("neigh show {address}"));
    let mac = entry.split_whitespace().skip_while(|word| *word != "lladdr").nth(1).expect("the address is resolved");
    let has_it = |host: &&str| ip(format!("-n kontiki-{}-{host} link show eth0", cluster.tag())).contains(mac);
    ["w1", "w2"].into_iter().find(has_it).expect("a worker has the address")
}

fn uses_the_nodes_addresses_without_a_pool(cluster: &Cluster, kubectl: &Kubectl) {
    let workers = [101, 102].map(|last| beside(addresses(kubectl, "web")[0], last));
    cluster.kontiki("up", &["--load-balancer-pool=none"]);
    kubectl.ok("delete service web");
    let expose = |name: &str, port: u16| {
        kubectl
            .ok(&format!("expose deployment web --name={name} --type=LoadBalancer --port={port} --target-port=8080"));
    };
    expose("web", 8000);
    let listed = "get service web -o jsonpath={.status.loadBalancer.ingress[*].ip}";
    shows(kubectl, listed, &format!("{} {}", workers[0], workers[1]));
    workers.iter().for_each(|worker| serves(*worker, 8000, "pod: web-"));
    for (name, port, user) in [("second", 8000, "Service default/web"), ("api", 6443, "the masters")] {
        expose(name, port);
        shows(kubectl, &format!("describe service {name}"), &format!("Port {port}/TCP of the nodes is used by {user}"));
    }

    // As an SSH server on an unusual port would.
    let pod = r#"--overrides={"spec":{"hostNetwork":true,"nodeName":"w1"}}"#;
    kubectl.ok(&format!("run program --image=kontiki.io/demo:1 --env=PORT=2222 --env=POD_NAME=program {pod}"));
    serves(workers[0], 2222, "pod: program");
    expose("greedy", 2222);
    shows(kubectl, "describe service greedy", "Port 2222/TCP is not opened on node w1");
    serves(workers[1], 2222, "pod: web-");
    serves(workers[0], 2222, "pod: program");
    the_ingress_answers_at_a_cordoned_node(kubectl, workers);
}

/// No pod of the proxy's Deployment runs there, as after a drain.
fn the_ingress_answers_at_a_cordoned_node(kubectl: &Kubectl, workers: [IpAddr; 2]) {
    kubectl.ok("cordon w2");
    kubectl.ok("create ingress web --rule=test/*=web:8000");
    workers.iter().for_each(|worker| serves(*worker, 80, "pod: web-"));
}
