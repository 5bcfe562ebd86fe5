//! `kontiki up --machines` and `--memory`, and the networks that tests can put such a cluster on.

use std::{
    fs,
    io::{self, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket},
    ops::Range,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use chaos_tests::{
    Cluster,
    chaos::{is_whole, refused},
    cluster::{Kubectl, TIMEOUT},
    command::{run, succeed},
    offline::image_archive,
};
use testing::eventually_blocking;

use crate::{
    machine::traces,
    outside::{sh, within},
    program,
};

const CAPACITIES: &str = "get nodes -o jsonpath={.items[*].status.capacity.memory}";
const ALLOCATABLE: &str = "get nodes -o jsonpath={.items[*].status.allocatable.memory}";

fn becomes(kubectl: &Kubectl, question: &str, expected: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = kubectl.poll(question);
        if said.out == expected { Ok(()) } else { Err(format!("{question}: {}", said.all())) }
    });
}

/// Waits until a figure of the memory of m1 is in this range.
fn await_memory(kubectl: &Kubectl, figure: &str, range: Range<u64>) {
    eventually_blocking(TIMEOUT, || {
        let summary = kubectl.poll("get --raw /api/v1/nodes/m1/proxy/stats/summary").out;
        let summary: serde_json::Value = serde_json::from_str(&summary).unwrap_or_default();
        let memory = &summary["node"]["memory"];
        memory[figure].as_u64().filter(|bytes| range.contains(bytes)).ok_or_else(|| format!("{figure}: {memory}"))
    });
}

fn on_host<T: Send>(cluster: &Cluster, host: &str, work: impl FnOnce() -> T + Send) -> T {
    within(Path::new(&format!("/run/netns/kontiki-{}-{host}", cluster.tag())), work)
}

