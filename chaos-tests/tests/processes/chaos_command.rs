//! `kontiki chaos` reports its verdict, detects violations, and heals however it is stopped.

use std::{fs, process::Command};

pub(crate) use chaos_tests::chaos::is_whole;
use chaos_tests::{
    Cluster,
    chaos::{guard_of, refused},
    cluster::TIMEOUT,
    command::run,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::eventually_blocking;

use crate::program;

#[test]
fn a_run_of_several_faults_keeps_every_promise_and_says_so() {
    let cluster = Cluster::up(program(), &["--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create deployment web --image=kontiki.io/demo:1 --replicas=2");
    kubectl.ok("rollout status deployment/web --timeout=60s");
    let web = kubectl.ok("get pods -l app=web -o jsonpath={.items[0].status.podIP}");
    let [junit, summary, report] = ["junit.xml", "summary.md", "report.html"].map(|name| cluster.dir().join(name));

    let said = run(cluster
        .chaos(&["run", "--seed", "4", "--for", "22s", "--interval", "1s"])
        .args(["--faults", "kill-leader,partition-leader,pause,agent-kill,flap"])
        .args(["--probe", &format!("web@w1=http://{web}:8080/"), "--probe", "api=kubectl get deployment web"])
        .args(["--workload", "while kubectl get pods; do sleep 2; done"])
        .arg("--junit")
        .arg(&junit)
        .arg("--summary")
        .arg(&summary)
        .arg("--report")
        .arg(&report));
    eprintln!("{}", said.out);

    assert!(said.success, "{}", said.all());
    let verdict = said.out.lines().last().unwrap_or_default();
    assert!(verdict.starts_with("PASSED: 0 of "), "{verdict}");
    assert!(verdict.contains(" acknowledged writes lost; longest write gap "), "{verdict}");
    assert!(verdict.contains(" resumed, 0 events lost; "), "{verdict}");
    assert!(verdict.ends_with(" faults, all took effect"), "{verdict}");
    assert!(said.out.contains("--seed 4 --faults kill-leader,partition-leader,pause,agent-kill,flap --for 22s"));
    let junit = fs::read_to_string(junit).expect("the JUnit file");
    assert!(junit.contains("failures=\"0\"") && junit.contains("name=\"no acknowledged write is lost\""), "{junit}");
    let summary = fs::read_to_string(summary).expect("the summary");
    assert!(summary.starts_with("**PASSED.** 0 of ") && summary.contains("\n| kill-leader | "), "{summary}");
    let page = fs::read_to_string(report).expect("the report");
    assert!(page.contains("PASSED") && page.contains("kill-leader"));
    is_whole(&cluster);
    // What it wrote is gone.
    assert_eq!(cluster.etcdctl(&["get", "--prefix", "/kontiki-chaos/", "--keys-only"]), "");
    eventually_blocking(TIMEOUT, || {
        let namespaces = kubectl.ok("get namespaces -o name");
        if namespaces.contains("kontiki-chaos") { Err(namespaces) } else { Ok(()) }
    });
}

/// What a node keeps on its disk outlives a power cut, and what it keeps in memory does not; its pods notice no more than that.
#[test]
fn a_worker_that_loses_power_runs_its_pods_again() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create configmap settings --from-literal=colour=blue");
    let pod = |name: &str, policy: &str| {
        serde_json::json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
            "spec": {
                "restartPolicy": policy,
                "containers": [{
                    "name": "c", "image": "kontiki.io/demo:1",
                    "env": [{ "name": "COLOUR", "valueFrom": { "configMapKeyRef": { "name": "settings", "key": "colour" } } }],
                    "volumeMounts": [
                        { "name": "disk", "mountPath": "/disk" }, { "name": "memory", "mountPath": "/memory" },
                        { "name": "settings", "mountPath": "/settings" },
                    ],
                }],
                "volumes": [
                    { "name": "disk", "emptyDir": {} }, { "name": "memory", "emptyDir": { "medium": "Memory" } },
                    { "name": "settings", "configMap": { "name": "settings" } },
                ],
            },
        })
        .to_string()
    };
    kubectl.with_input("create -f -", &pod("always", "Always"));
    kubectl.with_input("create -f -", &pod("never", "Never"));
    kubectl.ok("wait pod/always pod/never --for=condition=Ready --timeout=60s");
    let of = |name: &str, path: &str| kubectl.ok(&format!("get pod {name} -o jsonpath={{{path}}}"));
    let uid = of("always", ".metadata.uid");
    let volumes = cluster.dir().join(format!("hosts/w1/agent/state/pods/{uid}/volumes/empty-dir"));
    let [on_disk, in_memory] = ["disk", "memory"].map(|volume| volumes.join(volume).join("note"));
    for note in [&on_disk, &in_memory] {
        fs::write(note, "of before").expect("the volume is there");
    }

    let faults = ["--faults", "reboot-worker", "--interval", "1s", "--max-app-outage", "30s"];
    let said = run(cluster.chaos(&["run", "--seed", "1", "--for", "5s"]).args(faults));

    eprintln!("{}", said.out);
    assert!(said.success, "{}", said.all());
    assert!(said.out.contains("and all pods beside it ended"), "{}", said.all());
    assert_eq!((of("always", ".metadata.uid"), of("always", ".status.phase")), (uid, "Running".to_owned()));
    let restarts: u32 = of("always", ".status.containerStatuses[0].restartCount").parse().expect("a number");
    assert!(restarts > 0);
    kubectl.ok("wait pod/always --for=condition=Ready --timeout=60s");
    let answer = kubectl.ok("get --raw /api/v1/namespaces/default/pods/always:8080/proxy/again");
    assert!(answer.contains("path: /again"), "{answer}");
    assert_eq!(fs::read_to_string(on_disk).expect("the note"), "of before");
    assert!(!in_memory.exists() && in_memory.parent().is_some_and(std::path::Path::exists));
    // It ended badly, and nobody wanted it to be started again.
    assert_eq!(of("never", ".status.phase"), "Failed");
    assert_eq!(of("never", ".status.containerStatuses[0].restartCount"), "0");
}

