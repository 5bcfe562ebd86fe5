//! A developer's cluster: its name, its ports on localhost, and its data through a stop and a reset.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
};

use chaos_tests::{
    Cluster,
    cluster::TIMEOUT,
    command::{run, succeed},
    offline::{add_image, close_network},
};
use serde_json::Value;
use testing::eventually_blocking;

use crate::{machine::traces, program};

fn page_becomes(expected: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = run(Command::new("curl").args("-sS -m 2 --noproxy * http://localhost:8080/note".split(' ')));
        if said.out.trim() == expected { Ok(()) } else { Err(said.all()) }
    });
}

#[test]
fn a_published_application_keeps_its_data_through_a_stop_and_returns_to_a_saved_state() {
    close_network();
    let cluster = Cluster::up(program(), &["--single", "--publish", "8080:80", "--registry", "5001"]);
    add_image(&cluster, "busybox");
    let kubectl = cluster.kubectl("kubectl");
    kubectl.with_input("apply -f -", include_str!("../scenarios/store.yaml"));
    kubectl.ok("expose pod store --name outside --port 80 --type LoadBalancer");
    kubectl.ok("wait pod/store --for=condition=Ready --timeout=120s");
    let mut holder = hold_mounts();
    kubectl.with_input("exec -i store -- tee /data/note", "saved");
    page_becomes("saved");
    nodes_pull_from_this_machines_loopback(&cluster);

    kubectl.ok("config use-context kontiki-m1");
    cluster.kontiki("stop", &[]);
    assert_eq!(traces(&cluster.tag(), &cluster.dir()), [format!("folder: {}", cluster.dir().display())]);
    cluster.kontiki("save", &["first"]);
    drop(holder.stdin.take());
    holder.wait().expect("it ends with its input");
    cluster.kontiki("up", &[]);
    page_becomes("saved");
    assert_eq!(kubectl.ok("config current-context").trim(), "kontiki-m1");
    kubectl.ok("config use-context kontiki");

    // This is what an interrupted stop leaves.
    fs::write(cluster.dir().join("stopping"), "").expect("a file");
    assert!(cluster.kontiki("up", &[]).contains("Finishing an interrupted stop"));
    page_becomes("saved");

    kubectl.with_input("exec -i store -- tee /data/note", "later");
    kubectl.ok("create configmap later");
    assert!(cluster.kontiki_said("reset", &["second"]).err.contains("The saved states are: first"));
    page_becomes("later");
    only_a_terminal_is_asked_before_volumes_go(&cluster);

    cluster.cut("m1");
    cluster.kontiki("reset", &["first"]);
    page_becomes("saved");
    kubectl.ok("create configmap later");

    let scenario = "apiVersion: chaos.kontiki.io/v1\nkind: Scenario\nspec: {\
        checks: [{name: clean, when: before, command: '! kubectl get configmap later'}], \
        steps: [{fault: pod-pause, for: 100ms, victim: {pods: [store]}}]}";
    fs::write(cluster.dir().join("clean.yaml"), scenario).expect("a file");
    succeed(cluster.chaos(&["run", "-f", "clean.yaml", "--from", "first"]).current_dir(cluster.dir()));
    page_becomes("saved");
}

/// Starts a process whose copy of the mount table keeps the volumes mounted, until its input is closed.
fn hold_mounts() -> Child {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", "echo; read _"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    BufReader::new(child.stdout.take().expect("a pipe")).lines().next();
    child
}

fn nodes_pull_from_this_machines_loopback(cluster: &Cluster) {
    let registry = TcpListener::bind("127.0.0.1:5001").expect("the port is free");
    registry.set_nonblocking(true).expect("a socket");
    let kubectl = cluster.kubectl("kubectl");
    assert!(kubectl.ok("get configmap local-registry-hosting -n kube-public -o yaml").contains("localhost:5001"));

    kubectl.ok("run pulled --image=localhost:5001/app:1");
    eventually_blocking(TIMEOUT, || {
        let (connection, _) = registry.accept().map_err(|error| error.to_string())?;
        connection.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        // The node may try TLS first.
        let request = BufReader::new(connection).fill_buf().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        if request.is_ok_and(|it| it.contains(" /v2/")) { Ok(()) } else { Err("no request for the image".to_owned()) }
    });
    kubectl.ok("delete pod pulled --now");
}

fn only_a_terminal_is_asked_before_volumes_go(cluster: &Cluster) {
    let down = format!("{} down --dir {}", program().display(), cluster.dir().display());
    let said = run(Command::new("sh").args(["-c", r#"echo n | script -qec "$0" /dev/null"#, &down]));
    assert!(!said.success && said.out.contains("nothing was deleted"), "{}", said.all());
}

#[test]
fn two_clusters_have_their_own_names_and_commands_agree_on_the_current_one() {
    let clusters = [(); 2].map(|()| Cluster::up(program(), &["--masters", "1", "--workers", "0"]));
    let home = tempfile::tempdir().expect("a directory");
    let config = home.path().join("config");
    fs::write(&config, "apiVersion: v1\nkind: Config\nusers: [{name: other, user: {token: kept}}]\n").expect("a file");
    let kontiki = |words: &str, here: &Path| {
        let mut command = Command::new(program());
        succeed(command.args(words.split(' ')).env("KUBECONFIG", &config).env_remove("SUDO_UID").current_dir(here))
    };

    let names = clusters.each_ref().map(|cluster| {
        let described: Value = serde_json::from_str(&cluster.kontiki("up", &["-o", "json"])).expect("one document");
        let name = described["name"].as_str().expect("a name").to_owned();
        assert!(kontiki("list", home.path()).contains(cluster.dir().to_str().expect("UTF-8")));
        kontiki(&format!("use --dir @{name}"), home.path());
        name
    });
    let kubectl = clusters[0].kubectl("kubectl");
    let uid = |name| {
        kubectl.ok(&format!(
            "--kubeconfig {} --context kontiki@{name} get ns default -o jsonpath={{.metadata.uid}}",
            config.display()
        ))
    };
    assert_ne!(uid(&names[0]), uid(&names[1]));

    // The first cluster is in the current directory, and the second is the current context.
    std::os::unix::fs::symlink(clusters[0].dir(), home.path().join(".kontiki")).expect("a link");
    assert!(kontiki("status", home.path()).contains(&clusters[1].masters()[0].1));
    kontiki("chaos kill m1", home.path());
    assert!(clusters[0].runs("m1", "server") && !clusters[1].runs("m1", "server"));

    // A damaged file, which comes first in the clusters' records, does not keep the context in another.
    let record = clusters[0].dir().join("used-by.json");
    fs::write(&record, serde_json::json!([record, config]).to_string()).expect("a file");
    for cluster in &clusters {
        cluster.kontiki("down", &[]);
        assert!(!kontiki("list", home.path()).contains(cluster.dir().to_str().expect("UTF-8")));
    }
    let left = fs::read_to_string(&config).expect("the kubeconfig");
    assert!(left.contains("kept") && !left.contains("kontiki@"), "{left}");
}