fn reservations_grow_only_where_pods_leave_room(cluster: &Cluster, kubectl: &Kubectl) {
    let spec = r#"--overrides={"spec":{"nodeName":"m1","resources":{"requests":{"memory":"400Mi"}}}}"#;
    succeed(kubectl.command("run full --image=kontiki.io/demo:1").arg(spec));
    becomes(kubectl, "get pod full -o jsonpath={.status.phase}", "Running");
    let file = cluster.dir().join("value");
    fs::write(&file, "x".repeat(1_000_000)).expect("a file");
    for at in 0..29 {
        kubectl.ok(&format!("create configmap c{at} --from-file={}", file.display()));
    }
    becomes(kubectl, ALLOCATABLE, "476Mi 412Mi 412Mi");
    assert!(kubectl.ok("get --raw /debug/memory_budget").contains(&format!(r#""objectsLimit":{}"#, 80 << 20)));
    assert_eq!(kubectl.ok("get pod full -o jsonpath={.status.phase}"), "Running");
}

#[test]
fn three_small_machines_run_as_installed_ones_do_and_survive_faults() {
    let cluster = Cluster::up(program(), &["--machines", "3", "--memory", "1GiB"]);
    let (kubectl, tag, dir) = (cluster.kubectl("kubectl"), cluster.tag(), cluster.dir());
    assert_eq!(kubectl.read("get nodes -o name"), "node/m1\nnode/m2\nnode/m3\n");
    assert_eq!(kubectl.ok(CAPACITIES), "1Gi 1Gi 1Gi");

    becomes(&kubectl, ALLOCATABLE, "476Mi 476Mi 476Mi");
    kubectl.ok("delete all --all --wait=false");
    becomes(&kubectl, "get services -o name", "service/kubernetes\n");

    // Without a pool, a LoadBalancer has the nodes' own addresses.
    kubectl.ok("create service loadbalancer web --tcp=8080");
    let addresses = Vec::from_iter(cluster.masters().into_iter().map(|(_, address)| address));
    becomes(&kubectl, "get service web -o jsonpath={.status.loadBalancer.ingress[*].ip}", &addresses.join(" "));
    refused(&run(&mut cluster.chaos(&["run", "--faults", "traffic"])), 2, "--load-balancer-pool auto");
    refused(&run(&mut cluster.chaos(&["run", "--faults", "cut-masters"])), 2, "`machine-cut`");

    // The machines stay off until the last one serves in every way. The limit is wide, so that no speed is asserted.
    cluster.use_cloud_network();
    let flags = ["run", "--seed", "1", "--for", "16s", "--interval", "500ms", "--victim", "leader"];
    let faults = ["--faults", "machine-majority-off,sick-mtu"];
    let said = run(cluster.chaos(&flags).args(faults).args(["--max-app-outage", "5m", "--max-gap", "5m"]));
    assert!(said.success && said.out.contains(" avoided m") && said.out.contains("\nreturn of m"), "{}", said.all());
    // The leader that drops large packets has to hand over.
    assert!(said.out.contains("sick-mtu of m") && said.out.contains(" leads after "), "{}", said.all());
    is_whole(&cluster);
    for (host, _) in cluster.masters() {
        for role in ["server", "agent"] {
            let groups = fs::read_to_string(format!("/proc/{}/cgroup", cluster.pid(&host, role))).unwrap();
            assert!(
                groups.contains(&format!("/kontiki-{tag}/{host}/system")),
                "{role} on {host} has no limit: {groups}"
            );
        }
    }
    assert_eq!(kubectl.ok(CAPACITIES), "1Gi 1Gi 1Gi");
    assert_eq!(kubectl.ok(ALLOCATABLE), "476Mi 476Mi 476Mi");
    // The machine has room for this pod, but a part of it is the master's. An eviction would keep the run's pods off m2 for minutes.
    let mut large = kubectl.command("run large --image=kontiki.io/demo:1 --restart=Never");
    succeed(large.args([r#"--overrides={"spec":{"nodeName":"m2"}}"#, "--", "alloc", "594"]));
    becomes(&kubectl, "get pod large -o jsonpath={.status.phase}", "Failed");
    reservations_grow_only_where_pods_leave_room(&cluster, &kubectl);

    refused(&cluster.kontiki_said("up", &["--machines", "5"]), 1, "was made with --machines 3");
    assert!(cluster.kontiki("up", &["--machines", "3"]).contains("running already"));
    assert!(cluster.kontiki("up", &["--workers", "2"]).contains("its hosts cannot change"));
    cluster.kontiki("down", &[]);
    assert_eq!(traces(&tag, &dir), Vec::<String>::new());
}

#[test]
fn pods_get_no_more_memory_than_their_host_has_and_the_size_can_change() {
    // Without evictions, only the kernel can end the pod.
    let no_evictions = "--agent-arg=--eviction-hard=nodefs.available<1Mi";
    let cluster = Cluster::up(program(), &["--single", no_evictions]);
    let kubectl = cluster.kubectl("kubectl");
    // The agent counts toward its node, also without a limit.
    await_memory(&kubectl, "rssBytes", 1 << 20..512 << 20);
    cluster.kontiki("up", &["--memory", "512MiB"]);
    for pid in sh(&format!("ip netns pids kontiki-{}-m1", cluster.tag())).lines() {
        // It may have ended since.
        let Ok(groups) = fs::read_to_string(format!("/proc/{pid}/cgroup")) else { continue };
        let has_ended = fs::read_link(format!("/proc/{pid}/exe")).is_err();
        assert!(groups.contains(&cluster.tag()) || has_ended, "process {pid} has no limit: {groups}");
    }
    kubectl.ok("run large --image=kontiki.io/demo:1 --restart=Never -- alloc 600");
    becomes(&kubectl, "get pod large -o jsonpath={.status.containerStatuses[0].state.terminated.reason}", "OOMKilled");
    assert!(cluster.runs("m1", "server") && cluster.runs("m1", "agent"));

    cluster.kontiki("up", &["--memory", "1GiB"]);
    becomes(&kubectl, CAPACITIES, "1Gi");
    succeed(Command::new(program()).args(["image", "import", "--dir"]).args([cluster.dir(), image_archive("busybox")]));
    let holds_memory = "dd if=/dev/zero bs=600M count=1 | sleep 600";
    succeed(kubectl.command("run fits --image=busybox:1 --restart=Never --command -- sh -c").arg(holds_memory));
    await_memory(&kubectl, "availableBytes", 1..424 << 20);
    // The pod would fit, but not with the reserve below which pods are evicted.
    refused(&cluster.kontiki_said("up", &["--memory", "690MiB"]), 1, "delete some of its pods");
    assert!(cluster.kontiki("up", &["--memory", "1GiB"]).contains("running already"), "the refusal changed nothing");
    becomes(&kubectl, "get pod fits -o jsonpath={.status.phase}", "Running");
}

#[test]
fn a_clouds_network_drops_foreign_addresses_and_broadcasts_and_the_uplink_can_be_slow() {
    let cluster = Cluster::up(program(), &["--masters", "2", "--workers", "0"]);
    let [first, second] = [0, 1].map(|at| cluster.masters()[at].1.parse::<Ipv4Addr>().unwrap());
    let in_subnet = |last: u32| Ipv4Addr::from_bits(first.to_bits() & !0xff | last);
    for (host, address) in [("m1", in_subnet(201)), ("m2", in_subnet(202))] {
        sh(&format!("ip -n kontiki-{}-{host} address add {address}/32 dev eth0", cluster.tag()));
    }
    let ways = [
        ("foreign source", in_subnet(201), second),
        ("foreign destination", first, in_subnet(202)),
        ("broadcast", first, in_subnet(255)),
        ("own", first, second),
    ];
    assert_eq!(delivered(&cluster, &ways), ways.map(|(name, ..)| name));
    cluster.use_cloud_network();
    assert_eq!(delivered(&cluster, &ways), ["own"]);

    // 250 kB take a second at this rate, however fast the machine is.
    cluster.limit_uplink(2000);
    let listener = TcpListener::bind((in_subnet(1), 0)).unwrap();
    let inside = on_host(&cluster, "m1", || TcpStream::connect(listener.local_addr().unwrap()).unwrap());
    let (outside, _) = listener.accept().unwrap();
    for (mut from, to) in [(&inside, &outside), (&outside, &inside)] {
        to.set_read_timeout(Some(TIMEOUT)).unwrap();
        let began = Instant::now();
        std::thread::scope(|scope| {
            scope.spawn(|| from.write_all(&vec![0; 250_000]).unwrap());
            assert_eq!(io::copy(&mut io::Read::take(to, 250_000), &mut io::sink()).unwrap(), 250_000);
        });
        assert!(began.elapsed() > Duration::from_millis(900), "the link is not slow: {:?}", began.elapsed());
    }
}

/// Sends a datagram from m1 along each way, and returns the ways that reach m2 within a second.
fn delivered<'a>(cluster: &Cluster, ways: &[(&'a str, Ipv4Addr, Ipv4Addr)]) -> Vec<&'a str> {
    let arrives = |from: Ipv4Addr, to: Ipv4Addr| -> io::Result<bool> {
        let receiver = on_host(cluster, "m2", || UdpSocket::bind("0.0.0.0:0"))?;
        let sender = on_host(cluster, "m1", || UdpSocket::bind((from, 0)))?;
        sender.set_broadcast(true)?;
        sender.send_to(b"?", (to, receiver.local_addr()?.port()))?;
        receiver.set_read_timeout(Some(Duration::from_secs(1)))?;
        Ok(receiver.recv(&mut [0]).is_ok())
    };
    ways.iter().filter(|(_, from, to)| arrives(*from, *to).expect("a socket")).map(|(name, ..)| *name).collect()
}