#[test]
fn only_valid_commands_inject_faults() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    mistakes_are_told_with_their_fix_and_nothing_is_injected(&cluster);
    faults_by_hand_stay_until_they_are_healed(&cluster);
}

fn mistakes_are_told_with_their_fix_and_nothing_is_injected(cluster: &Cluster) {
    let nowhere = tempfile::tempdir().expect("a folder");
    let mut command = Command::new(program());
    command.args(["chaos", "run", "--dir"]).arg(nowhere.path());
    let reports = ["junit", "summary", "report"].map(|flag| {
        let file = nowhere.path().join(flag);
        fs::write(&file, "PASSED").expect("an earlier report");
        command.arg(format!("--{flag}")).arg(&file);
        file
    });
    refused(&run(&mut command), 1, "start one with `kontiki up`");
    for report in reports.map(|file| fs::read_to_string(file).expect("a report")) {
        assert!(report.contains("there is no cluster") && !report.contains("PASSED"), "{report}");
    }

    let pids = || cluster.masters().iter().map(|(master, _)| cluster.pid(master, "server")).collect::<Vec<_>>();
    let before = pids();
    let chaos = |flags: &[&str]| run(&mut cluster.chaos(&[&["run"], flags].concat()));
    for (flags, code, fix) in [
        (&["--faults", "kill-leder"][..], 2, "did you mean kill-leader?"),
        (&["--faults", "kill-leader", "--for", "1s"], 2, "use --for 5s or more"),
        (&["--faults", "agent-kill"], 2, "agent-kill needs a worker"),
        (&["--faults", "kill-all,pause", "--at-once", "2"], 2, "--at-once 2 needs two faults of different kinds"),
        (&["--probe", "http://10.0.0.1/"], 2, "write it like"),
        (&["--report", "/no/such/folder/report.html"], 1, "name a file in a folder that exists"),
        (&["--for", "soon"], 2, "write it like 500ms, 90s, 8h or 30d"),
    ] {
        refused(&chaos(flags), code, fix);
    }
    // A probe that fails before anything was done to the cluster tells nothing about it.
    let said = chaos(&["--probe", "liar=echo no luck >&2; false"]);
    assert!(said.code == Some(1) && said.out.contains("\nFAILED: liar: it fails before any fault"), "{}", said.all());
    refused(&run(&mut cluster.chaos(&["kill", "m7"])), 2, "one of m1, m2, m3");

    cluster.signal("m3", "server", Signal::SIGKILL);
    eventually_blocking(TIMEOUT, || if cluster.runs("m3", "server") { Err("m3 runs") } else { Ok(()) });
    refused(&chaos(&[]), 1, "server on m3 does not run");
    cluster.kontiki("up", &[]);
    assert_eq!(pids()[..2], before[..2], "no process was touched");
    is_whole(cluster);
}

#[test]
fn a_partition_counts_only_if_it_separates_pods() {
    let cluster = &Cluster::up(program(), &["--masters", "1"]);
    let flags = ["run", "--seed", "1", "--for", "3100ms", "--interval", "100ms", "--faults", "partition-worker"];
    let said = run(cluster.chaos(&flags).args(["--max-app-outage", "30s"]));
    assert!(said.success && said.out.contains("lost between hosts and between pods"), "{}", said.all());

    let nft = format!("ip netns exec kontiki-{}-fabric nft", cluster.tag());
    let rule = "between ip saddr 10.244.0.0/16 ip daddr 10.244.0.0/16 accept";
    let spare_pods = |host| format!("{nft} insert rule bridge kontiki_chaos_{host} {rule}");
    let leak = format!("until {} || {}; do sleep 0.05; done", spare_pods("w1"), spare_pods("w2"));
    let said = run(cluster.chaos(&flags).args(["--workload", &leak]));
    assert!(!said.success && said.out.contains("had no effect: packets from a pod on w"), "{}", said.all());
    is_whole(cluster);
}

