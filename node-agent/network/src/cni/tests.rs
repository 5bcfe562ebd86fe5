//! Debian's plugins, and scripts that misbehave, on a host with its own network namespace and its own `/run`.

use std::fs;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;

use nix::mount::{MsFlags, mount};
use serde_json::{Value, json};
use testing::fixtures::{Release, assert_kept};

use super::*;
use crate::network::Settings;
use crate::network::tests::{TestHost, inside, sh, uplink};

const DEBIAN: &str = "/usr/lib/cni";
const NODE: &str = "192.168.77.1";
const LONG: Duration = Duration::from_secs(60);
/// Notes its calls, and passes the result on. A file `POD.COMMAND` is run first.
const PROBE: &str = r#"#!/bin/sh
dir=${0%/*}
input=$(cat)
echo "{\"command\":\"$CNI_COMMAND\",\"args\":\"$CNI_ARGS\",\"netns\":\"$CNI_NETNS\",\"input\":$input}" >>"$dir/calls"
pod=${CNI_ARGS##*K8S_POD_UID=}
[ ! -f "$dir/$pod.$CNI_COMMAND" ] || . "$dir/$pod.$CNI_COMMAND"
[ "$CNI_COMMAND" != ADD ] || echo "$input" | jq .prevResult
"#;
/// As Multus does, it refuses a link that exists, passes every command on to its default network, and reads that one's result in the
/// version that it asked for. It then adds a second link. A file `first` is run before all that.
const MULTUS: &str = r#"#!/bin/sh -e
dir=${0%/*}
version=$(jq .cniVersion)
[ ! -f "$dir/first" ] || . "$dir/first"
link() { nsenter "--net=$CNI_NETNS" ip link "$@" >&2; }
if [ "$CNI_COMMAND" = ADD ] && link show "$CNI_IFNAME"; then exit 1; fi
result=$(echo "{\"cniVersion\":$version,\"name\":\"pods\",\"type\":\"kontiki\"}" | "$dir/kontiki")
[ "$CNI_COMMAND" = ADD ] || exit 0
link show "$CNI_IFNAME"
link add net1 type veth
echo "$result" | jq -e "select(.cniVersion == $version and .interfaces[.ips[0].interface].sandbox == env.CNI_NETNS)"
"#;

struct Node {
    settings: Settings,
    dir: PathBuf,
}

fn on_a_node<F: Future<Output = ()>>(test: impl FnOnce(Node) -> F + Send + 'static) {
    TestHost::new().run(|settings| async move {
        let none = None::<&str>;
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).unwrap();
        mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none).unwrap();
        mount(Some("run"), "/run", Some("tmpfs"), MsFlags::empty(), none).unwrap();
        names::share().unwrap();
        uplink(NODE).await;
        let node = Node { dir: settings.state_dir.with_file_name("plugins"), settings };
        fs::create_dir_all(node.dir.join("net.d")).unwrap();
        node.write("probe", PROBE);
        test(node).await;
    });
}

impl Node {
    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.join(name), text).unwrap();
        fs::set_permissions(self.dir.join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn configure(&self, version: &str, plugins: Value) {
        let list = json!({ "cniVersion": version, "name": "pods", "plugins": plugins });
        self.write("net.d/10-pods.conflist", &list.to_string());
    }

    fn ipam(&self) -> Value {
        json!({ "type": "host-local", "dataDir": self.dir, "routes": [{ "dst": "0.0.0.0/0" }] })
    }

    fn bridge(&self) -> Value {
        json!({ "type": "bridge", "isGateway": true, "capabilities": { "ipRanges": true }, "ipam": self.ipam() })
    }

    async fn open(&self, is_built_in: bool, timeout: Duration) -> Cni {
        let network = PodNetwork::open(self.settings.clone()).await.unwrap();
        let network = if is_built_in { network } else { network.without_built_in() };
        let (cni_conf_dir, cni_bin_dir) = (self.dir.join("net.d"), vec![self.dir.clone(), DEBIAN.into()]);
        let options = CniOptions { cni: true, cni_conf_dir, cni_bin_dir, cni_timeout: timeout };
        Cni::open(Arc::new(network), options).await.unwrap()
    }

    /// How many addresses host-local has given out.
    fn leases(&self) -> usize {
        let files = fs::read_dir(self.dir.join("pods")).unwrap().flatten();
        files.filter(|file| file.file_name().to_string_lossy().parse::<IpAddr>().is_ok()).count()
    }

    fn calls(&self, command: &str) -> Vec<Value> {
        let text = fs::read_to_string(self.dir.join("calls")).unwrap_or_default();
        let all = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        all.filter(|call| call["command"] == command).collect()
    }

    /// Makes the probe hang at this pod's or node's command. Its child then writes its process ID.
    fn hang(&self, file: &str) {
        self.write(file, r#"sleep 600 & echo $! >"$dir/pid.new"; mv "$dir/pid.new" "$dir/pid"; wait"#);
    }

    async fn hanging(&self) -> String {
        let pid = testing::eventually(LONG, async || fs::read_to_string(self.dir.join("pid"))).await;
        fs::remove_file(self.dir.join("pid")).unwrap();
        pid.trim().to_owned()
    }
}

async fn has_ended(pid: &str) {
    let runs = || fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
    testing::eventually(LONG, async || if runs() { Err("the plugin's child runs") } else { Ok(()) }).await;
}

fn pod(name: &str) -> Pod {
    serde_json::from_value(json!({ "metadata": { "namespace": "shop", "name": name, "uid": name } })).unwrap()
}

/// It has a host port and limits of bandwidth.
fn demanding(name: &str) -> Pod {
    let limits = json!({ "kubernetes.io/ingress-bandwidth": "10M", "kubernetes.io/egress-bandwidth": "20M" });
    let metadata = json!({ "namespace": "shop", "name": name, "uid": name, "annotations": limits });
    let container = json!({ "name": "a", "ports": [{ "containerPort": 80, "hostPort": 8080 }] });
    serde_json::from_value(json!({ "metadata": metadata, "spec": { "containers": [container] } })).unwrap()
}

async fn attach(cni: &Cni, pod: &Pod) -> Result<PodAddress, String> {
    cni.attach(pod, &["10.88.0.0/24".to_owned()]).await
}

async fn detach(cni: &Cni, uid: &str) {
    cni.delete(uid).await.unwrap();
    cni.network.detach(uid).await.unwrap();
}

fn listen(pod: &PodAddress) -> TcpListener {
    inside(&pod.namespace, || TcpListener::bind("0.0.0.0:80").unwrap())
}

fn assert_nothing_is_left(node: &Node, cni: &Cni) {
    assert_eq!((node.leases(), cni.records.read().unwrap().len()), (0, 0));
    assert_eq!(fs::read_dir("/run/netns").unwrap().count(), 0);
    assert_eq!(cni.network.pod_ranges(), []);
}

#[test]
fn a_chain_of_bridge_portmap_and_bandwidth_serves_a_pod_across_a_restart() {
    on_a_node(|node| async move {
        let with = |name: &str, capability: &str| json!({ "type": name, "capabilities": { capability: true } });
        let probe = with("probe", "io.kubernetes.cri.pod-annotations");
        node.configure(
            "1.0.0",
            json!([node.bridge(), with("portmap", "portMappings"), with("bandwidth", "bandwidth"), probe]),
        );
        let (cni, pod) = (node.open(false, LONG).await, demanding("web"));
        let web = attach(&cni, &pod).await.unwrap();
        assert_eq!((web.addresses[0], cni.unserved(&pod)), ([10, 88, 0, 2].into(), None));
        let _listener = listen(&web);
        inside(&web.namespace, || TcpStream::connect("127.0.0.1:80").unwrap());
        TcpStream::connect((NODE, 8080)).unwrap();
        let queues = sh("tc qdisc");
        assert!(queues.contains("rate 10Mbit") && queues.contains("rate 20Mbit"), "{queues}");
        let (id, add) = (cni.in_use_by("web").unwrap().id.clone(), node.calls("ADD").remove(0));
        let names = format!("K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web;K8S_POD_INFRA_CONTAINER_ID={id};K8S_POD_UID=web");
        assert_eq!(add["args"], format!("IgnoreUnknown=1;{names}"));
        assert_eq!(add["netns"], format!("/var/run/netns/cni-{id}"));
        assert_eq!(
            add["input"]["runtimeConfig"],
            json!({ "io.kubernetes.cri.pod-annotations": pod.metadata.annotations })
        );

        attach(&cni, &self::pod("plain")).await.unwrap();
        for uid in ["web", "plain"] {
            cni.check(&cni.in_use_by(uid).unwrap()).await.unwrap();
        }
        assert_eq!(node.calls("CHECK").len(), 2);

        fs::remove_file(node.dir.join("net.d/10-pods.conflist")).unwrap();
        let cni = node.open(false, LONG).await;
        assert!(cni.network.is_pod(web.addresses[0]));
        assert_eq!((attach(&cni, &pod).await.as_ref(), node.calls("ADD").len()), (Ok(&web), 2));
        detach(&cni, "web").await;
        detach(&cni, "plain").await;
        assert_eq!(node.calls("DEL")[0]["input"]["prevResult"], add["input"]["prevResult"]);
        assert!(!sh("iptables -t nat -S").contains("8080") && !sh("tc qdisc").contains("tbf"));
        assert_nothing_is_left(&node, &cni);
    });
}

#[test]
fn macvlan_pods_reach_each_other_and_are_checked_and_a_reboot_frees_their_addresses() {
    on_a_node(|node| async move {
        let mut macvlan = json!({ "cniVersion": "0.4.0", "name": "pods", "type": "macvlan", "master": "up0" });
        macvlan["ipam"] = node.ipam();
        macvlan["ipam"]["subnet"] = json!("10.99.0.0/24");
        node.write("net.d/macvlan.conf", &macvlan.to_string());
        let cni = node.open(false, LONG).await;
        let (a, b) = (attach(&cni, &demanding("a")).await.unwrap(), attach(&cni, &pod("b")).await.unwrap());
        assert!(cni.unserved(&demanding("a")).unwrap().contains("portMappings or bandwidth"));
        let (_listener, target) = (listen(&a), a.addresses[0]);
        inside(&b.namespace, move || TcpStream::connect((target, 80)).unwrap());
        let attachment = cni.in_use_by("b").unwrap();
        cni.check(&attachment).await.unwrap();
        inside(&b.namespace, || sh("ip link del eth0"));
        assert!(cni.check(&attachment).await.unwrap_err().starts_with("plugin type=\"macvlan\" failed (check)"));

        for (uid, pod) in [("a", &a), ("b", &b)] {
            netns::remove(&names::path(&cni.in_use_by(uid).unwrap().id)).unwrap();
            netns::remove(&pod.namespace).unwrap();
        }
        let cni = node.open(false, LONG).await;
        assert_eq!(cni.network.addresses("a"), None);
        attach(&cni, &pod("a")).await.unwrap();
        assert_eq!(node.leases(), 2, "a has one, and b's waits for the upkeep");
        cni.clean_up().await.unwrap();
        assert_nothing_is_left(&node, &cni);
    });
}

#[test]
fn a_plugin_that_fails_or_prints_rubbish_leaks_no_address() {
    on_a_node(|node| async move {
        node.configure("1.0.0", json!([node.bridge(), { "type": "probe" }]));
        let cni = node.open(false, LONG).await;
        for (script, complaint) in [
            (r#"echo '{"code":11,"msg":"no daemon","details":"start it"}'; exit 1"#, "(add): no daemon; start it"),
            ("echo panic >&2; exit 2", "exit status: 2: panic"),
            (r"printf 'hello\n\377'; exit", "it printed no result, but \"hello"),
            (r#"echo '{"ips":[7,{"address":"x"}]}'; exit"#, "gave eth0 no address"),
            ("yes", "more than 1 MiB"),
        ] {
            node.write("bad.ADD", script);
            let error = attach(&cni, &pod("bad")).await.unwrap_err();
            assert!(error.contains(complaint), "{error}");
            assert_nothing_is_left(&node, &cni);
        }
        node.write("bad.DEL", "exit 1");
        attach(&cni, &pod("bad")).await.unwrap_err();
        assert!(attach(&cni, &pod("bad")).await.unwrap_err().contains("its earlier network cannot be removed"));
        assert_eq!((node.leases(), cni.records.read().unwrap().len()), (0, 1));
        // Without the broken plugin the pod starts, and the record goes.
        node.configure("1.0.0", json!([node.bridge()]));
        attach(&cni, &pod("bad")).await.unwrap();
        for (attachment, _) in cni.of_pod("bad") {
            cni.release(&attachment, LONG).await.unwrap();
        }
        assert_nothing_is_left(&node, &cni);
    });
}

#[test]
fn a_plugin_that_hangs_is_killed_and_holds_up_no_other_pod() {
    on_a_node(|node| async move {
        node.configure("1.0.0", json!([node.bridge(), { "type": "probe" }]));
        node.hang("stuck.ADD");
        let (cni, stuck) = (node.open(false, LONG).await, pod("stuck"));
        let mut adding = Box::pin(attach(&cni, &stuck));
        let others = async {
            let pid = node.hanging().await;
            attach(&cni, &pod("other")).await.unwrap();
            detach(&cni, "other").await;
            pid
        };
        let pid = tokio::select! {
            ended = &mut adding => panic!("{ended:?}"),
            pid = others => pid,
        };
        // As when the agent is killed: nothing is dropped.
        std::mem::forget(adding);
        assert_eq!(node.leases(), 1);
        let cni = node.open(false, LONG).await;
        has_ended(&pid).await;
        cni.clean_up().await.unwrap();
        assert_nothing_is_left(&node, &cni);

        // Without the bridge, which a busy machine may not set up in this time.
        node.configure("1.0.0", json!([{ "type": "probe" }]));
        let cni = node.open(false, Duration::from_secs(2)).await;
        let error = attach(&cni, &stuck).await.unwrap_err();
        assert!(error.contains("did not finish within 2s"), "{error}");
        has_ended(&node.hanging().await).await;
        cni.clean_up().await.unwrap();
        assert_nothing_is_left(&node, &cni);
    });
}

#[test]
fn version_1_1_has_status_and_a_gc_that_gives_way_to_pods() {
    on_a_node(|node| async move {
        for name in ["a", "b"] {
            node.write(&format!("{name}.ADD"), r#"echo '{"ips":[{"address":"10.0.0.7/8"}]}'; exit"#);
        }
        let cni = node.open(false, LONG).await;
        node.write(".STATUS", r#"echo '{"code":50,"msg":"starting"}'; exit 1"#);
        node.configure("1.0.0", json!([{ "type": "probe" }]));
        assert_eq!((cni.ask_status().await, cni.collect_garbage().await), (Ok(()), Ok(())));
        assert!(!node.dir.join("calls").exists());
        node.configure("1.1.0", json!([{ "type": "probe" }]));
        assert!(cni.ask_status().await.unwrap_err().ends_with("(status): starting"));

        attach(&cni, &pod("a")).await.unwrap();
        node.hang(".GC");
        let meanwhile = async {
            let pid = node.hanging().await;
            attach(&cni, &pod("b")).await.unwrap();
            has_ended(&pid).await;
        };
        assert_eq!(tokio::join!(cni.collect_garbage(), meanwhile).0, Ok(()), "it was given up before its timeout");
        let valid = json!([{ "containerID": cni.in_use_by("a").unwrap().id, "ifname": "eth0" }]);
        assert_eq!(node.calls("GC")[0]["input"]["cni.dev/valid-attachments"], valid);
    });
}

#[test]
fn the_built_in_network_is_the_first_of_a_chain_or_a_delegate() {
    on_a_node(|node| async move {
        let bandwidth = json!({ "type": "bandwidth", "capabilities": { "bandwidth": true } });
        let cni = node.open(true, LONG).await;
        cni.network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap()]).await.unwrap();
        node.write("multus", MULTUS);
        for (first, version) in [("kontiki", "1.0.0"), ("kontiki", "0.3.1"), ("multus", "0.4.0")] {
            node.configure(version, json!([{ "type": first }, bandwidth, { "type": "probe" }]));
            let web = attach(&cni, &demanding("web")).await.unwrap();
            let _listener = listen(&web);
            TcpStream::connect((web.addresses[0], 80)).unwrap();
            let queue = sh(&format!("tc qdisc show dev {}", cni.network.link_name("web")));
            assert!(queue.contains("rate 10Mbit"), "{queue}");
            let result = node.calls("ADD").pop().unwrap()["input"]["prevResult"].take();
            assert_eq!(result["ips"][0]["address"], format!("{}/32", web.addresses[0]));
            assert_eq!(node.dir.join("kontiki").exists(), first == "multus");
            detach(&cni, "web").await;
        }
        node.write("web.ADD", "exit 1");
        attach(&cni, &pod("web")).await.unwrap_err();
        assert_eq!(cni.network.addresses("web"), None);
        assert_eq!(fs::read_dir("/run/kontiki-cni").unwrap().count(), 0);
    });
}

#[test]
fn multus_is_ready_before_the_first_pod_and_must_run_the_built_in_network() {
    on_a_node(|node| async move {
        node.write("multus", MULTUS);
        node.configure("1.1.0", json!([{ "type": "multus" }]));
        let cni = node.open(true, LONG).await;
        cni.network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap()]).await.unwrap();
        assert_eq!((cni.ask_status().await, cni.collect_garbage().await), (Ok(()), Ok(())));

        // As after a reboot.
        let kept = vec![IpAddr::from([10, 244, 1, 77])];
        cni.network.restore_addresses("web", kept.clone()).unwrap();
        let web = attach(&cni, &pod("web")).await.unwrap();
        assert_eq!(web.addresses, kept);
        inside(&web.namespace, || sh("ip link show net1"));
        cni.check(&cni.in_use_by("web").unwrap()).await.unwrap();
        detach(&cni, "web").await;

        node.write("first", "echo {}; exit");
        let error = attach(&cni, &pod("web")).await.unwrap_err();
        assert!(error.contains("make that its default network"), "{error}");
        assert_eq!(fs::read_dir("/run/kontiki-cni").unwrap().count(), 0);
    });
}

#[test]
fn flannel_finds_bridges_filtered_and_the_subnet_of_its_own_node() {
    on_a_node(|node| async move {
        sh("sysctl -e net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-ip6tables=0");
        node.write("flannel", PROBE);
        node.configure("0.3.1", json!([node.bridge(), { "type": "flannel" }]));
        let cni = node.open(false, LONG).await;
        assert_eq!(sh("cat /proc/sys/net/bridge/bridge-nf-call-ip*tables"), "1\n1\n");
        attach(&cni, &pod("a")).await.unwrap();
        let own = cni.host_path("/run/flannel".into()).join("subnet.env");
        fs::write(&own, "").unwrap();
        attach(&cni, &pod("b")).await.unwrap();
        let files = Vec::from_iter(node.calls("ADD").iter().map(|call| call["input"]["subnetFile"].clone()));
        assert_eq!(files, [Value::Null, json!(own)]);
    });
}

#[test]
fn no_pod_gets_one_network_while_another_has_the_other() {
    on_a_node(|node| async move {
        for (was_built_in, plugin) in [(true, json!({ "type": "kontiki" })), (false, node.bridge())] {
            node.configure("1.0.0", json!([plugin]));
            let before = node.open(was_built_in, LONG).await;
            if was_built_in {
                before.network.set_pod_cidrs(vec!["10.244.1.0/24".parse().unwrap()]).await.unwrap();
            }
            attach(&before, &pod("old")).await.unwrap();
            drop(before);
            let after = node.open(!was_built_in, LONG).await;
            let refusal = attach(&after, &pod("new")).await.unwrap_err();
            assert!(refusal.contains("1 of this node's pods still have the earlier one"), "{refusal}");
            detach(&after, "old").await;
            assert_eq!(after.network.check_one_network("new"), Ok(()));
        }
    });
}

#[test]
fn a_mistake_in_the_configuration_names_its_fix() {
    let load = |file: &str, text: &str, is_built_in| {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("n")).unwrap();
        fs::write(dir.path().join("n/more.conf"), r#"{"type":"tuning"}"#).unwrap();
        fs::write(dir.path().join(file), text).unwrap();
        config::load(dir.path(), &[DEBIAN.into()], is_built_in)
    };
    let list = |first: &str| format!(r#"{{"cniVersion":"1.0.0","name":"n","plugins":[{{"type":"{first}"}}]}}"#);
    for (file, text, is_built_in, complaint) in [
        ("a.conflist.bak", list("bridge"), false, "cni plugin not initialized"),
        ("a.conflist", "{".to_owned(), false, "not a JSON object"),
        ("a.conf", list("bridge"), false, "must end in .conflist"),
        ("a.conflist", list("bridge").replace("1.0.0", "0.2.0"), false, "to one of 0.3.0"),
        ("a.conflist", list("bridge").replace("\"n\"", "\"../n\""), false, "its \"name\""),
        ("a.conflist", list("../cni/bridge"), false, "the name of its file"),
        ("a.conflist", list("absent"), false, "--cni-bin-dir"),
        ("a.conflist", list(r#"bridge","ipam":{"type":"absent"},"bridge":"a"#), false, "\"absent\" is not in"),
        ("a.conflist", list("kontiki"), false, "which is disabled"),
        ("a.conflist", list("bridge"), true, "--disable=pod-network"),
    ] {
        let error = load(file, &text, is_built_in).unwrap_err();
        assert!(error.contains(complaint), "{error}");
    }
    let later = list("bridge").replace("\"name\"", r#""cniVersions":["1.1.0","9.0.0"],"name""#);
    let network = load("a.conflist", &later, false).unwrap();
    assert_eq!(network.cni_version, "1.1.0");
    assert_eq!(Vec::from_iter(network.programs().map(config::type_of)), ["bridge", "tuning"]);
}

#[test]
fn a_record_of_format_20_is_read_whole_and_a_later_one_is_refused() {
    let (text, dir) =
        (include_str!("../../../../testing/fixtures/format-20/attachment.json"), tempfile::tempdir().unwrap());
    let read = |text: &str| {
        fs::create_dir_all(dir.path().join("cni")).unwrap();
        fs::write(dir.path().join("cni/a.json"), text).unwrap();
        Records::new(dir.path()).read()
    };
    let (attachment, is_complete) = read(text).unwrap().remove(0);
    assert!(is_complete);
    assert_eq!(json!(attachment), serde_json::from_str::<Value>(text).unwrap());
    assert_eq!(attachment.reported_addresses(None).unwrap(), attachment.addresses);
    for release in Release::WITH_FORMATS_TO_20 {
        let written = release.json("attachment.json");
        assert_kept(&written, &json!(read(&written.to_string()).unwrap()[0].0));
    }
    assert!(read(&text.replace(": 20,", ": 21,")).unwrap_err().to_string().contains("of a later release"));
}