#[test]
fn a_probe_and_a_final_check_that_fail_are_named() {
    let cluster = &Cluster::up(program(), &["--workers", "0"]);
    let marker = cluster.dir().join("was-hurt");
    // It holds until the first process of a master is gone, and never again.
    let pids: Vec<String> = cluster.masters().iter().map(|(m, _)| cluster.pid(m, "server").to_string()).collect();
    let liar = format!("! test -e {0} && (kill -0 {1} || (touch {0}; false))", marker.display(), pids.join(" "));

    let said = run(cluster
        .chaos(&["run", "--seed", "1", "--for", "5s", "--interval", "1s", "--faults", "kill-follower"])
        .args(["--workload", "trap 'echo 7 writes were lost; exit 1' TERM; sleep 600 & wait"])
        .args(["--max-outage", "500ms", "--probe", &format!("liar={liar}")]));

    assert!(!said.success, "{}", said.all());
    assert!(said.out.contains("\nFAILED: liar: "), "{}", said.all());
    assert!(said.out.contains("0 of "), "the rest is judged as well:\n{}", said.all());
    assert!(said.out.contains("exit status: 1 after SIGTERM: 7 writes were lost"), "{}", said.all());
    is_whole(cluster);
}

fn faults_by_hand_stay_until_they_are_healed(cluster: &Cluster) {
    let leader = cluster.leader();
    let said = run(&mut cluster.chaos(&["kill", "leader"]));
    assert!(said.success && said.out.contains(&format!("{leader} was killed")), "{}", said.all());
    assert!(said.out.contains(" leads term "), "{}", said.all());
    assert!(!cluster.runs(&leader, "server"));
    let healed = run(&mut cluster.chaos(&["heal"]));
    assert!(healed.out.contains(&format!("server on {leader} runs")), "{}", healed.all());
    is_whole(cluster);

    assert!(run(&mut cluster.chaos(&["pause", "follower"])).success);
    assert!(run(&mut cluster.chaos(&["cut", &leader])).success);
    assert_eq!(cluster.network_faults(), [format!("the link of {leader} is down")]);
    // `kontiki up` undoes what was left, as it starts what does not run.
    assert!(cluster.kontiki("up", &[]).contains("Healed what `kontiki chaos` left"));
    is_whole(cluster);
    assert!(run(&mut cluster.chaos(&["heal"])).out.contains("nothing to heal"));
}

#[test]
fn a_run_is_healed_however_it_is_stopped() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    a_run_that_is_interrupted_heals_and_says_so(&cluster);
    a_run_that_was_killed_is_healed(&cluster);
}

/// Its guard heals what a killed run left; where that is killed too, `kontiki chaos heal` does.
fn a_run_that_was_killed_is_healed(cluster: &Cluster) {
    for with_guard in [true, false] {
        let junit = cluster.dir().join("junit.xml");
        fs::write(&junit, "failures=\"0\"").expect("an earlier report");
        let mut chaos = cluster
            .chaos(&["run", "--faults", "partition-leader,pause-leader", "--for", "120s", "--interval", "100ms"])
            .arg("--junit")
            .arg(&junit)
            .stdout(std::process::Stdio::null())
            .spawn()
            .expect("it starts");
        let record = cluster.dir().join("chaos/injected.json");
        eventually_blocking(TIMEOUT, || if record.exists() { Ok(()) } else { Err("nothing was injected") });
        if !with_guard {
            let guard = guard_of(chaos.id());
            kill(guard, Signal::SIGKILL).expect("the guard is killed");
        }
        chaos.kill().expect("it is killed");
        chaos.wait().expect("it has ended");
        assert!(fs::read_to_string(junit).expect("a report").contains("failures=\"1\""));
        if with_guard {
            eventually_blocking(TIMEOUT, || if record.exists() { Err("the guard has not healed") } else { Ok(()) });
        } else {
            assert!(record.exists());
            let said = run(&mut cluster.chaos(&["heal"]));
            assert!(said.success && said.out.contains("Healed: the namespace kontiki-chaos-"), "{}", said.all());
            assert!(said.out.matches("Healed: ").count() > 1, "{}", said.out);
        }
        is_whole(cluster);
    }
}

/// Ctrl-C and SIGTERM end a run with everything healed, and with a verdict on what there was.
fn a_run_that_is_interrupted_heals_and_says_so(cluster: &Cluster) {
    let chaos = cluster
        .chaos(&["run", "--faults", "pause-leader", "--for", "120s", "--interval", "100ms"])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("it starts");
    let record = cluster.dir().join("chaos/injected.json");
    eventually_blocking(TIMEOUT, || if record.exists() { Ok(()) } else { Err("nothing was injected") });
    kill(Pid::from_raw(i32::try_from(chaos.id()).expect("an id")), Signal::SIGTERM).expect("it is told to end");
    let output = chaos.wait_with_output().expect("it has ended");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success() && said.contains("it was interrupted"), "{said}");
    assert!(said.contains("0 of "), "{said}");
    is_whole(cluster);
}
